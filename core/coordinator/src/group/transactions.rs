//! Admits transactional offset commits and their markers to the log (KIP-890).
//!
//! A commit that is written after its transaction's marker would stay pending for ever. So the
//! first commit of a transaction is sent back with a guard, the broker asks the transaction
//! coordinator whether the transaction is open and includes this partition, and the commit returns
//! with the guard. A marker in between voids the guard.

use ottla_wire::base::{HashMap, ProducerEpoch, ProducerId};
use ottla_wire::record::Marker;
use uuid::Uuid;

use crate::runtime::{MAX_WAITING, Transaction};

/// What is known of each producer's transaction since its last marker was queued.
#[derive(Debug, Default)]
pub(super) struct Guards(HashMap<ProducerId, Entry>);

#[derive(Debug)]
struct Entry {
    epoch: ProducerEpoch,
    guard: Uuid,
    is_verified: bool,
}

impl Guards {
    /// Admits a write of `transaction`, which brings `guard` if it has just been verified.
    /// Otherwise returns the guard to verify it under: `fresh`, unless there already is one.
    pub(super) fn admit(
        &mut self,
        transaction: Transaction,
        guard: Option<Uuid>,
        fresh: Uuid,
    ) -> Result<(), Uuid> {
        let Transaction { producer_id, producer_epoch: epoch } = transaction;
        if let Some(entry) = self.0.get_mut(&producer_id).filter(|entry| entry.epoch == epoch) {
            entry.is_verified |= guard == Some(entry.guard);
            return if entry.is_verified { Ok(()) } else { Err(entry.guard) };
        }
        // A failed verification leaves its entry. Forgetting one only costs another verification.
        if self.0.len() >= MAX_WAITING {
            self.0.clear();
        }
        self.0.insert(producer_id, Entry { epoch, guard: fresh, is_verified: false });
        Err(fresh)
    }

    /// Voids the guard of the transaction that `marker` may end. A marker that bumps the epoch
    /// already has the epoch of the producer's next transaction, and does not end that one.
    pub(super) fn on_marker(&mut self, marker: &Marker, bumps_epoch: bool) {
        let is_next = |entry: &Entry| bumps_epoch && entry.epoch >= marker.producer_epoch;
        if !self.0.get(&marker.producer_id).is_some_and(is_next) {
            self.0.remove(&marker.producer_id);
        }
    }
}
