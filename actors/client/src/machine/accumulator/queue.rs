//! The batches of one partition, in order.

use std::collections::VecDeque;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerEpoch, ProducerId};

use super::Sequence;
use super::batch::Batch;

/// The number of batches per producer that a leader retains for deduplication (KIP-98).
const DEDUP_WINDOW: u64 = 5;

/// Whether the leader rejected a batch for its sequence or its producer state.
pub(super) fn is_sequence_error(error: ResponseError) -> bool {
    use ResponseError as E;
    matches!(error, E::OutOfOrderSequenceNumber | E::UnknownProducerId | E::InvalidProducerEpoch)
}

/// The batches of one partition: those waiting to be sent, of which the last may be open, and those
/// in flight.
pub(super) struct Queue<W> {
    waiting: VecDeque<Batch<W>>,
    /// The in-flight batches, each with its request id.
    sent: Vec<(u64, Batch<W>)>,
    /// The producer id, epoch and next sequence for this partition.
    next: Option<Sequence>,
    /// The number of distinct batches sent so far, not counting retries.
    next_send_index: u64,
    /// Whether the leader's record of this producer's sequences differs from the producer's own. If
    /// so, the producer epoch must be bumped once no batch of this partition is in doubt.
    pub(super) needs_epoch_bump: bool,
    /// Whether a batch of the current epoch has been acknowledged, so that the leader knows which
    /// sequence comes next.
    pub(super) is_known_to_leader: bool,
}

impl<W> Default for Queue<W> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            sent: Vec::new(),
            next: None,
            next_send_index: 0,
            needs_epoch_bump: false,
            is_known_to_leader: false,
        }
    }
}

impl<W> Queue<W> {
    /// The number of batches waiting to be sent.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether a batch is in flight, or waits for a retry although it may be in the log.
    pub(super) fn has_batch_in_doubt(&self) -> bool {
        !self.sent.is_empty() || self.waiting.iter().any(|batch| batch.may_be_written)
    }

    /// The waiting batch that expires first.
    pub(super) fn oldest(&self) -> Option<&Batch<W>> {
        self.waiting.front()
    }

    /// The batch to send next.
    pub(super) fn head(&self) -> Option<&Batch<W>> {
        self.waiting.get(self.head_index())
    }

    /// The oldest batch is next, except before an epoch bump. The leader detects no duplicate
    /// across epochs, so each batch that may be in the log is first retried with its old sequence.
    fn head_index(&self) -> usize {
        if self.needs_epoch_bump {
            self.waiting.iter().position(|batch| batch.may_be_written).unwrap_or(0)
        } else {
            0
        }
    }

    /// Whether the last batch is open and can take a record of `weight` bytes without exceeding
    /// `batch_size`. If the record does not fit, this closes the batch.
    pub(super) fn open_for(&mut self, weight: usize, batch_size: usize) -> bool {
        let Some(last) = self.waiting.back_mut().filter(|batch| batch.is_open) else {
            return false;
        };
        last.is_open = last.size() + weight <= batch_size;
        last.is_open
    }

    pub(super) fn push(&mut self, batch: Batch<W>) {
        self.waiting.push_back(batch);
    }

    /// The waiting batch that new records would join.
    pub(super) fn newest(&mut self) -> Option<&mut Batch<W>> {
        self.waiting.back_mut()
    }

    /// Closes the open batch if it is full. Returns whether the last batch is closed.
    pub(super) fn close_full(&mut self, batch_size: usize) -> bool {
        let Some(last) = self.waiting.back_mut() else { return false };
        last.is_open &= last.size() < batch_size;
        !last.is_open
    }

    pub(super) fn close_open(&mut self) {
        if let Some(last) = self.waiting.back_mut() {
            last.is_open = false;
        }
    }

    /// Whether the next waiting batch can be sent now, given the batches in flight, without
    /// risking reordered or duplicate records.
    pub(super) fn in_order(&self, max_in_flight: usize) -> bool {
        let Some(head) = self.head() else { return false };
        if self.sent.is_empty() {
            return true;
        }
        // To keep the order, a retried batch may be sent while newer batches are in flight, but not
        // while older ones are.
        let oldest = self.sent.iter().all(|(_, sent)| sent.key() > head.key());
        // A retried batch may already be in the log. The leader detects a duplicate only among the
        // producer's last five batches, so no new batch is sent while a retry is in flight.
        let is_retry = |sent: &Batch<W>| sent.sequence.is_some() && sent.attempts > 1;
        // Batches are sent alone until one is acknowledged. A leader that has not seen this
        // producer accepts any sequence, so it would write a later batch ahead of a rejected one.
        let first = |sent: &Batch<W>| sent.sequence.is_some() && !self.is_known_to_leader;
        // A conditional batch is sent alone, so that its sequence can be reused if it is rejected.
        let alone =
            |(_, sent): &(u64, Batch<W>)| is_retry(sent) || first(sent) || sent.is_conditional;
        // The leader detects a duplicate only among the producer's last `DEDUP_WINDOW` batches. So
        // send no new batch that would push an in-flight batch, which may need a retry, out of that
        // window. The in-flight limit does not ensure this, because a new leader may acknowledge
        // later batches first.
        let forgotten = |(_, sent): &(u64, Batch<W>)| {
            sent.sequence.is_some() && self.next_send_index - sent.send_index >= DEDUP_WINDOW
        };
        let may_follow =
            head.sequence.is_none() && !self.sent.iter().any(|it| alone(it) || forgotten(it));
        !self.needs_epoch_bump && self.sent.len() < max_in_flight && (oldest || may_follow)
    }

    /// Moves the next batch into request `id`, assigning its sequence if the producer is
    /// idempotent.
    pub(super) fn send(&mut self, id: u64, identity: Option<(ProducerId, ProducerEpoch)>) {
        let index = self.head_index();
        let Some(mut batch) = self.waiting.remove(index) else { return };
        batch.is_open = false;
        batch.attempts += 1;
        if let Some(identity) = identity
            && batch.sequence.is_none()
        {
            let (producer_id, epoch) = identity;
            batch.sequence = Some(self.take_sequence(producer_id, epoch, batch.len()));
            batch.send_index = self.next_send_index;
            self.next_send_index += 1;
        }
        batch.may_be_written = batch.sequence.is_some();
        self.sent.push((id, batch));
    }

    fn take_sequence(&mut self, id: ProducerId, epoch: ProducerEpoch, count: usize) -> Sequence {
        // A partition keeps its producer id when another partition needs a new one: the leader
        // orders batches only within one id.
        let next = self.next.unwrap_or(Sequence { id, epoch, base: 0 });
        self.next = Some(next.after(count));
        next
    }

    /// The batch that was just added to request `id`.
    pub(super) fn just_sent(&mut self, id: u64) -> Option<&mut Batch<W>> {
        self.sent.last_mut().filter(|(request, _)| *request == id).map(|(_, batch)| batch)
    }

    /// Removes and returns the in-flight batch of request `id`.
    pub(super) fn take_sent(&mut self, id: u64) -> Option<Batch<W>> {
        let index = self.sent.iter().position(|(request, _)| *request == id)?;
        Some(self.sent.remove(index).1)
    }

    /// Closes the gap in the sequence that a rejected conditional batch leaves.
    pub(super) fn release_sequence(&mut self, batch: &Batch<W>) {
        // An earlier attempt that is still on its way could be written with the same sequence.
        if batch.attempts == 1 {
            self.next_send_index = batch.send_index;
            self.next = batch.sequence;
        } else {
            self.needs_epoch_bump = true;
        }
    }

    /// Whether all older batches have completed.
    pub(super) fn is_oldest(&self, batch: &Batch<W>) -> bool {
        let sent = self.sent.iter().map(|(_, batch)| batch);
        sent.chain(&self.waiting).all(|other| other.key() > batch.key())
    }

    /// Re-enqueues a batch at its original position.
    pub(super) fn reenqueue(&mut self, mut batch: Batch<W>) {
        batch.is_open = false;
        let index = self.waiting.partition_point(|other| other.key() < batch.key());
        self.waiting.insert(index, batch);
    }

    /// Clears the retry backoff of the next batch.
    pub(super) fn clear_backoff(&mut self, now_ms: u64) {
        let index = self.head_index();
        if let Some(head) = self.waiting.get_mut(index) {
            head.retry_at = now_ms;
        }
    }

    /// Removes the waiting batches that were created at or before `limit`.
    pub(super) fn take_older_than(&mut self, limit: u64) -> Vec<Batch<W>> {
        let expired = self.waiting.iter().take_while(|batch| batch.created_ms <= limit).count();
        self.waiting.drain(..expired).collect()
    }

    /// Removes a waiting batch.
    pub(super) fn withdraw(&mut self, number: u64) -> Option<Batch<W>> {
        let index = self.waiting.iter().position(|batch| batch.number() == number)?;
        self.waiting.remove(index)
    }

    /// Notes a sequence error, which is expected only while an older batch is being retried.
    pub(super) fn on_sequence_rejected(&mut self, batch: &mut Batch<W>) {
        batch.may_be_written = false;
        self.needs_epoch_bump |= self.is_oldest(batch);
    }

    /// Bumps the producer epoch and resets the sequences, if that is needed and no batch is in
    /// doubt. Returns false if the epochs are exhausted.
    pub(super) fn bump_epoch_if_due(&mut self) -> bool {
        if !self.needs_epoch_bump || self.has_batch_in_doubt() {
            return true;
        }
        self.needs_epoch_bump = false;
        self.is_known_to_leader = false;
        for batch in &mut self.waiting {
            batch.sequence = None;
        }
        let Some(next) = self.next.take() else { return true };
        self.next = next.next_epoch();
        self.next.is_some()
    }

    pub(super) fn take_all(&mut self) -> Vec<Batch<W>> {
        let sent = self.sent.drain(..).map(|(_, batch)| batch);
        sent.chain(self.waiting.drain(..)).collect()
    }
}
