//! The metadata lease: the latest time at which a node's metadata is known to have been current.
//!
//! The quorum leader fences a broker whose responses it has not received for a session timeout.
//! Responses can be lost, so a follower renews its lease only with proof of delivery: each
//! AppendEntries response carries a token, which the leader echoes in its next request. The leader
//! renews its own lease from the send time of the last request that a majority acknowledged. No
//! clock is ever compared with that of another machine.

use std::collections::BTreeMap;

use ottla_wire::base::BrokerId;

/// A leader without acknowledgements from a majority for this long no longer counts as one, and
/// neither does a leader that has been silent for this long. Kafka's
/// `controller.quorum.fetch.timeout.ms` has the same default.
pub(super) const QUORUM_TIMEOUT_MS: u64 = 2_000;

/// The time of a response, on the clock of the follower that sent it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaseToken {
    /// Differs for each start of the follower.
    pub(super) process: u64,
    pub(super) at_ms: u64,
}

/// What the leader knows about its connection to one follower.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The token of its last response.
    token: LeaseToken,
    /// The send time of the last request that it accepted.
    acknowledged_ms: Option<u64>,
}

/// The lease of one node, in its roles as follower and as leader.
#[derive(Debug, Default)]
pub(super) struct Lease {
    process: u64,
    /// The most committed entries that a request has reported. Heartbeats may overtake entries.
    committed: u64,
    /// The time of the last response that the leader is known to have received.
    renewed_ms: u64,
    /// The last term in which this node sent a request as leader, and when it sent the first.
    term: u64,
    term_start_ms: u64,
    followers: BTreeMap<BrokerId, Follower>,
}

impl Lease {
    /// Creates an expired lease. `process` must differ for each start of the node.
    pub(super) fn new(process: u64) -> Self {
        Self { process, ..Self::default() }
    }

    /// The token for a response that is sent now.
    pub(super) fn token(&self, now_ms: u64) -> LeaseToken {
        LeaseToken { process: self.process, at_ms: now_ms }
    }

    /// The leader has echoed `token` and reports `committed` entries. The lease is renewed only if
    /// this node has `applied` all that earlier requests reported: one of them may fence it.
    pub(super) fn on_echo(&mut self, token: LeaseToken, committed: u64, applied: u64) {
        let reported = self.committed;
        self.committed = reported.max(committed);
        if applied >= reported && token.process == self.process {
            self.renewed_ms = self.renewed_ms.max(token.at_ms);
        }
    }

    /// This node sends a request as the leader of `term`. Returns the token to echo.
    pub(super) fn on_send(&mut self, now_ms: u64, term: u64, to: BrokerId) -> LeaseToken {
        if term > self.term {
            (self.term, self.term_start_ms) = (term, now_ms);
        }
        self.followers.get(&to).map(|follower| follower.token).unwrap_or_default()
    }

    /// A follower has accepted the request that was sent at `sent_ms`.
    pub(super) fn on_acknowledged(&mut self, from: BrokerId, sent_ms: u64) {
        let follower = self.followers.entry(from).or_default();
        follower.acknowledged_ms = follower.acknowledged_ms.max(Some(sent_ms));
    }

    /// A follower's response carried `token`.
    pub(super) fn on_token(&mut self, from: BrokerId, token: LeaseToken) {
        self.followers.entry(from).or_default().token = token;
    }

    /// The send time of the last request that `node` accepted from this leader.
    pub(super) fn acknowledged_ms(&self, node: BrokerId) -> Option<u64> {
        self.followers.get(&node)?.acknowledged_ms
    }

    /// The latest time by which a majority of `voters` has acknowledged `me` as leader.
    fn majority_ms(&self, now_ms: u64, me: BrokerId, voters: &[BrokerId]) -> u64 {
        let acknowledged =
            |id: &BrokerId| if *id == me { now_ms } else { self.acknowledged_ms(*id).unwrap_or(0) };
        let mut times: Vec<u64> = voters.iter().map(acknowledged).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(voters.len() / 2).copied().unwrap_or(0)
    }

    /// Whether `me`, the leader of `term`, was just elected or is in contact with a majority.
    pub(super) fn has_majority(
        &self,
        now_ms: u64,
        term: u64,
        me: BrokerId,
        voters: &[BrokerId],
    ) -> bool {
        let last_ms = self.majority_ms(now_ms, me, voters).max(self.term_start_ms);
        term > self.term || now_ms.saturating_sub(last_ms) < QUORUM_TIMEOUT_MS
    }

    /// When the lease of `me` was last renewed; 0 if never.
    pub(super) fn renewed_ms(&self, now_ms: u64, me: BrokerId, voters: &[BrokerId]) -> u64 {
        self.majority_ms(now_ms, me, voters).max(self.renewed_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: BrokerId = BrokerId(1);
    const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    #[test]
    fn a_follower_renews_its_lease_with_responses_that_arrived() {
        let mut lease = Lease::new(7);
        let token = lease.token(50);
        lease.on_echo(LeaseToken::default(), 5, 0);
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 0, "no response has arrived yet");
        lease.on_echo(token, 7, 4);
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 0, "a committed entry is not applied yet");
        lease.on_echo(LeaseToken { process: 8, ..token }, 7, 7);
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 0, "the token is from a previous process");
        lease.on_echo(token, 7, 7);
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 50);
    }

    #[test]
    fn a_leader_renews_its_lease_from_the_send_time_of_what_a_majority_acknowledged() {
        let mut lease = Lease::new(7);
        lease.on_token(VOTERS[1], LeaseToken::default());
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 0, "the voter follows another leader");
        lease.on_acknowledged(VOTERS[1], 30);
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS), 30);
        assert_eq!(lease.renewed_ms(90, BrokerId(4), &VOTERS), 0, "one of three is no majority");
        assert_eq!(lease.renewed_ms(90, ME, &VOTERS[..1]), 90, "a single voter is a majority");
    }

    #[test]
    fn a_leader_loses_its_majority_after_the_quorum_timeout() {
        let mut lease = Lease::new(7);
        assert!(lease.has_majority(10_000, 3, ME, &VOTERS), "it has sent nothing yet");
        lease.on_send(10_000, 3, VOTERS[1]);
        lease.on_send(11_000, 3, VOTERS[1]);
        assert!(lease.has_majority(11_999, 3, ME, &VOTERS));
        assert!(!lease.has_majority(12_000, 3, ME, &VOTERS));
        lease.on_acknowledged(VOTERS[1], 11_000);
        assert!(lease.has_majority(12_999, 3, ME, &VOTERS));
        assert!(!lease.has_majority(13_000, 3, ME, &VOTERS));
    }
}
