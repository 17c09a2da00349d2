//! The election timer with pre-vote (section 9.6 of Ongaro's thesis), as a pure state machine.
//!
//! It decides only *when* openraft starts an election, so no election's safety depends on it.
//! openraft's own timer is off, because its timeout is fixed: one that is short enough for a quick
//! failover on a LAN is shorter than an election between regions. Here the timeout follows the
//! observed intervals between the leader's requests, and a candidate waits in proportion to the
//! measured round trip. The pre-vote keeps a voter that is slow, behind or cut off from raising the
//! term, which would depose a working leader.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use ottla_wire::base::BrokerId;

use super::lease::QUORUM_TIMEOUT_MS;

/// A voter rejects all candidates for this long after a request from its leader.
const LEADER_LEASE_MS: u64 = 200;

/// The shortest election timeout: three of the leader's heartbeat periods.
const MIN_TIMEOUT_MS: u64 = 450;

/// A voter grants pre-votes this long before its own timeout, since the voters received the
/// leader's last request at slightly different times.
const GRANT_EARLY_MS: u64 = 100;

/// The pause after a failed pre-vote or election.
const BACKOFF_MS: u64 = 80;

/// How long a round of pre-votes waits for further responses after a refusal.
const REFUSED_ROUND_MS: u64 = 400;

/// The bound on the random part of each timeout, which keeps voters from colliding repeatedly.
const JITTER_MS: u64 = 50;

/// The time for an election on a LAN. It doubles with each failure, to allow for slow disks.
const CAMPAIGN_MS: u64 = 150;
const MAX_DOUBLINGS: u32 = 3;

/// The round trips from the start of an election until its result is certain to have arrived: one
/// for the vote, one for the voter's connection test, and as many again as a margin.
const CAMPAIGN_ROUND_TRIPS: u64 = 4;

/// The number of recent request intervals that determine the timeout.
const INTERVALS: usize = 8;

/// The nodes whose pre-votes a candidate needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Electorate {
    /// A majority of each set is needed. There are two sets during a change of voters.
    pub(super) voter_sets: Vec<BTreeSet<BrokerId>>,
    /// Each of these is needed.
    pub(super) required: BTreeSet<BrokerId>,
}

impl Electorate {
    fn is_won_by(&self, granted: &BTreeSet<BrokerId>) -> bool {
        let is_majority = |set: &BTreeSet<_>| set.intersection(granted).count() * 2 > set.len();
        self.required.is_subset(granted) && self.voter_sets.iter().all(is_majority)
    }
}

/// The leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) id: BrokerId,
    pub(super) term: u64,
}

/// Another voter's request for a pre-vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct PreVoteRequest {
    pub(super) candidate: BrokerId,
    /// The candidate's current term.
    pub(super) term: u64,
    /// The candidate's last log id compared with this node's.
    pub(super) log: Ordering,
}

/// An action for the owner of the timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ElectionOutput {
    /// Request a pre-vote from each of `voters`, and report each result under `round`.
    RequestPreVotes { round: u64, voters: BTreeSet<BrokerId> },
    /// Start an election in the next term.
    Campaign,
}

#[derive(Debug)]
struct Round {
    start_ms: u64,
    electorate: Electorate,
    granted: BTreeSet<BrokerId>,
    pending: BTreeSet<BrokerId>,
    /// When to give up on `pending`; set by the first voter that refuses.
    until_ms: Option<u64>,
}

#[derive(Debug)]
enum Phase {
    /// This node leads, or may not be elected.
    Inactive,
    /// Waits for the election timeout.
    Follower,
    Backoff {
        until_ms: u64,
    },
    PreVote(Round),
    Candidate {
        since_ms: u64,
        duration_ms: u64,
    },
}

/// Decides when one voter starts an election.
#[derive(Debug)]
pub(super) struct ElectionTimer {
    me: BrokerId,
    phase: Phase,
    /// The leader that this node follows, unless it is known to have resigned.
    leader: Option<Leader>,
    /// When the last request of `leader` arrived while it had a majority.
    contact_ms: Option<u64>,
    /// When the election timeout was last restarted; `None` if there is nobody to wait for.
    reset_ms: Option<u64>,
    /// Until when this node rejects candidates.
    lease_until_ms: u64,
    /// The latest intervals between the leader's requests, newest first.
    intervals: [u64; INTERVALS],
    round: u64,
    /// The elections that this node has started since it last knew a leader.
    campaigns: u32,
    jitter_ms: u64,
}

impl ElectionTimer {
    /// Creates the timer of a starting node that followed `leader` when it stopped.
    pub(super) fn new(now_ms: u64, me: BrokerId, leader: Option<Leader>, random: u64) -> Self {
        Self {
            me,
            phase: leader.map_or(Phase::Backoff { until_ms: now_ms }, |_| Phase::Follower),
            leader,
            contact_ms: None,
            reset_ms: leader.map(|_| now_ms),
            lease_until_ms: leader.map_or(0, |_| now_ms + LEADER_LEASE_MS + 1),
            intervals: [0; INTERVALS],
            round: 0,
            campaigns: 0,
            jitter_ms: random % JITTER_MS,
        }
    }

    fn timeout_ms(&self) -> u64 {
        let longest = self.intervals.iter().copied().max().unwrap_or(0);
        (2 * longest + GRANT_EARLY_MS).clamp(MIN_TIMEOUT_MS, QUORUM_TIMEOUT_MS)
    }

    /// When [`Self::on_tick`] is due; `None` while the timer waits for other inputs.
    pub(super) fn deadline_ms(&self) -> Option<u64> {
        match self.phase {
            Phase::Inactive => None,
            Phase::PreVote(Round { until_ms, .. }) => until_ms,
            Phase::Follower => {
                Some(self.reset_ms.map_or(0, |at| at + self.timeout_ms() + self.jitter_ms))
            }
            Phase::Backoff { until_ms } => Some(until_ms),
            Phase::Candidate { since_ms, duration_ms } => Some(since_ms + duration_ms),
        }
    }

    /// Whether `leader` has lately sent a request, and had a majority then.
    pub(super) fn is_in_contact(&self, now_ms: u64, leader: Leader) -> bool {
        let is_recent = |at: u64| now_ms.saturating_sub(at) < QUORUM_TIMEOUT_MS;
        self.leader == Some(leader) && self.contact_ms.is_some_and(is_recent)
    }

    /// Whether a leader's request arrived so recently that this node rejects all candidates.
    pub(super) fn is_leased(&self, now_ms: u64) -> bool {
        now_ms <= self.lease_until_ms
    }

    /// Advances the timer. `electorate` is `None` while this node leads or may not be elected.
    pub(super) fn on_tick(
        &mut self,
        now_ms: u64,
        electorate: Option<Electorate>,
        random: u64,
        out: &mut Vec<ElectionOutput>,
    ) {
        let Some(electorate) = electorate else {
            (self.phase, self.campaigns) = (Phase::Inactive, 0);
            return;
        };
        let is_due = self.deadline_ms().is_some_and(|deadline| now_ms >= deadline);
        match self.phase {
            Phase::Inactive => self.restart(now_ms),
            Phase::Candidate { .. } if is_due => self.back_off(now_ms),
            Phase::Follower | Phase::Backoff { .. } | Phase::PreVote(_) if is_due => {
                let voters = electorate.voter_sets.iter().flatten().chain(&electorate.required);
                let pending: BTreeSet<_> = voters.copied().filter(|id| *id != self.me).collect();
                (self.round, self.jitter_ms) = (self.round + 1, random % JITTER_MS);
                let (round, voters) = (self.round, pending.clone());
                out.push(ElectionOutput::RequestPreVotes { round, voters });
                let granted = BTreeSet::from([self.me]);
                let (start_ms, until_ms) = (now_ms, None);
                let round = Round { start_ms, electorate, granted, pending, until_ms };
                self.phase = Phase::PreVote(round);
                self.count_pre_votes(now_ms, out);
            }
            _ => {}
        }
    }

    /// The request to `voter` in `round` has completed; `granted` is `None` if it failed.
    pub(super) fn on_pre_vote_response(
        &mut self,
        now_ms: u64,
        round: u64,
        voter: BrokerId,
        granted: Option<bool>,
        out: &mut Vec<ElectionOutput>,
    ) {
        let Phase::PreVote(current) = &mut self.phase else { return };
        if round == self.round && current.pending.remove(&voter) {
            if granted == Some(true) {
                current.granted.insert(voter);
            } else if granted == Some(false) {
                // This voter may soon agree, so a silent one must not hold up the next round.
                current.until_ms.get_or_insert(now_ms + REFUSED_ROUND_MS);
            }
            self.count_pre_votes(now_ms, out);
        }
    }

    fn count_pre_votes(&mut self, now_ms: u64, out: &mut Vec<ElectionOutput>) {
        let Phase::PreVote(round) = &self.phase else { return };
        debug_assert!(round.granted.is_disjoint(&round.pending));
        let elapsed_ms = now_ms.saturating_sub(round.start_ms);
        if round.electorate.is_won_by(&round.granted) {
            let round_trip_ms = elapsed_ms.min(QUORUM_TIMEOUT_MS / 2);
            let duration_ms = (CAMPAIGN_MS << self.campaigns.min(MAX_DOUBLINGS))
                + CAMPAIGN_ROUND_TRIPS * round_trip_ms;
            self.campaigns = self.campaigns.saturating_add(1);
            self.phase = Phase::Candidate { since_ms: now_ms, duration_ms };
            out.push(ElectionOutput::Campaign);
        } else if !round.electorate.is_won_by(&(&round.granted | &round.pending)) {
            self.back_off(now_ms);
        }
    }

    /// openraft has persisted this candidate's own vote, so its requests leave only now.
    pub(super) fn on_own_vote_saved(&mut self, now_ms: u64) {
        if let Phase::Candidate { since_ms, .. } = &mut self.phase {
            *since_ms = now_ms;
        }
    }

    /// This node has accepted a request from `leader`. One without a majority does not delay an
    /// election: the voters that it still reaches may be needed to elect its successor.
    pub(super) fn on_leader_request(&mut self, now_ms: u64, leader: Leader, has_majority: bool) {
        self.lease_until_ms = now_ms + LEADER_LEASE_MS + 1;
        if !has_majority {
            return;
        }
        if let Some(previous_ms) = self.contact_ms.filter(|_| self.leader == Some(leader)) {
            self.intervals.rotate_right(1);
            self.intervals[0] = now_ms.saturating_sub(previous_ms);
        }
        (self.leader, self.contact_ms, self.campaigns) = (Some(leader), Some(now_ms), 0);
        self.restart(now_ms);
    }

    /// This node has voted for another candidate, which needs time to announce its win.
    pub(super) fn on_vote_granted(&mut self, now_ms: u64) {
        self.leader = None;
        self.restart(now_ms);
    }

    /// `candidate` seeks votes while in `term`. If that is this node's leader, it has restarted,
    /// and there is no point in waiting for the timeout.
    pub(super) fn on_candidate(&mut self, candidate: BrokerId, term: u64) {
        if self.leader.is_some_and(|leader| leader.id == candidate && leader.term <= term) {
            (self.leader, self.reset_ms) = (None, None);
        }
    }

    /// Returns whether this node, which does not lead, grants the pre-vote.
    pub(super) fn on_pre_vote_request(&mut self, now_ms: u64, request: PreVoteRequest) -> bool {
        self.on_candidate(request.candidate, request.term);
        let is_waiting = |at: u64| now_ms + GRANT_EARLY_MS < at + self.timeout_ms();
        if request.log.is_lt() || self.is_leased(now_ms) || self.reset_ms.is_some_and(is_waiting) {
            return false;
        }
        // Two candidates in one term would split the vote.
        match self.phase {
            Phase::Candidate { .. } => request.log.is_gt(),
            Phase::PreVote(_) if request.candidate < self.me || request.log.is_gt() => {
                self.back_off(now_ms);
                true
            }
            _ => true,
        }
    }

    fn restart(&mut self, now_ms: u64) {
        (self.phase, self.reset_ms) = (Phase::Follower, Some(now_ms));
    }

    fn back_off(&mut self, now_ms: u64) {
        self.phase = Phase::Backoff { until_ms: now_ms + BACKOFF_MS + self.jitter_ms };
    }
}

#[cfg(test)]
#[path = "election_tests.rs"]
mod tests;
