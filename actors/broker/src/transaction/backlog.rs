//! Tracks the markers of each decided transaction, and tells its coordinator how they ended.
//!
//! The coordinator is told when the last reference to an [`Order`] is dropped. So it also learns of
//! markers that were lost with an actor, and orders them again.
//!
//! A coordinator that reloads keeps its epoch, so partitions cannot fence the markers that it sent
//! before. Without an epoch bump, a late one would end a part of the producer's next transaction.
//! So an order keeps the one that repeats it alive until its own requests have ended.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_coordinator::transaction::{
    MarkerBound, MarkerOutcome, Markers, MarkersDone, TransactionVersion, TransactionalId,
};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{HashMap, TopicPartition};
use ottla_wire::record::Marker;
use parking_lot::Mutex;

use super::service::TransactionService;
use crate::coordinator::Instance;

/// The unfinished orders of one broker.
#[derive(Default)]
pub(super) struct Backlog {
    last_number: AtomicU64,
    markers: AtomicU64,
    /// The monotonic time of each order, by its number.
    since: Mutex<BTreeMap<u64, u64>>,
    /// The latest order of each id whose markers do not bump the epoch.
    latest: Mutex<HashMap<TransactionalId, Weak<Order>>>,
}

impl Backlog {
    pub(super) fn add(
        self: &Arc<Self>,
        markers: Markers,
        from: Instance<TransactionService>,
    ) -> Arc<Order> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed);
        let count = markers.partitions.len() as u64;
        self.markers.fetch_add(count, Ordering::Relaxed);
        self.since.lock().insert(number, monotonic_ms());
        let (backlog, unwritten, repeat) = (Arc::clone(self), count.into(), OnceLock::new());
        let (bounds, resolution) = Default::default();
        let order = Order { markers, from, number, unwritten, bounds, resolution, repeat, backlog };
        let order = Arc::new(order);
        if !order.bumps_epoch() {
            let id = Arc::clone(&order.markers.transactional_id);
            let earlier = self.latest.lock().insert(id, Arc::downgrade(&order));
            let earlier = earlier.and_then(|it| it.upgrade());
            if let Some(earlier) = earlier.filter(|it| it.from.epoch() == order.from.epoch()) {
                earlier.repeat.get_or_init(|| Arc::clone(&order));
            }
        }
        order
    }

    /// The number of markers that are not committed yet.
    pub(super) fn markers(&self) -> u64 {
        self.markers.load(Ordering::Relaxed)
    }

    /// The age of the oldest order.
    pub(super) fn oldest(&self) -> Duration {
        let since = self.since.lock().values().next().copied();
        Duration::from_millis(since.map_or(0, |since| monotonic_ms().saturating_sub(since)))
    }
}

/// The markers of one transaction.
pub(super) struct Order {
    pub(super) markers: Markers,
    from: Instance<TransactionService>,
    number: u64,
    unwritten: AtomicU64,
    bounds: Mutex<Vec<(TopicPartition, MarkerBound)>>,
    /// Whether the operator has chosen to commit the transaction, if it was in doubt.
    resolution: OnceLock<bool>,
    /// The order for the same markers after a reload, which must not end before this one.
    repeat: OnceLock<Arc<Self>>,
    backlog: Arc<Backlog>,
}

impl Order {
    /// Whether the coordinator that decided the transaction is still in charge of it. If not, its
    /// successor sends the markers.
    pub(super) fn is_current(&self) -> bool {
        self.from.is_current()
    }

    /// The partition of `__transaction_state` that has the decision.
    pub(super) fn coordinator(&self) -> i32 {
        self.from.index()
    }

    pub(super) fn marker(&self) -> Marker {
        Marker {
            producer_id: self.markers.producer.id,
            producer_epoch: self.markers.producer.epoch,
            coordinator_epoch: self.from.epoch().0,
            commit: *self.resolution.get().unwrap_or(&self.markers.commit),
        }
    }

    /// Sets the outcome of a transaction in doubt. The first choice holds for all its partitions.
    pub(super) fn resolve(&self, commit: bool) {
        self.resolution.get_or_init(|| commit);
    }

    /// Whether the producer's next transaction has the epoch of these markers.
    pub(super) fn bumps_epoch(&self) -> bool {
        self.markers.version == TransactionVersion::V2
    }

    /// Notes that one partition needs no further attempt.
    pub(super) fn count_written(&self, partition: TopicPartition, bound: Option<MarkerBound>) {
        if let Some(bound) = bound {
            self.bounds.lock().push((partition, bound));
        }
        self.unwritten.fetch_sub(1, Ordering::Relaxed);
        self.backlog.markers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Order {
    fn drop(&mut self) {
        let unwritten = *self.unwritten.get_mut();
        self.backlog.markers.fetch_sub(unwritten, Ordering::Relaxed);
        self.backlog.since.lock().remove(&self.number);
        if !self.bumps_epoch() {
            let (id, mut latest) = (&self.markers.transactional_id, self.backlog.latest.lock());
            if latest.get(id).is_some_and(|order| order.strong_count() == 0) {
                latest.remove(id);
            }
        }
        self.from.notify(MarkersDone {
            transactional_id: Arc::clone(&self.markers.transactional_id),
            outcome: match unwritten {
                0 => MarkerOutcome::Written(std::mem::take(self.bounds.get_mut())),
                _ => MarkerOutcome::Dropped,
            },
        });
    }
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::transaction::Producer;
    use ottla_wire::base::LeaderEpoch;

    use super::*;

    #[actix::test]
    async fn a_repeated_order_ends_after_an_earlier_one_that_partitions_cannot_fence() {
        use TransactionVersion::{V1, V2};
        for (version, epoch, waits) in [(V1, 0, true), (V1, 1, false), (V2, 0, false)] {
            let backlog = Arc::<Backlog>::default();
            let markers = Markers {
                transactional_id: "tx".into(),
                producer: Producer::new(7, 1),
                commit: true,
                version,
                partitions: Arc::default(),
                legacy_decision_ms: None,
            };
            let order = |at| backlog.add(markers.clone(), Instance::detached(LeaderEpoch(at)));
            let in_flight = order(0);
            let repeated = Arc::downgrade(&order(epoch));
            assert_eq!(repeated.upgrade().is_some(), waits);
            drop(in_flight);
            assert!(repeated.upgrade().is_none() && backlog.latest.lock().is_empty());
        }
    }
}
