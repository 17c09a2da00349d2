//! Until when a node may rely on its metadata.
//!
//! The leader of the quorum takes a broker for dead when it was not answered for a while. So what
//! counts for that broker is not what it hears, as answers may get lost on their way, but which of
//! its answers has arrived: the leader returns the stamp of the last one with its next message. A
//! leader for its part relies on when it sent what most voters have followed. No clock is compared
//! with that of another machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_runtime::{monotonic_ms, random};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;

/// When a node answered, by its own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    /// Differs for each start of a node.
    pub(super) process: u64,
    pub(super) at_ms: u64,
}

/// What was sent and answered between this node and the others.
#[derive(Clone)]
pub(super) struct Agreement(Arc<Mutex<State>>);

struct State {
    /// What this node's stamps begin with.
    process: u64,
    /// How many entries the leader has said to be committed.
    told: u64,
    /// When this node gave the last answer that a leader is known to have.
    answered_ms: u64,
    /// When this node sent the last message that each voter took for that of its leader.
    followed_ms: BTreeMap<BrokerId, u64>,
    /// What each node's last answer was stamped with.
    stamps: BTreeMap<BrokerId, Stamp>,
}

impl Agreement {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            process: random(),
            told: 0,
            answered_ms: 0,
            followed_ms: BTreeMap::new(),
            stamps: BTreeMap::new(),
        })))
    }

    /// What an answer is stamped with now.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp { process: self.0.lock().process, at_ms: monotonic_ms() }
    }

    /// The stamp that a node's next message begins with.
    pub(super) fn last_of(&self, node: BrokerId) -> Stamp {
        self.0.lock().stamps.get(&node).copied().unwrap_or_default()
    }

    /// A node has answered what was sent at `sent_ms`, and taken it for its leader's or not.
    pub(super) fn answered(&self, node: BrokerId, stamp: Stamp, sent_ms: u64, follows: bool) {
        let mut state = self.0.lock();
        state.stamps.insert(node, stamp);
        if follows {
            state.followed_ms.insert(node, sent_ms);
        }
    }

    /// For how long a node has not followed this one; none if it never has.
    pub(super) fn silent_ms(&self, node: BrokerId) -> Option<u64> {
        self.0.lock().followed_ms.get(&node).map(|at_ms| monotonic_ms().saturating_sub(*at_ms))
    }

    /// The leader returns a stamp and says that `committed` entries are; this node has `applied` so
    /// many. It counts only if those are all that it had been told of before.
    pub(super) fn returned(&self, stamp: Stamp, committed: u64, applied: u64) {
        let mut state = self.0.lock();
        let told = std::mem::replace(&mut state.told, committed);
        if applied >= told && stamp.process == state.process {
            state.answered_ms = state.answered_ms.max(stamp.at_ms);
        }
    }

    /// When this node's metadata was the cluster's for certain, if these are its voters.
    pub(super) fn newest_ms(&self, me: BrokerId, voters: &[BrokerId]) -> u64 {
        let state = self.0.lock();
        let followed = |id: &BrokerId| match *id == me {
            true => monotonic_ms(),
            false => state.followed_ms.get(id).copied().unwrap_or(0),
        };
        let mut followed: Vec<u64> = voters.iter().map(followed).collect();
        followed.sort_unstable_by(|a, b| b.cmp(a));
        let by_most = followed.get(voters.len() / 2).copied().unwrap_or(0);
        by_most.max(state.answered_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: BrokerId = BrokerId(1);
    const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    #[test]
    fn a_follower_relies_on_answers_that_arrived() {
        let agreement = Agreement::new();
        let stamp = agreement.stamp();
        assert_eq!(agreement.newest_ms(ME, &VOTERS), 0);
        agreement.returned(Stamp::default(), 5, 0);
        assert_eq!(
            agreement.newest_ms(ME, &VOTERS),
            0,
            "the leader has not received a response yet"
        );
        agreement.returned(stamp, 7, 4);
        assert_eq!(agreement.newest_ms(ME, &VOTERS), 0, "a committed entry is not applied yet");
        agreement.returned(Stamp { process: stamp.process ^ 1, ..stamp }, 7, 7);
        assert_eq!(
            agreement.newest_ms(ME, &VOTERS),
            0,
            "the lease token is from a previous process"
        );
        agreement.returned(stamp, 7, 7);
        assert_eq!(agreement.newest_ms(ME, &VOTERS), stamp.at_ms);
    }

    #[test]
    fn a_leader_relies_on_when_it_sent_what_most_have_followed() {
        let agreement = Agreement::new();
        while monotonic_ms() <= 30 {
            // what was sent then is not behind today
            std::hint::spin_loop();
        }
        agreement.answered(VOTERS[1], Stamp::default(), 20, false);
        assert_eq!(agreement.newest_ms(ME, &VOTERS), 0, "the voter follows another leader");
        agreement.answered(VOTERS[1], Stamp::default(), 30, true);
        assert_eq!(agreement.newest_ms(ME, &VOTERS), 30);
        assert_eq!(agreement.newest_ms(BrokerId(4), &VOTERS), 0, "one of three is not a majority");
        assert!(agreement.newest_ms(ME, &VOTERS[..1]) > 30, "a single voter is its own majority");
    }
}
