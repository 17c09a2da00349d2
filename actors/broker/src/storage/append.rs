//! Appends. Those queued in the mailbox for one log are written together: the first append makes
//! the storage actor send `WriteOut` to itself, and all appends that arrive before that message
//! join the same write. A log whose appends arrive one by one skips that message.

use actix::{Context, Handler};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::SequenceError;
use ottla_log::storage::{AppendError, AppendInfo, AppendOutcome, ErrorClass, has_abort_marker};
use ottla_runtime::{monotonic_ms, now, tell};
use ottla_wire::base::{Bug, Offset, Tick};
use ottla_wire::record::Records;

use super::StorageActor;
use super::data::NOT_OPEN;
use super::events::{LogAppended, LogAppendedTogether};
use super::messages::{AckPort, AppendLog, LogId, WriteOut};
use super::offload::OffloadTask;
use super::ops::LogOp;
use super::replies::{AppendRejected, WriteStatus};
use super::slot::{PendingReply, Slot, WriteReply};

/// The maximum number of appends per write.
const MAX_APPENDS_PER_WRITE: usize = 64;

/// The maximum bytes per combined write, because other logs wait meanwhile.
const MAX_BYTES_PER_WRITE: usize = 1 << 20;

/// The size from which a worker thread writes to a log that is flushed after every write.
const BULK_WRITE_BYTES: usize = 256 << 10;

impl Handler<AppendLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: AppendLog, _: &mut Context<Self>) {
        match self.slots.is_ready(msg.log) {
            true => self.append(msg),
            false => self.submit(msg.log, LogOp::Append(Box::new(msg))),
        }
    }
}

impl Handler<WriteOut> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: WriteOut, _: &mut Context<Self>) {
        self.submit(msg.0, LogOp::Write);
    }
}

impl StorageActor {
    pub(super) fn append(&mut self, msg: AppendLog) {
        let id = msg.log;
        let Some(slot) = self.slots.get_mut(id) else {
            return msg.ack.reply.send(Err(NOT_OPEN.into()));
        };
        let is_abort = is_abort(&msg);
        slot.inbox.push(msg);
        match (slot.inbox.len(), &self.me) {
            // Another operation would write a queued abort marker on this thread.
            _ if is_abort => self.write_some(id),
            // A burst shows as a second append within the millisecond, which is gathered again.
            (1, _) if slot.single_write_ms.is_some_and(|at| at < monotonic_ms()) => {
                self.write_some(id);
            }
            (1, Some(me)) => tell(me, WriteOut(id)),
            (MAX_APPENDS_PER_WRITE.., _) | (_, None) => self.write_some(id),
            _ => {}
        }
    }

    /// Writes as many of a log's queued appends as fit into one write, so that other logs get a
    /// turn before the rest. If the disk is slow, hands the log to a worker thread to write all of
    /// them instead.
    pub(super) fn write_some(&mut self, id: LogId) {
        let now = now();
        let should_offload = self.should_offload(now);
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.dirty.is_held || slot.inbox.is_empty() {
            return;
        }
        // Only client appends count as append activity, which throttles reads from disk. Offset
        // commits are small and never stop, so they would throttle such reads permanently.
        if slot.inbox.iter().any(|append| append.context.origin.is_client()) {
            self.appending.note(now);
        }
        let may_block =
            slot.has_queued_abort() || slot.is_being_scrubbed() || slot.has_bulk_write();
        if should_offload || may_block && self.close_later.is_none() {
            return self.offload(id, OffloadTask::Write);
        }
        let work = self.dir.slow_disk_detector().begin(now);
        let written = slot.write(now, &mut self.outcomes);
        if let (false, Some(me)) = (slot.inbox.is_empty(), &self.me) {
            tell(me, WriteOut(id));
        }
        self.dir.slow_disk_detector().end(work);
        self.written(id, written);
    }

    /// Writes all of a log's queued appends, however long it takes.
    pub(super) fn write_out(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if !slot.inbox.is_empty() {
            let written = slot.write_all(&mut self.outcomes);
            self.written(id, written);
        }
    }

    /// Does the follow-up work after a write.
    pub(super) fn written(&mut self, id: LogId, written: Written) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let flush = written.flush || slot.awaits_commit();
        self.sweep.touched(id, slot);
        self.handles.used(id, &mut self.slots);
        if flush {
            self.flush(id);
        }
        self.maybe_write_back(id);
        if written.failed {
            self.check_health();
        }
    }

    /// Writes the queued appends of every log.
    pub(super) fn write_all_out(&mut self) {
        for id in self.slots.ids() {
            self.write_out(id);
        }
    }
}

fn is_abort(append: &AppendLog) -> bool {
    !append.context.origin.is_client()
        && matches!(&append.records, Records::Untrusted(it) if has_abort_marker(it))
}

/// The error message for producers when the disk is full.
const DISK_FULL_MESSAGE: &str =
    "the broker's disk is full: writes are accepted again when there is free space";

/// The follow-up work that a write requires.
#[derive(Default)]
pub(super) struct Written {
    /// Whether a storage error occurred, which may have failed the directory.
    failed: bool,
    /// Whether the log must be fsynced.
    flush: bool,
}

impl Slot {
    /// Writes as many queued appends as fit into one write, and replies to them; `outcomes` is an
    /// empty scratch buffer.
    fn write(&mut self, now: Tick, outcomes: &mut Vec<AppendOutcome>) -> Written {
        self.single_write_ms = (self.inbox.len() == 1).then_some(now.monotonic_ms);
        self.log.forget_replicated(self.high_watermark.get());
        match self.inbox.len() {
            1 => self.write_one(now),
            _ => self.write_together(now, outcomes),
        }
    }

    /// Whether a queued append is an abort marker, whose write waits for an fsync.
    pub(super) fn has_queued_abort(&self) -> bool {
        self.inbox.iter().any(is_abort)
    }

    /// Whether the queued appends are so large that their write is likely to wait for the fsync of
    /// the previous one.
    fn has_bulk_write(&self) -> bool {
        self.committing_epoch().is_some()
            && self.inbox.iter().map(|it| it.records.size()).sum::<usize>() >= BULK_WRITE_BYTES
    }

    /// Writes all queued appends.
    pub(super) fn write_all(&mut self, outcomes: &mut Vec<AppendOutcome>) -> Written {
        let mut all = Written::default();
        while !self.inbox.is_empty() {
            let Written { failed, flush } = self.write(now(), outcomes);
            all.failed |= failed;
            all.flush |= flush;
        }
        all
    }

    /// Writes the only queued append.
    fn write_one(&mut self, now: Tick) -> Written {
        let mut written = Written::default();
        if let Some(AppendLog { records, context, has_readers, ack, .. }) = self.inbox.pop() {
            let outcome = match has_readers {
                true => self.log.append_and_copy(now, records, context),
                false => self.log.append_as_leader(now, records, context).map(|info| (info, None)),
            };
            let appended = self.conclude(now, outcome, ack, &mut written);
            written.flush |= self.respond_in_order(appended);
        }
        written
    }

    /// Combines the first queued appends into one write, up to `MAX_APPENDS_PER_WRITE` and
    /// `MAX_BYTES_PER_WRITE`.
    fn write_together(&mut self, now: Tick, outcomes: &mut Vec<AppendOutcome>) -> Written {
        let mut written = Written::default();
        let mut bytes = 0;
        let small = self.inbox.iter().take(MAX_APPENDS_PER_WRITE).take_while(|append| {
            bytes += append.records.size();
            bytes <= MAX_BYTES_PER_WRITE
        });
        let count = small.count().max(1);
        let mut acks = Vec::with_capacity(count);
        let appends = self.inbox.drain(..count).map(|append| {
            acks.push(append.ack);
            (append.records, append.context)
        });
        self.log.append_gathered(now, appends, outcomes);
        let replies = outcomes.drain(..).map(|outcome| outcome.map(|info| (info, None))).zip(acks);
        let replies: Vec<_> =
            replies.map(|(outcome, ack)| self.conclude(now, outcome, ack, &mut written)).collect();
        if self.is_flush_due() || !self.waiting.is_empty() {
            replies.into_iter().for_each(|reply| written.flush |= self.respond_in_order(reply));
        } else {
            written.flush |= replies.iter().any(|it| it.result.as_ref().is_ok_and(|it| it.rolled));
            self.partition.notify(LogAppendedTogether(replies));
        }
        written
    }

    /// Turns the outcome of an append into its reply.
    fn conclude(
        &mut self,
        now: Tick,
        mut outcome: Result<(AppendInfo, Option<Bytes>), AppendError>,
        ack: AckPort,
        written: &mut Written,
    ) -> LogAppended {
        written.failed |= matches!(outcome, Err(AppendError::Storage(_)));
        let batch =
            outcome.as_mut().ok().and_then(|(info, copy)| self.log.locate(now, info, copy.take()));
        let result = outcome.map(|(info, _)| info).map_err(|error| rejection(error, self));
        LogAppended { result, ack, batch }
    }

    /// Rejects the queued appends, which will never be written.
    pub(super) fn reject_inbox(&mut self) {
        for append in self.inbox.drain(..) {
            append.ack.reply.send(Err(NOT_OPEN.into()));
        }
    }

    /// Replies to an append, after any earlier ones that wait for an fsync. Returns true if an
    /// fsync is needed.
    pub(super) fn respond_in_order(&mut self, appended: LogAppended) -> bool {
        let (upto, rolled) = match &appended.result {
            Ok(AppendInfo { last_offset, rolled, .. }) => (last_offset.plus(1), *rolled),
            Err(_) => (Offset::ZERO, false),
        };
        self.respond_when_synced(upto, WriteReply::Appended(appended)) || rolled
    }

    /// Sends a reply, never before earlier ones. If `flush.messages` is reached, holds it until the
    /// log is fsynced up to `upto`. Returns true if an fsync is needed.
    pub(super) fn respond_when_synced(&mut self, upto: Offset, reply: WriteReply) -> bool {
        let due = self.is_flush_due();
        if (due || !self.waiting.is_empty()) && !Bug::AckBeforeFsync.is_planted() {
            let upto = if due { upto } else { Offset::ZERO };
            self.waiting.push_back(PendingReply { upto, reply });
        } else {
            reply.send(&*self.partition);
        }
        due
    }

    /// Whether `flush.messages` is reached.
    fn is_flush_due(&self) -> bool {
        let log = self.log.log();
        log.unflushed_records() > 0 && log.unflushed_records() >= log.config().flush_messages
    }
}

/// Builds the error for the client, and logs it as an error if the broker is at fault.
fn rejection(error: AppendError, slot: &Slot) -> AppendRejected {
    let code = match &error {
        AppendError::Invalid(invalid) => invalid.response_error(),
        AppendError::Sequence(SequenceError::OutOfOrder { .. }) => {
            ResponseError::OutOfOrderSequenceNumber
        }
        AppendError::Sequence(SequenceError::InvalidProducerEpoch { .. }) => {
            ResponseError::InvalidProducerEpoch
        }
        AppendError::Sequence(SequenceError::CoordinatorFenced { .. }) => {
            ResponseError::TransactionCoordinatorFenced
        }
        // Kafka has no such errors; producers retry on this code.
        AppendError::Sequence(
            SequenceError::TooManyTransactions
            | SequenceError::EarlierTransactionOpen { .. }
            | SequenceError::AwaitsRepair,
        ) => ResponseError::NotEnoughReplicas,
        AppendError::Sequence(SequenceError::OpenTransaction { .. })
        | AppendError::NoTransaction => ResponseError::InvalidTxnState,
        AppendError::OffsetMismatch { .. } => ResponseError::InvalidRecord,
        AppendError::LargerThanSegment { .. } => ResponseError::RecordListTooLarge,
        AppendError::Storage(_) => ResponseError::KafkaStorageError,
    };
    let partition = slot.log.log().partition();
    let is_transient = matches!(&error, AppendError::Storage(error) if error.may_pass());
    // The directory logs transient errors once, not for every request.
    if code == ResponseError::KafkaStorageError && !is_transient {
        tracing::error!(%partition, %error, "append failed");
    } else {
        tracing::debug!(%partition, %error, "append rejected");
    }
    let (message, record_errors) = match &error {
        AppendError::Invalid(invalid) => {
            let records = invalid.record_errors().iter();
            let at_fault = records.map(|r| (r.batch_index(), Some(r.message(partition))));
            (invalid.message(partition), at_fault.collect())
        }
        AppendError::Storage(error) if error.trouble() == Some(ErrorClass::Full) => {
            (Some(DISK_FULL_MESSAGE.to_owned()), Vec::new())
        }
        // Some clients show a message only if it is attached to a record.
        AppendError::OffsetMismatch { mismatch, record } => {
            let at_fault = record.map(|index| (index, Some(mismatch.to_string())));
            (Some(mismatch.to_string()), at_fault.into_iter().collect())
        }
        AppendError::Sequence(
            SequenceError::TooManyTransactions
            | SequenceError::AwaitsRepair
            | SequenceError::OpenTransaction { .. }
            | SequenceError::EarlierTransactionOpen { .. },
        ) => (Some(error.to_string()), Vec::new()),
        _ => (None, Vec::new()),
    };
    let log_start = slot.log.log().log_start_offset();
    let write = WriteStatus::NotWritten;
    let offset_mismatch = match error {
        AppendError::OffsetMismatch { mismatch, .. } => Some(mismatch),
        _ => None,
    };
    AppendRejected { code, message, record_errors, leader: None, log_start, write, offset_mismatch }
}
