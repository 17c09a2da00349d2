//! The producer's queue of one partition, for an embedded engine, which holds the records itself.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerEpoch, ProducerId};

use super::Sequence;
use super::batch::Batch;
use super::queue::{Queue, is_sequence_error};
use super::sending::MAX_IDEMPOTENT_IN_FLIGHT;

/// Decides which batches may be in flight together, and with which sequences. The caller numbers
/// its batches in their order.
#[derive(Default)]
pub struct Sequencer {
    queue: Queue<()>,
    producer: Option<(ProducerId, ProducerEpoch)>,
}

impl Sequencer {
    /// Bumps the epoch if that is due. Returns false if a new producer id is needed.
    pub fn prepare(&mut self) -> bool {
        if !self.queue.bump_epoch_if_due() {
            self.producer = None;
        }
        self.producer.is_some()
    }

    /// Sets the producer id and epoch that a broker assigned.
    pub fn on_producer_id(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        self.producer = Some((id, epoch));
    }

    /// The batch that must be sent before any other, if there is one.
    pub fn head(&self) -> Option<u64> {
        self.queue.head().map(Batch::number)
    }

    /// Puts a batch in flight and returns its sequence, unless it must wait.
    pub fn send(&mut self, number: u64, records: usize) -> Option<Sequence> {
        if self.queue.len() == 0 {
            self.queue.push(Batch::counted(number, records));
        }
        if self.head() != Some(number) || !self.queue.in_order(MAX_IDEMPOTENT_IN_FLIGHT) {
            return None;
        }
        self.queue.send(number, self.producer);
        self.queue.just_sent(number)?.sequence
    }

    /// Takes back a batch that failed. Returns whether the leader rejected its sequence, so that it
    /// is certainly not written.
    pub fn on_failed(&mut self, number: u64, error: ResponseError) -> bool {
        let Some(mut batch) = self.queue.take_sent(number) else { return false };
        if is_sequence_error(error) {
            self.queue.on_sequence_rejected(&mut batch);
        }
        self.queue.reenqueue(batch);
        is_sequence_error(error)
    }

    /// Forgets a batch that has its final result.
    pub fn complete(&mut self, number: u64, is_written: bool) {
        let batch = self.queue.take_sent(number).or_else(|| self.queue.withdraw(number));
        if batch.is_some_and(|it| it.sequence.is_some()) {
            self.queue.is_known_to_leader |= is_written;
            // A failed batch leaves a gap in the sequence.
            self.queue.needs_epoch_bump |= !is_written;
        }
    }
}
