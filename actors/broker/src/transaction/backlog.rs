//! Tracks the markers of each decided transaction, and tells its coordinator how they ended.
//!
//! The coordinator is told when the last reference to an [`Order`] is dropped. So it also learns of
//! markers that were lost with an actor, and orders them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_coordinator::transaction::{MarkerOutcome, Markers, MarkersDone, TransactionVersion};
use ottla_runtime::monotonic_ms;
use ottla_wire::record::Marker;
use parking_lot::Mutex;

use super::service::TransactionService;
use crate::coordinator::Instance;

/// The unfinished orders of one broker, for metrics.
#[derive(Default)]
pub(super) struct Backlog {
    last_number: AtomicU64,
    markers: AtomicU64,
    /// The monotonic time of each order, by its number.
    since: Mutex<BTreeMap<u64, u64>>,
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
        let backlog = Arc::clone(self);
        Arc::new(Order { markers, from, number, unwritten: AtomicU64::new(count), backlog })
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
    backlog: Arc<Backlog>,
}

impl Order {
    /// Whether the coordinator that decided the transaction is still in charge of it. If not, its
    /// successor sends the markers.
    pub(super) fn is_current(&self) -> bool {
        self.from.is_current()
    }

    pub(super) fn marker(&self) -> Marker {
        Marker {
            producer_id: self.markers.producer.id,
            producer_epoch: self.markers.producer.epoch,
            coordinator_epoch: self.from.epoch().0,
            commit: self.markers.commit,
        }
    }

    /// Whether the producer's next transaction has the epoch of these markers.
    pub(super) fn bumps_epoch(&self) -> bool {
        self.markers.version == TransactionVersion::V2
    }

    /// Notes that one partition needs no further attempt.
    pub(super) fn count_written(&self) {
        self.unwritten.fetch_sub(1, Ordering::Relaxed);
        self.backlog.markers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Order {
    fn drop(&mut self) {
        let unwritten = *self.unwritten.get_mut();
        self.backlog.markers.fetch_sub(unwritten, Ordering::Relaxed);
        self.backlog.since.lock().remove(&self.number);
        self.from.notify(MarkersDone {
            transactional_id: Arc::clone(&self.markers.transactional_id),
            outcome: if unwritten == 0 { MarkerOutcome::Written } else { MarkerOutcome::Dropped },
        });
    }
}
