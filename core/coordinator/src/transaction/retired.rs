//! What a producer may still do after the log may have lost records of its producer id.
//!
//! | its id is | because the log may have lost | effect |
//! |---|---|---|
//! | rotated | what was not fsynced | it gets a new id in place of its next epoch |
//! | retired | anything | before transaction version 2, it also has to ask for that id |
//! | older than a restore | all since the restore point | it can only abort, or ask for a new id |

use kafka_protocol::error::ResponseError;
use ottla_wire::base::ProducerId;

use super::{Transaction, TransactionCoordinator};

/// How many requests of a retired id are answered with `UNKNOWN_PRODUCER_ID`: one transaction may
/// add partitions, add offsets and commit before its client reacts.
const RECOVERABLE_REFUSALS: u8 = 3;

impl TransactionCoordinator {
    /// Whether the log may have lost later epochs of this producer id. No further epoch of it is
    /// handed out: partitions that have seen that epoch would take new batches for duplicates, or
    /// add them to another instance's open transaction.
    pub(super) fn is_rotated(&self, id: ProducerId) -> bool {
        id < self.settings.min_unrotated_producer_id || self.is_retired(id)
    }

    /// Whether even the fsynced records of this producer id may be lost.
    pub(super) fn is_retired(&self, id: ProducerId) -> bool {
        id < self.settings.min_producer_id
    }

    /// Whether this id is older than a restore. Its producer may be in a transaction whose first
    /// records came after the restore point, and must not commit the rest.
    pub(super) fn predates_restore(&self, id: ProducerId) -> bool {
        (0..self.settings.first_id_after_restore.0).contains(&id.0)
    }

    /// Whether a partition may have lost an abort marker of the current epoch, so that the next
    /// commit marker would cover the aborted records.
    pub(super) fn may_lack_abort(&self, known: &Transaction) -> bool {
        known.outcomes.has_abort_in_epoch && self.is_retired(known.producer.id)
    }

    /// Returns the error for a request that the retired producer of `id` may not make.
    ///
    /// `UNKNOWN_PRODUCER_ID` tells a client to abort and ask for a new id (KIP-360). But some only
    /// abort, and would fail for ever: kafka-python, KafkaJS, and librdkafka after AddOffsetsToTxn.
    /// So a producer that persists is fenced, which tells its application to replace it.
    pub(super) fn refuse_retired(&mut self, id: &str) -> ResponseError {
        let entry = self.entries.get_mut(id).expect("the caller has found the id");
        let producer_id = entry.transaction.producer.id;
        match entry.refusals {
            0 => tracing::warn!(
                transactional_id = ?id, %producer_id,
                "refusing a transaction of a retired producer id: the producer has to abort it and \
                 ask for a new id"
            ),
            RECOVERABLE_REFUSALS => tracing::warn!(
                transactional_id = ?id, %producer_id,
                "fencing a producer that keeps using its retired id: restart it"
            ),
            _ => {}
        }
        entry.refusals = entry.refusals.saturating_add(1);
        match entry.refusals > RECOVERABLE_REFUSALS {
            true => ResponseError::ProducerFenced,
            false => ResponseError::UnknownProducerId,
        }
    }
}
