//! The operations on one log, and the queue in which they wait.
//!
//! Every message about an open log becomes a [`LogOp`]. Normally it runs at once. It waits in the
//! log's queue while a worker thread holds the log, or while segments that it needs are being
//! replaced or scanned. Operations that change the log keep their order;
//! a waiting read holds up nothing.

use std::collections::VecDeque;

use ottla_log::storage::{ColdRange, Flushed, ScanResult, StorageError};
use ottla_runtime::ReplyPort;
use ottla_wire::base::is_validating;

use super::StorageActor;
use super::cleaning::{BacklogPort, PlanCleaning};
use super::extent::FindExtent;
use super::follow::{BeginEpoch, FollowLog};
use super::in_doubt::FindInDoubt;
use super::lookup::Lookup;
use super::messages::{
    AppendLog, Attach, FindBoundaries, FindEpochEnd, FindOffset, ListProducers, LogId,
    MoveLogStart, ReadLog, Reconfigure,
};
use super::offload::OffloadTask;
use super::repair::RepairStep;
use super::replace::{ReplaceDone, ReplaceSegments};
use super::saving::UploadQuery;
use super::slot::{Place, Slot};
use super::swap::SwapLog;
use super::tiering::FindLocalTier;

/// An operation on one log.
pub(super) enum LogOp {
    Attach(Box<Attach>),
    Append(Box<AppendLog>),
    Follow(FollowLog),
    BeginEpoch(BeginEpoch),
    FindExtent(FindExtent),
    ListProducers(ListProducers),
    MoveLogStart(MoveLogStart),
    Reconfigure(Reconfigure),
    Replace(Box<ReplaceSegments>),
    Repair(Box<RepairStep>),
    Swap(SwapLog),
    /// Close or delete the log.
    Release {
        delete: bool,
        reply: ReplyPort<Option<()>>,
    },
    Read(ReadLog),
    /// Continue a read whose data has been prefetched.
    ReadWarmed(Box<ColdRange>, Box<ReadLog>),
    FindOffset(FindOffset),
    FindBoundaries(FindBoundaries),
    FindLocalTier(FindLocalTier),
    FindEpochEnd(FindEpochEnd),
    FindInDoubt(FindInDoubt),
    QueryForUpload(UploadQuery),
    /// Report the backlog of compaction.
    Assess(BacklogPort),
    PlanCleaning(PlanCleaning),
    /// Apply retention.
    Retain,
    /// Roll the active segment if `max.compaction.lag.ms` demands it.
    Roll,
    /// Begin a checkpoint, if one is due.
    Checkpoint,
    /// Write the appends that have been accepted.
    Write,
    /// Start an fsync, and reply when it is done.
    Sync(ReplyPort<Option<()>>),
    /// Start an fsync.
    Flush,
    Flushed(Result<Flushed, StorageError>),
    /// The journal has made the records durable, or with `None` has refused them.
    Journaled(Option<Flushed>),
    WrittenBack(Result<u64, StorageError>),
    Scanned(Box<ScanResult>),
    Replaced(Box<ReplaceDone>),
}

/// How an operation relates to those that arrived before and after it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// It runs after the earlier strict operations, and later operations wait for it.
    Strict,
    /// It runs after the earlier strict operations, but may be overtaken.
    Loose,
    /// It continues work that has begun, for which the others may be waiting.
    Continuation,
}

impl LogOp {
    fn order(&self) -> Order {
        match self {
            Self::Attach(_)
            | Self::Append(_)
            | Self::Follow(_)
            | Self::BeginEpoch(_)
            | Self::FindExtent(_)
            | Self::ListProducers(_)
            | Self::MoveLogStart(_)
            | Self::Reconfigure(_)
            | Self::Swap(_)
            | Self::Release { .. } => Order::Strict,
            Self::Replace(_)
            | Self::Repair(_)
            | Self::Read(_)
            | Self::ReadWarmed(..)
            | Self::FindOffset(_)
            | Self::FindBoundaries(_)
            | Self::FindLocalTier(_)
            | Self::FindEpochEnd(_)
            | Self::FindInDoubt(_)
            | Self::QueryForUpload(_)
            | Self::Assess(_)
            | Self::PlanCleaning(_)
            | Self::Retain
            | Self::Roll
            | Self::Checkpoint
            | Self::Sync(_) => Order::Loose,
            Self::Write
            | Self::Flush
            | Self::Flushed(_)
            | Self::Journaled(_)
            | Self::WrittenBack(_)
            | Self::Scanned(_)
            | Self::Replaced(_) => Order::Continuation,
        }
    }

    /// Whether the operation may touch the files of segments that are being replaced.
    fn meets_replacement(&self, slot: &Slot) -> bool {
        let Some(range) = slot.log.log().replacing() else { return false };
        match self {
            Self::Read(read) => read.start < range.end,
            Self::ReadWarmed(_, read) => read.start < range.end,
            Self::Follow(follow) => slot.may_truncate(follow),
            Self::BeginEpoch(_) => slot.log.unreached_tiered_end().is_some(),
            Self::Replace(_)
            | Self::Repair(_)
            | Self::Swap(_)
            | Self::Release { .. }
            | Self::FindOffset(_)
            | Self::FindBoundaries(_)
            | Self::FindLocalTier(_)
            | Self::FindEpochEnd(_)
            | Self::FindInDoubt(_)
            | Self::QueryForUpload(_)
            | Self::Assess(_)
            | Self::PlanCleaning(_)
            | Self::Checkpoint
            | Self::Retain => true,
            Self::Attach(_)
            | Self::Append(_)
            | Self::FindExtent(_)
            | Self::ListProducers(_)
            | Self::MoveLogStart(_)
            | Self::Reconfigure(_)
            | Self::Roll
            | Self::Write
            | Self::Sync(_)
            | Self::Flush
            | Self::Flushed(_)
            | Self::Journaled(_)
            | Self::WrittenBack(_)
            | Self::Scanned(_)
            | Self::Replaced(_) => false,
        }
    }
}

/// What a queued operation waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Only its turn.
    Turn,
    /// The end of a corruption scan.
    Scan,
}

struct Queued {
    op: LogOp,
    wait: Wait,
}

/// The operations that wait for one log, in order of arrival. Each belongs to a request that holds
/// memory permits, to a job, or to a housekeeping round, which bounds their number.
#[derive(Default)]
pub(super) struct OpQueue(VecDeque<Queued>);

impl OpQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, op: LogOp, wait: Wait) {
        self.0.push_back(Queued { op, wait });
    }

    /// Takes the first operation that can run now.
    pub(super) fn pop_ready(&mut self, slot: &Slot) -> Option<LogOp> {
        let mut is_held_up = false;
        let at = self.0.iter().position(|Queued { op, wait }| {
            let has_turn = !is_held_up || op.order() == Order::Continuation;
            is_held_up |= op.order() == Order::Strict;
            has_turn && *wait == Wait::Turn && !op.meets_replacement(slot)
        })?;
        self.0.remove(at).map(|queued| queued.op)
    }

    pub(super) fn has_assessment(&self) -> bool {
        self.0.iter().any(|queued| matches!(queued.op, LogOp::Assess(_)))
    }

    pub(super) fn has_scan_request(&self) -> bool {
        self.0.iter().any(|queued| match &queued.op {
            LogOp::Repair(step) => matches!(**step, RepairStep::Scan(_)),
            _ => false,
        })
    }

    /// Whether an operation waits for a scan.
    pub(super) fn awaits_scan(&self) -> bool {
        self.0.iter().any(|queued| queued.wait == Wait::Scan)
    }

    /// Lets the operations that waited for a scan try again.
    pub(super) fn scan_done(&mut self) {
        for queued in self.0.iter_mut().filter(|queued| queued.wait == Wait::Scan) {
            queued.wait = Wait::Turn;
        }
    }

    pub(super) fn into_ops(self) -> impl Iterator<Item = LogOp> {
        self.0.into_iter().map(|queued| queued.op)
    }
}

impl StorageActor {
    /// Runs an operation on a log as soon as it can run. One for a log that is gone runs at once,
    /// and fails its request.
    pub(super) fn submit(&mut self, id: LogId, op: LogOp) {
        match self.slots.is_ready(id) {
            true => self.execute(id, op),
            false => self.slots.enqueue(id, op, Wait::Turn),
        }
        self.resume(id);
    }

    /// Runs the queued operations of a log that can run now, and those of logs that are gone.
    pub(super) fn resume(&mut self, id: LogId) {
        while self.slots.queue(id).is_some_and(|queue| !queue.is_empty())
            && let Some(op) = self.slots.pop_ready(id)
        {
            self.execute(id, op);
        }
        self.fail_orphans();
    }

    /// Runs the operations that were queued for logs that are gone, so that each fails its request.
    pub(super) fn fail_orphans(&mut self) {
        while let Some((id, op)) = self.slots.pop_orphan() {
            self.execute(id, op);
        }
    }

    fn execute(&mut self, id: LogId, op: LogOp) {
        match op {
            LogOp::Attach(msg) => self.attach(*msg),
            LogOp::Append(msg) => self.append(*msg),
            LogOp::Follow(msg) => self.follow(msg),
            LogOp::BeginEpoch(msg) => self.begin_epoch(&msg),
            LogOp::FindExtent(msg) => self.find_extent(msg),
            LogOp::ListProducers(msg) => self.list_producers(msg),
            LogOp::MoveLogStart(msg) => self.move_log_start(msg),
            LogOp::Reconfigure(msg) => self.reconfigure(msg),
            LogOp::Replace(msg) => self.replace(id, *msg),
            LogOp::Repair(step) => self.repair(id, *step),
            LogOp::Swap(msg) => self.swap_log(msg),
            LogOp::Release { delete, reply } => self.release_open(id, delete, reply),
            LogOp::Read(msg) => self.read_when_warm(msg),
            LogOp::ReadWarmed(range, msg) => self.read_warmed(&range, *msg),
            LogOp::FindOffset(msg) => self.look_up(id, Lookup::Offset(msg)),
            LogOp::FindBoundaries(msg) => self.look_up(id, Lookup::Boundaries(msg)),
            LogOp::FindLocalTier(msg) => self.find_local_tier(msg),
            LogOp::FindEpochEnd(msg) => self.find_epoch_end(msg),
            LogOp::FindInDoubt(msg) => self.offload(id, OffloadTask::FindInDoubt(msg)),
            LogOp::QueryForUpload(query) => self.query_for_upload(id, query),
            LogOp::Assess(reply) => self.assess(id, reply),
            LogOp::PlanCleaning(msg) => self.plan_cleaning(msg),
            LogOp::Retain => self.retain_log(id),
            LogOp::Roll => self.roll_for_compaction(id),
            LogOp::Checkpoint => self.begin_checkpoint(id),
            LogOp::Write => self.write_some(id),
            LogOp::Sync(reply) => self.sync(id, reply),
            LogOp::Flush => self.flush(id),
            LogOp::Flushed(result) => self.flushed(id, result),
            LogOp::Journaled(done) => self.journaled(id, done),
            LogOp::WrittenBack(result) => self.write_back_done(id, result),
            LogOp::Scanned(found) => self.scan_done(id, *found),
            LogOp::Replaced(done) => self.replaced(id, *done),
        }
        if is_validating()
            && let Place::Here(slot) = self.slots.locate(id)
        {
            slot.log.validate_state();
        }
    }
}
