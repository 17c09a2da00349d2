//! Moves partitions between the replica fetchers of one leader.
//!
//! Within a leader epoch, a partition cannot tell a late response of its previous fetcher from a
//! current one, and a late truncation would remove acknowledged records. So a fetcher replicates
//! only partitions that it has claimed, and releases a claim only between its rounds, when it has
//! no request and no command in flight.
//!
//! The next fetcher may be in a long poll, and producers wait for a replica in the ISR. Such a
//! replica is therefore released only once the next fetcher has asked for it, and polls briefly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::follower::{Assignment, PartitionId};
use parking_lot::Mutex;

use super::fetcher::FetcherId;

/// A change to the partitions of a fetcher.
#[derive(Debug)]
pub(super) enum Change {
    /// Replicate the partition, as soon as no other fetcher does.
    Assign(Assignment),
    /// Go on with this assignment until another fetcher asks for the partition.
    HandOver(Assignment),
    /// Stop replicating the partition.
    Remove,
}

struct Claim {
    holder: FetcherId,
    /// Whether another fetcher is waiting for the partition.
    is_wanted: bool,
}

/// What the fetchers of one leader share. It outlives their restarts.
pub(super) struct Siblings {
    claims: Mutex<BTreeMap<PartitionId, Claim>>,
    /// By fetcher index: when the current step for in-sync replicas should have ended.
    due_ms: Box<[AtomicU64]>,
}

impl Siblings {
    /// The fetchers with an index below `watched` pause the others while they are overdue.
    pub(super) fn new(watched: usize) -> Self {
        let due_ms = (0..watched).map(|_| AtomicU64::new(u64::MAX)).collect();
        Self { claims: Mutex::default(), due_ms }
    }
}

/// One fetcher's claims, which end when it is dropped.
pub(super) struct Claims {
    me: FetcherId,
    siblings: Arc<Siblings>,
    /// The changes that have not taken effect yet, each with the time of its arrival.
    changes: BTreeMap<PartitionId, (Change, u64)>,
    /// How long a handover waits for the next fetcher, which may have lost the partition again.
    handover_ms: u64,
}

impl Claims {
    pub(super) fn new(me: FetcherId, siblings: Arc<Siblings>, handover_ms: u64) -> Self {
        Self { me, siblings, changes: BTreeMap::new(), handover_ms }
    }

    /// Notes a change, which replaces an earlier one of the same partition.
    pub(super) fn on_change(&mut self, now_ms: u64, id: PartitionId, change: Change) {
        self.changes.insert(id, (change, now_ms));
    }

    /// Removes all partitions, except those that are assigned again before the next round.
    pub(super) fn on_remove_all(&mut self, now_ms: u64) {
        let claims = self.siblings.claims.lock();
        let held = claims.iter().filter(|(_, claim)| claim.holder == self.me);
        self.changes = held.map(|(id, _)| (*id, (Change::Remove, now_ms))).collect();
    }

    /// Whether a change waits for another fetcher, or for the end of a round.
    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Passes the changes that may take effect to `assign`. Call it only between rounds.
    pub(super) fn settle(
        &mut self,
        now_ms: u64,
        mut assign: impl FnMut(PartitionId, Option<Assignment>),
    ) {
        if self.changes.is_empty() {
            return;
        }
        let mut claims = self.siblings.claims.lock();
        self.changes.retain(|&id, (change, since_ms)| {
            if let Change::Assign(assignment) = change {
                let claim = claims.entry(id).or_insert(Claim { holder: self.me, is_wanted: false });
                claim.is_wanted = claim.holder != self.me;
                if !claim.is_wanted {
                    assign(id, Some(assignment.clone()));
                }
                return claim.is_wanted;
            }
            let Some(claim) = claims.get(&id).filter(|it| it.holder == self.me) else {
                return false;
            };
            match change {
                Change::HandOver(assignment)
                    if !claim.is_wanted && now_ms < *since_ms + self.handover_ms =>
                {
                    assign(id, Some(assignment.clone()));
                    true
                }
                _ => {
                    assign(id, None);
                    claims.remove(&id);
                    false
                }
            }
        });
    }

    /// Publishes when this fetcher's step should have ended; `None` if it has none in flight.
    pub(super) fn set_due(&self, due_ms: Option<u64>) {
        if let Some(due) = self.siblings.due_ms.get(self.me.index).filter(|_| !self.me.is_catch_up)
        {
            due.store(due_ms.unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Whether a fetcher of in-sync replicas is stuck, as on a hung disk. The others must pause,
    /// because the leader shrinks the ISR early only if it hears from none of them.
    pub(super) fn is_any_overdue(&self, now_ms: u64) -> bool {
        self.siblings.due_ms.iter().any(|due| due.load(Ordering::Relaxed) < now_ms)
    }
}

impl Drop for Claims {
    /// The commands of a fetcher that has panicked are in their partitions' mailboxes already, and
    /// so precede those of the next one.
    fn drop(&mut self) {
        self.set_due(None);
        self.siblings.claims.lock().retain(|_, claim| claim.holder != self.me);
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

    use super::*;

    const ID: PartitionId = PartitionId { topic_id: TopicId::from_u128(7), index: 0 };
    const HANDOVER_MS: u64 = 1_000;

    fn assignment() -> Assignment {
        Assignment {
            partition: TopicPartition::new("t", 0),
            epoch: LeaderEpoch(4),
            in_sync: true,
            throttled: false,
            rate_limited: false,
            large_fetches: false,
            other_followers: Vec::new(),
        }
    }

    /// A catch-up fetcher that holds the partition, and a fetcher of in-sync replicas.
    fn fetchers() -> [Claims; 2] {
        let siblings = Arc::new(Siblings::new(1));
        let [mut old, new] = [true, false].map(|is_catch_up| {
            let id = FetcherId { leader: BrokerId(1), index: 0, is_catch_up };
            Claims::new(id, Arc::clone(&siblings), HANDOVER_MS)
        });
        old.on_change(0, ID, Change::Assign(assignment()));
        assert_eq!(settle(&mut old, 0), Some(true));
        [old, new]
    }

    /// Whether the fetcher is told to replicate the partition, or to stop.
    fn settle(claims: &mut Claims, now_ms: u64) -> Option<bool> {
        let mut told = None;
        claims.settle(now_ms, |_, assignment| told = Some(assignment.is_some()));
        told
    }

    #[test]
    fn a_partition_moves_only_after_the_round_of_its_previous_fetcher() {
        let [mut old, mut new] = fetchers();
        old.on_change(0, ID, Change::Remove);
        new.on_change(0, ID, Change::Assign(assignment()));
        assert_eq!(settle(&mut new, 100 * HANDOVER_MS), None);
        assert_eq!(settle(&mut old, 100 * HANDOVER_MS), Some(false));
        assert_eq!(settle(&mut new, 100 * HANDOVER_MS), Some(true));
        assert!(!old.has_changes() && !new.has_changes());
    }

    #[test]
    fn a_replica_in_the_isr_is_replicated_until_the_next_fetcher_asks_for_it() {
        let [mut old, mut new] = fetchers();
        old.on_change(0, ID, Change::HandOver(assignment()));
        new.on_change(0, ID, Change::Assign(assignment()));
        assert_eq!(settle(&mut old, 1), Some(true));
        assert_eq!(settle(&mut new, 2), None);
        assert_eq!(settle(&mut old, 3), Some(false));
        assert_eq!(settle(&mut new, 4), Some(true));
    }

    #[test]
    fn a_handover_ends_if_no_fetcher_asks() {
        let [mut old, _new] = fetchers();
        old.on_change(5, ID, Change::HandOver(assignment()));
        assert_eq!(settle(&mut old, HANDOVER_MS), Some(true));
        assert_eq!(settle(&mut old, HANDOVER_MS + 5), Some(false));
    }

    #[test]
    fn a_fetcher_releases_only_its_own_claims_and_all_of_them_when_it_ends() {
        let [old, mut new] = fetchers();
        new.on_remove_all(0);
        new.on_change(0, ID, Change::Remove);
        assert_eq!(settle(&mut new, 0), None);
        new.on_change(0, ID, Change::Assign(assignment()));
        assert_eq!(settle(&mut new, 0), None);
        drop(old);
        assert_eq!(settle(&mut new, 0), Some(true));
        new.on_remove_all(0);
        assert_eq!(settle(&mut new, 0), Some(false));
    }

    #[test]
    fn only_a_stuck_fetcher_of_in_sync_replicas_pauses_the_others() {
        let [catch_up, in_sync] = fetchers();
        catch_up.set_due(Some(10));
        assert!(!in_sync.is_any_overdue(100));
        in_sync.set_due(Some(10));
        assert_eq!([10, 11].map(|now_ms| catch_up.is_any_overdue(now_ms)), [false, true]);
        drop(in_sync);
        assert!(!catch_up.is_any_overdue(100));
    }
}
