//! The producer ids whose commits the coordinator may no longer know.
//!
//! A partition that has lost a marker may ask for the outcome at any later time, and silence would
//! count as an abort. So the log keeps an upper bound of those ids, in one record under the empty
//! transactional id, which no producer can have.

use std::sync::Arc;

use ottla_wire::base::{ProducerId, Tick};

use super::state::LAST_PRODUCER_EPOCH;
use super::{
    Outcomes, Producer, Transaction, TransactionCoordinator, TransactionRecord, TransactionState,
    TransactionVersion,
};
use crate::runtime::Outbox;

/// The key of that record, and the id under which a listing shows a forgotten producer id.
pub const FORGOTTEN_ID: &str = "";

/// The bounds of the forgotten producer ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forgotten {
    /// The highest producer id that its transactional id has dropped, or has expired with.
    pub(super) dropped: ProducerId,
    /// The highest producer id in the records of Kafka or version 0.1.0, if they may have lost
    /// writes. Compaction removes those records, and no later one sums them up.
    pub(super) legacy: ProducerId,
}

impl Forgotten {
    pub(super) const NONE: Self = Self { dropped: ProducerId::NONE, legacy: ProducerId::NONE };

    /// Raises the bounds to those in a record of [`FORGOTTEN_ID`].
    pub(super) fn replay(&mut self, record: &Transaction) {
        *self = self.max(Self { dropped: record.producer.id, legacy: record.previous_id });
    }

    fn max(self, other: Self) -> Self {
        Self { dropped: self.dropped.max(other.dropped), legacy: self.legacy.max(other.legacy) }
    }
}

impl TransactionCoordinator {
    /// Raises the bound to `dropped`. Call it before writing the record that drops this id.
    pub(super) fn forget(
        &mut self,
        now: Tick,
        dropped: Option<ProducerId>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(dropped) = dropped {
            self.store_forgotten(now, Forgotten { dropped, ..Forgotten::NONE }, out);
        }
    }

    /// Records the loaded producer ids of Kafka and version 0.1.0, if they may have lost markers.
    pub(super) fn note_legacy_ids(&mut self, now: Tick, out: &mut Outbox<Self>) {
        let legacy = self.legacy_commits.highest_id().filter(|_| self.settings.has_legacy_loss);
        if let Some(legacy) = legacy {
            self.store_forgotten(now, Forgotten { legacy, ..Forgotten::NONE }, out);
        }
    }

    fn store_forgotten(&mut self, now: Tick, bounds: Forgotten, out: &mut Outbox<Self>) {
        let bounds = bounds.max(self.forgotten);
        if bounds == self.forgotten {
            return;
        }
        let value = Transaction {
            producer: Producer::new(bounds.dropped.0, 0),
            previous_id: bounds.legacy,
            previous_epoch: LAST_PRODUCER_EPOCH,
            next_id: ProducerId::NONE,
            is_renewed: false,
            timeout_ms: 0,
            state: TransactionState::Empty,
            version: TransactionVersion::V1,
            partitions: Arc::default(),
            updated_ms: now.wall_ms,
            started_ms: -1,
            outcomes: Outcomes::default(),
        };
        out.apply(self, TransactionRecord::new(FORGOTTEN_ID.into(), Some(value)))
            .expect("the record is smaller than that of any transactional id");
    }
}
