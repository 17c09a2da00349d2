//! Rules for nodes whose log may have been rolled back, as pure functions.
//!
//! Raft assumes that a node never forgets a vote or an entry. A node with an empty disk or a
//! restored backup has, and could form a majority with voters that lack committed entries. Until it
//! has caught up with a leader, it therefore asks the other voters for their votes and logs before
//! it supports a candidate or a leader.
//!
//! A rollback that leaves no trace, such as to a snapshot of the whole device, cannot be told from
//! a restart. If committed entries are lost that way, each node that knows them to be committed
//! detects the conflict and stops with its log intact.

use super::types::{LogId, Vote, VoteRequest, VoteResponse, term_of};

/// How far a node can rely on its own log and vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogTrust {
    /// It has everything that it ever acknowledged.
    Complete,
    /// Its files are a copy, or another process has used its id, so its log may be outdated. It
    /// needs all voters to be elected.
    Restored,
    /// It started empty. It cannot be elected: even the voters in its partial log may be outdated.
    Empty,
}

/// The vote and last log id of another voter; `None` if it did not respond.
pub(super) type Probed = Option<VoteResponse>;

/// Whether a node that may have been rolled back can vote for `candidate`, given the state of all
/// `others`. A single one of them may hold an entry that was committed with this node's forgotten
/// acknowledgement, or may have won this node's forgotten vote.
pub(super) fn confirms_candidate(candidate: &VoteRequest, others: &[Probed]) -> bool {
    others.iter().all(|other| {
        other.as_ref().is_some_and(|other| {
            other.last_log_id <= candidate.last_log_id && other.vote <= candidate.vote
        })
    })
}

/// Whether a node that may have been rolled back can follow `leader`, given the state of the
/// `others` among `voters` voters. It may have helped to elect a successor, and would then form a
/// majority with the deposed leader. A successor needed half of the voters besides this node.
pub(super) fn confirms_leader(leader: &Vote, others: &[Probed], voters: usize) -> bool {
    let term = term_of(leader);
    let may_be_newer = |other: &&Probed| other.as_ref().is_none_or(|it| term_of(&it.vote) > term);
    others.iter().filter(may_be_newer).count() < voters / 2
}

/// Whether a log that contains `entry` cannot also contain `committed`. Terms never decrease along
/// a log, so this can be evident from an entry at another index.
pub(super) fn excludes(entry: &LogId, committed: &LogId) -> bool {
    let (term, committed_term) = (entry.leader_id.term, committed.leader_id.term);
    entry.index <= committed.index && term > committed_term
        || entry.index >= committed.index && term < committed_term
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{LeaderEpoch, Offset};

    use super::*;
    use crate::types::log_id;

    fn id(term: i32, index: i64) -> LogId {
        log_id(Offset(index), LeaderEpoch(term))
    }

    fn voter(vote: Vote, last: LogId) -> Probed {
        Some(VoteResponse { vote, vote_granted: false, last_log_id: Some(last) })
    }

    #[test]
    fn a_candidate_must_be_as_up_to_date_as_every_other_voter() {
        let candidate = VoteRequest::new(Vote::new(5, 1), Some(id(4, 9)));
        let behind = voter(Vote::new_committed(4, 3), id(4, 9));
        assert!(confirms_candidate(&candidate, &[]));
        assert!(confirms_candidate(&candidate, std::slice::from_ref(&behind)));
        for other in [None, voter(Vote::new(4, 3), id(4, 10)), voter(Vote::new(5, 3), id(4, 9))] {
            assert!(!confirms_candidate(&candidate, &[behind.clone(), other]));
        }
    }

    #[test]
    fn a_leader_is_confirmed_if_too_few_voters_can_have_elected_a_successor() {
        let leader = Vote::new_committed(4, 1);
        let (same, newer) = (voter(leader, id(4, 9)), voter(Vote::new(5, 3), id(4, 9)));
        assert!(confirms_leader(&leader, &[], 2));
        assert!(confirms_leader(&leader, std::slice::from_ref(&same), 3));
        assert!(!confirms_leader(&leader, &[None], 3));
        assert!(!confirms_leader(&leader, std::slice::from_ref(&newer), 3));
        assert!(confirms_leader(&leader, &[same.clone(), same.clone(), None], 5));
        assert!(!confirms_leader(&leader, &[same, newer, None], 5));
    }

    #[test]
    fn terms_show_that_a_log_lacks_a_committed_entry() {
        let committed = id(4, 9);
        for entry in [id(3, 8), id(4, 8), id(4, 9), id(4, 10), id(5, 10)] {
            assert!(!excludes(&entry, &committed), "{entry}");
        }
        for entry in [id(5, 8), id(5, 9), id(3, 9), id(3, 10)] {
            assert!(excludes(&entry, &committed), "{entry}");
        }
    }
}
