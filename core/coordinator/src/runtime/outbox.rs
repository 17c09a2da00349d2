//! Collects a coordinator's writes, responses and effects, and holds back those that depend on
//! uncommitted records.

use std::collections::VecDeque;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Bug, Offset};
use ottla_wire::record::Marker;

use super::batches::{Content, Operation, Queued};
use super::{
    Coordinator, EncodedRecord, MAX_RECORD_BYTES, MAX_WAITING, Origin, Output, Transaction, Waiter,
};

/// Names a record that was given to [`Outbox::apply`]. The default is committed from the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sequence(u64);

/// Records that are replayed once they are committed.
///
/// They share one batch unless they exceed the batch size. After a failed batch, none of the
/// remaining records is written.
pub struct Write<C: Coordinator> {
    /// The records; at least one.
    pub records: Vec<C::Record>,
    /// The transaction that they belong to.
    pub transaction: Option<Transaction>,
    /// Passed to [`Coordinator::on_written`] when the outcome of all records is known.
    pub then: C::Completion,
}

/// Takes what a coordinator wants done. Records reach the log in the order of the calls.
pub struct Outbox<C: Coordinator> {
    /// The writes that are not in flight yet.
    pub(super) queue: VecDeque<Queued<C>>,
    /// The outputs that may leave.
    pub(super) ready: Vec<Output<C>>,
    /// The outputs that wait for a commit, ordered by the record that they wait for.
    held: VecDeque<(Sequence, Output<C>)>,
    applied: Sequence,
    committed: Sequence,
    /// Whether too many bytes of applied records wait for a log that has stalled.
    is_backlogged: bool,
}

impl<C: Coordinator> Outbox<C> {
    pub(super) fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            ready: Vec::new(),
            held: VecDeque::new(),
            applied: Sequence::default(),
            committed: Sequence::default(),
            is_backlogged: false,
        }
    }

    /// Replays `record` in `machine` now, and queues it for the log.
    ///
    /// # Errors
    /// The record cannot be encoded or is too large; nothing has changed.
    pub fn apply(&mut self, machine: &mut C, record: C::Record) -> Result<Sequence, ResponseError> {
        let encoded = encode::<C>(&record)?;
        machine.replay(Origin { offset: Offset::NONE, transaction: None }, record);
        Ok(self.log_applied(vec![encoded]))
    }

    /// Queues the records of a change that the coordinator has made itself. They share a batch, so
    /// that all or none are committed, unless that batch would be too large to load.
    pub(crate) fn log_applied(&mut self, mut records: Vec<EncodedRecord>) -> Sequence {
        while !records.is_empty() {
            let mut size = 0;
            let excess = records.iter().position(|record| {
                size += record.size();
                size > MAX_RECORD_BYTES
            });
            assert_ne!(excess, Some(0), "an applied record is too large to store");
            let rest = records.split_off(excess.unwrap_or(records.len()));
            self.applied.0 += 1;
            self.queue.push_back(Queued::Applied(self.applied, records));
            records = rest;
        }
        self.applied
    }

    /// Queues records that change the state only when they are committed.
    pub fn write(&mut self, write: Write<C>) {
        let Write { records, transaction, then } = write;
        assert!(!records.is_empty(), "a write has no records");
        let content = transaction.map_or(Content::Plain, Content::Transactional);
        self.queue.push_back(Queued::Operation(Operation::new(records, content, then)));
    }

    /// Queues a transaction marker, which is replayed when it is committed.
    pub fn write_marker(&mut self, marker: Marker, bumps_epoch: bool, then: C::Completion) {
        let operation = Operation::new(Vec::new(), Content::Marker { marker, bumps_epoch }, then);
        self.queue.push_back(Queued::Operation(operation));
    }

    /// Responds once every record that has been applied is committed.
    pub fn reply(&mut self, waiter: Waiter, response: C::Response) {
        self.reply_after(self.applied, waiter, response);
    }

    /// Responds once the record `after` is committed. The response must depend on no later record.
    pub fn reply_after(&mut self, after: Sequence, waiter: Waiter, response: C::Response) {
        if waiter != Waiter::NONE {
            self.release_after(after, Output::Reply(waiter, response));
        }
    }

    /// Starts an effect once every record that has been applied is committed, if they ever are.
    pub fn emit(&mut self, effect: C::Effect) {
        let after =
            if Bug::MarkerBeforeCommit.is_planted() { self.committed } else { self.applied };
        self.release_after(after, Output::Effect(effect));
    }

    /// Whether so much waits for the log that requests are rejected. Work that the coordinator
    /// starts by itself should wait too.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.queue.len() + self.held.len() >= MAX_WAITING || self.is_backlogged
    }

    /// The number of writes that are not in flight yet.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The completion of the write that was queued last.
    pub(crate) fn last_completion(&mut self) -> Option<&mut C::Completion> {
        match self.queue.back_mut()? {
            Queued::Operation(operation) => Some(&mut operation.then),
            Queued::Applied(..) => None,
        }
    }

    fn release_after(&mut self, after: Sequence, output: Output<C>) {
        assert!(after <= self.applied, "an output waits for a record that was never applied");
        if after <= self.committed {
            return self.ready.push(output);
        }
        let position = self.held.partition_point(|(other, _)| *other <= after);
        self.held.insert(position, (after, output));
    }

    /// Takes the queued writes that have changed nothing yet. Applied records stay, and outlive the
    /// requests whose memory permits have bounded them, so they get a limit of their own.
    pub(super) fn take_operations(&mut self) -> Vec<Operation<C>> {
        let (mut operations, mut bytes) = (Vec::new(), 0);
        for queued in std::mem::take(&mut self.queue) {
            match queued {
                Queued::Operation(operation) => operations.push(operation),
                Queued::Applied(sequence, records) => {
                    bytes += records.iter().map(EncodedRecord::size).sum::<usize>();
                    self.queue.push_back(Queued::Applied(sequence, records));
                }
            }
        }
        self.is_backlogged = bytes > MAX_RECORD_BYTES;
        operations
    }

    /// Gives up the responses that wait for a commit. Effects go on waiting.
    pub(super) fn reject_held(&mut self) {
        self.held.retain(|(_, output)| {
            let Output::Reply(waiter, _) = output else { return true };
            self.ready.push(Output::Reject(*waiter));
            false
        });
    }

    /// Releases the outputs that waited for the records up to `last`.
    pub(super) fn on_committed(&mut self, last: Sequence) {
        assert!(self.committed < last, "records were committed out of order");
        (self.committed, self.is_backlogged) = (last, false);
        let released = self.held.partition_point(|(after, _)| *after <= last);
        self.ready.extend(self.held.drain(..released).map(|(_, output)| output));
    }
}

/// Encodes a record for the log, and logs why if that is not possible.
pub(super) fn encode<C: Coordinator>(record: &C::Record) -> Result<EncodedRecord, ResponseError> {
    match C::encode(record) {
        Ok(encoded) if encoded.size() <= MAX_RECORD_BYTES => return Ok(encoded),
        Ok(encoded) => {
            let (size, limit) = (encoded.size(), MAX_RECORD_BYTES);
            tracing::warn!(size, limit, "coordinator record is too large to store");
        }
        Err(error) => tracing::warn!(%error, "cannot encode a coordinator record"),
    }
    Err(ResponseError::UnknownServerError)
}
