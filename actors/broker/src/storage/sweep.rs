//! Housekeeping, once a second: time-based fsyncs, retention, checkpoints and deletions. Each tick
//! processes a limited number of logs, so that thousands of them never stall the arbiter.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{Context, Handler, Message};
use ottla_log::storage::{Checkpoint, LogDir, StorageError};
use ottla_runtime::now;
use ottla_wire::base::{Offset, Tick};

use super::checkpoint::Checkpoints;
use super::events::{LogLost, LogOwner, LogStartMoved};
use super::messages::{Job, LogId};
use super::offload::OffloadTask;
use super::ops::{LogOp, Wait};
use super::slot::Place;
use super::{Slot, StorageActor};

/// The interval between housekeeping ticks.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// The maximum number of logs that retention checks per tick.
const SLICE: usize = 256;

/// The housekeeping schedule and its work lists.
pub(super) struct Sweep {
    retention_at: u64,
    checkpoint_at: u64,
    /// The ticks until the size of the logs is measured again.
    measure_in: usize,
    /// The logs that retention still has to check in this round.
    pending: VecDeque<LogId>,
    /// The followers' logs whose leaders have deleted segments. They do not wait for a round.
    pub(super) trimmed: BTreeSet<LogId>,
    /// The logs with segments that retention could not delete yet, for example before an fsync, an
    /// upload or an answer about their queues. They are tried again once `trimmed` is done.
    held: BTreeSet<LogId>,
    /// The logs whose retention has waited for the cleaner or for a repair in this round.
    delayed: BTreeSet<LogId>,
    /// The logs whose checkpoint entries may be stale.
    touched: Vec<LogId>,
    /// The logs with records or index entries that a timed flush will fsync.
    unsynced: Vec<LogId>,
    pub(super) checkpoints: Checkpoints,
    /// The logs with files that await deletion.
    deleting: Vec<LogId>,
    /// The logs whose fsync could not be started and is retried.
    pub(super) flush_retries: Vec<LogId>,
    /// The partitions whose logs failed to open, or to restart after the tiered records.
    pub(super) reopen: Vec<Arc<dyn LogOwner>>,
    /// Whether a `Job::Sweep`, which deletes files and writes checkpoints, is running on a worker
    /// thread.
    pub(super) running: bool,
}

impl Sweep {
    pub(super) fn new() -> Self {
        Self {
            retention_at: 0,
            checkpoint_at: 0,
            measure_in: 0,
            pending: VecDeque::new(),
            trimmed: BTreeSet::new(),
            held: BTreeSet::new(),
            delayed: BTreeSet::new(),
            touched: Vec::new(),
            unsynced: Vec::new(),
            checkpoints: Checkpoints::default(),
            deleting: Vec::new(),
            flush_retries: Vec::new(),
            reopen: Vec::new(),
            running: false,
        }
    }

    /// Schedules the first retention check.
    pub(super) fn begin(&mut self, now: Tick, delay_ms: u64) {
        self.retention_at = now.monotonic_ms.saturating_add(delay_ms);
    }

    /// Lists a log if it has files to delete.
    pub(super) fn note_deletions(&mut self, id: LogId, slot: &mut Slot) {
        if slot.log.has_deletions() && !std::mem::replace(&mut slot.deleting, true) {
            self.deleting.push(id);
        }
    }

    /// Lists a log as changed, for the next checkpoint and `flush.ms` check. Those visit only
    /// changed logs, because a broker may have thousands and most are idle.
    pub(super) fn touched(&mut self, id: LogId, slot: &mut Slot) {
        if !std::mem::replace(&mut slot.touched, true) {
            self.touched.push(id);
        }
        if !slot.unsynced && slot.log.log().awaits_timed_flush() {
            slot.unsynced = true;
            self.unsynced.push(id);
        }
        self.checkpoints.note_change(id, slot);
    }
}

/// Sent by the expiry actor to the storage actor: logs have got answers about their queues.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct QueuesAnswered;

impl Handler<QueuesAnswered> for StorageActor {
    type Result = ();

    fn handle(&mut self, _: QueuesAnswered, _: &mut Context<Self>) {
        if !self.closed {
            self.sweep.trimmed.append(&mut self.sweep.held);
            self.retain_trimmed();
        }
    }
}

impl StorageActor {
    pub(super) fn tick(&mut self, _: &mut Context<Self>) {
        if self.closed {
            return;
        }
        let now = now();
        self.read_ahead.expire(now.monotonic_ms);
        self.handles.adapt(&mut self.slots);
        for id in std::mem::take(&mut self.sweep.flush_retries) {
            self.submit(id, LogOp::Flush);
        }
        for partition in std::mem::take(&mut self.sweep.reopen) {
            partition.notify(LogLost::Reattach);
        }
        self.flush_overdue(now);
        self.schedule_checkpoints(now);
        self.retain(now);
        self.sweep_files(now);
        self.measure_logs();
        self.check_health();
    }

    /// Publishes the total size of the logs. The more there are, the less often it is measured.
    fn measure_logs(&mut self) {
        if self.sweep.measure_in > 0 {
            self.sweep.measure_in -= 1;
            return;
        }
        let sizes = self.slots.sizes();
        self.dir.room.set_log_bytes(self.core, sizes.iter().map(|it| it.bytes).sum());
        self.sweep.measure_in = sizes.len() / SLICE;
    }

    fn flush_overdue(&mut self, now: Tick) {
        let slots = &mut self.slots;
        let mut due = Vec::new();
        self.sweep.unsynced.retain(|id| {
            let slot = match slots.locate(*id) {
                Place::Here(slot) => slot,
                Place::Offloaded => return true,
                Place::Gone => return false,
            };
            slot.unsynced = slot.log.log().awaits_timed_flush();
            if slot.log.log().flush_due(now) && due.len() < SLICE {
                due.push(*id);
            }
            slot.unsynced
        });
        for id in due {
            self.submit(id, LogOp::Flush);
        }
    }

    fn retain_trimmed(&mut self) {
        for _ in 0..SLICE {
            let Some(id) = self.sweep.trimmed.pop_first() else { break };
            self.submit(id, LogOp::Retain);
        }
    }

    fn retain(&mut self, now: Tick) {
        self.retain_trimmed();
        if self.sweep.trimmed.is_empty() {
            self.sweep.trimmed.append(&mut self.sweep.held);
        }
        if self.sweep.pending.is_empty() {
            // When the disk is full, run retention without waiting for the next interval.
            if now.monotonic_ms < self.sweep.retention_at && !self.is_disk_full() {
                return;
            }
            let interval = self.options.retention_check_ms.max(1);
            self.sweep.retention_at = now.monotonic_ms.saturating_add(interval);
            self.sweep.pending = self.slots.ids().into();
            self.sweep.delayed.clear();
        }
        for _ in 0..SLICE {
            let Some(id) = self.sweep.pending.pop_front() else { return };
            self.submit(id, LogOp::Retain);
        }
    }

    /// Gives retention its turn, if it has waited, before a plan holds the log's segments again.
    pub(super) fn catch_up_retention(&mut self, id: LogId) {
        if self.sweep.delayed.remove(&id) {
            self.submit(id, LogOp::Retain);
        }
    }

    /// Applies retention to a log. A worker thread does it if segments may have to be verified or
    /// renamed, or if the disk is slow. The first step waits for no turn, because it must precede
    /// the operations that follow it in the log's queue.
    pub(super) fn retain_log(&mut self, id: LogId) {
        let now = now();
        let is_disk_slow = self.should_offload(now);
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.apply_queue_hold();
        let has_work = slot.retention_limit().is_some_and(|it| slot.log.log().may_retire(now, it));
        if is_disk_slow || has_work && self.close_later.is_none() {
            return self.offload_step(id, OffloadTask::Retain);
        }
        let work = self.dir.slow_disk_detector().begin(now);
        let retained = slot.retain(now);
        self.dir.slow_disk_detector().end(work);
        self.retained(id, retained.map(drop));
    }

    /// Does the follow-up work after retention.
    pub(super) fn retained(&mut self, id: LogId, retained: Result<(), StorageError>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        self.sweep.note_deletions(id, slot);
        self.sweep.touched(id, slot);
        if slot.log.log().is_retention_delayed() {
            self.sweep.delayed.insert(id);
        }
        let queues = &slot.high_watermark.queues;
        if queues.is_asking() {
            self.dir.asks_about_queues.store(true, Ordering::Release);
        }
        // A follower deletes nothing by age, and needs the answer only for the cleaner.
        let awaits_answer = queues.is_check_pending() && slot.high_watermark.followed().is_none();
        if retained.is_ok() && (awaits_answer || slot.has_obsolete_segment()) {
            self.sweep.held.insert(id);
        }
        let awaits_snapshot = slot.log.awaits_snapshot();
        self.handles.used(id, &mut self.slots);
        if awaits_snapshot {
            self.flush(id);
        }
        let Err(error) = retained else { return };
        if self.start_scan(id, &error) {
            self.slots.enqueue(id, LogOp::Retain, Wait::Scan);
        } else if !error.may_pass() {
            let slot = self.slots.get_mut(id);
            let partition = slot.map(|slot| slot.log.log().partition().to_string());
            tracing::error!(partition, %error, "retention failed");
        }
    }

    fn is_disk_full(&self) -> bool {
        self.dir.log_dir().health().is_rejecting()
    }

    fn sweep_files(&mut self, now: Tick) {
        if self.sweep.running {
            return;
        }
        let is_disk_full = self.is_disk_full();
        // While a producer or a copy waits for space, skip the deletion delay. Readers already have
        // their files open, so only the chance to undo a mistaken deletion is lost.
        let needs_space = is_disk_full || self.dir.paused_copy().is_some();
        let due = if needs_space { Tick { monotonic_ms: u64::MAX, ..now } } else { now };
        let log_dir = Arc::clone(self.dir.log_dir());
        let slots = &mut self.slots;
        let mut deletions = Vec::new();
        self.sweep.deleting.retain(|id| {
            let slot = match slots.locate(*id) {
                Place::Here(slot) => slot,
                Place::Offloaded => return true,
                Place::Gone => return false,
            };
            deletions.extend(slot.log.take_deletions(due));
            slot.deleting = slot.log.has_deletions();
            slot.deleting
        });
        let checkpoint = now.monotonic_ms >= self.sweep.checkpoint_at;
        if checkpoint {
            self.sweep.checkpoint_at = now.monotonic_ms.saturating_add(self.options.checkpoint_ms);
            self.note_touched();
            self.write_back_idle_logs();
        }
        // Every core has a storage actor for this directory. Only the one on core 0 writes the
        // directory's checkpoints and runs its pending deletions.
        let writes = self.core == 0;
        if writes {
            deletions.extend(log_dir.take_deletions(due));
        }
        if !deletions.is_empty() || (checkpoint || is_disk_full) && writes {
            self.sweep.running = true;
            self.push_job(Job::Sweep(deletions, checkpoint && writes));
        }
    }

    /// Updates the directory's checkpoint entries for each changed log.
    fn note_touched(&mut self) {
        let log_dir = self.dir.log_dir();
        for id in std::mem::take(&mut self.sweep.touched) {
            let slot = match self.slots.locate(id) {
                Place::Here(slot) => slot,
                Place::Offloaded => {
                    self.sweep.touched.push(id);
                    continue;
                }
                Place::Gone => continue,
            };
            let high = slot.high_watermark.get();
            slot.log.forget_replicated(high);
            slot.update_checkpoint_entries(log_dir);
            // If the high watermark is unknown or below the log end offset, it will still advance,
            // so keep the log listed for the next checkpoint.
            slot.touched = high.is_none_or(|high| high < slot.log.log().log_end_offset());
            if slot.touched {
                self.sweep.touched.push(id);
            }
        }
    }
}

impl Slot {
    /// Gives the log's current offsets to the next write of the directory's checkpoint files.
    pub(super) fn update_checkpoint_entries(&self, dir: &LogDir) {
        let (log, high) = (self.log.log(), self.high_watermark.get());
        dir.update_log_checkpoints(log);
        if high.is_some() {
            dir.update_checkpoint(Checkpoint::HighWatermark, log.partition(), high);
        }
    }

    /// Whether deleted records fill a segment, which still takes its space.
    pub(super) fn has_obsolete_segment(&self) -> bool {
        self.log.log().has_segment_below_start() && self.log.log().size_in_bytes() > 0
    }

    /// The offset up to which retention may delete; `None` while the high watermark is unknown.
    fn retention_limit(&self) -> Option<Offset> {
        let (log, high) = (self.log.log(), self.high_watermark.get()?);
        // On a full disk, waiting for the backup would stop producers for expired records.
        let unsaved = self.high_watermark.holds.first_unsaved();
        let high = if log.health().is_rejecting() { high } else { high.min(unsaved) };
        // A follower deletes only what its leader has deleted, or its clock and settings would
        // decide for all replicas once it leads. What leaves a tiered log stays in the bucket.
        let follows = self.high_watermark.followed().is_some() && log.config().tiered.is_none();
        Some(if follows { high.min(log.log_start_offset()) } else { high })
    }

    /// Limits deletion by age to what the log's queues have finished, and returns that limit.
    /// `None` if the log does not wait for queues.
    fn apply_queue_hold(&mut self) -> Option<Offset> {
        let waits = self.log.log().config().max_expired_bytes.is_some();
        let finished_end = waits.then(|| self.high_watermark.queues.retention_limit());
        self.log.keep_unfinished_from(finished_end);
        finished_end
    }

    /// Deletes some of the segments that exceed time or size retention, and notifies the partition
    /// of the new log start offset. Returns whether the step was too short for all of them.
    pub(super) fn retain(&mut self, now: Tick) -> Result<bool, StorageError> {
        self.log.evict_idle_indexes();
        self.log.expire_producers(now);
        let Some(limit) = self.retention_limit() else { return Ok(false) };
        let unsaved = self.high_watermark.holds.first_unsaved();
        let is_disk_full = self.log.log().health().is_rejecting();
        let before = self.log.log().log_start_offset();
        let step_end = self.log.log().retention_step_end(Offset::ZERO).filter(|end| *end < limit);
        let finished_end = self.apply_queue_hold();
        let retained = self.log.apply_retention(now, step_end.unwrap_or(limit));
        let after = self.log.log().log_start_offset();
        let bytes = self.log.log().size_in_bytes();
        self.high_watermark.retained_bytes.store(bytes, Ordering::Relaxed);
        if is_disk_full && after > before.max(unsaved) {
            let partition = self.log.log().partition();
            tracing::warn!(%partition, "disk full: retention has not waited for the backup");
        }
        if after != before {
            self.partition.notify(LogStartMoved(after));
        }
        let first = self.log.log().segment_base(Offset::ZERO);
        let has_more = step_end.is_some_and(|end| first >= end);
        if !has_more {
            let high = self.high_watermark.get().unwrap_or(limit);
            let has_expired = finished_end.is_some() && self.log.log().may_have_expired(now, high);
            let queues = &self.high_watermark.queues;
            queues.on_retention_checked(finished_end.unwrap_or_default(), has_expired);
        }
        retained.map(|_| has_more)
    }
}
