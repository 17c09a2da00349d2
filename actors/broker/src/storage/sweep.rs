//! Once a second: time-driven syncs, retention, checkpoints, deletions; a slice of the logs at a
//! time, so that thousands of them never hold the arbiter up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::Context;
use ottla_log::storage::{Checkpoint, StorageError};
use ottla_runtime::now;
use ottla_wire::base::Tick;

use super::events::{LogLost, LogOwner, LogStartMoved};
use super::lending::Errand;
use super::messages::{Job, LogId};
use super::{Slot, StorageActor};

/// How often a storage actor looks at its clock.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// How many logs retention looks at in one go.
const SLICE: usize = 256;

/// What is due when.
pub(super) struct Sweep {
    retention_at: u64,
    checkpoint_at: u64,
    /// Logs retention still has to look at in this round.
    pending: VecDeque<LogId>,
    /// Logs that the checkpoints may say something old of.
    touched: Vec<LogId>,
    /// Logs with records that `flush.ms` is to sync.
    unsynced: Vec<LogId>,
    /// Logs with removed files.
    deleting: Vec<LogId>,
    /// Logs whose sync could not begin.
    pub(super) later: Vec<LogId>,
    /// Partitions whose logs could not be opened for a reason that may pass.
    pub(super) reopen: Vec<Arc<dyn LogOwner>>,
    /// A sweep is running on the other thread.
    pub(super) running: bool,
}

impl Sweep {
    pub(super) fn new() -> Self {
        Self {
            retention_at: 0,
            checkpoint_at: 0,
            pending: VecDeque::new(),
            touched: Vec::new(),
            unsynced: Vec::new(),
            deleting: Vec::new(),
            later: Vec::new(),
            reopen: Vec::new(),
            running: false,
        }
    }

    /// Retention begins half a minute after the start, as in Kafka
    /// (`LogManager.InitialTaskDelayMs`), or earlier if it is to come more often.
    pub(super) fn begin(&mut self, now: Tick, interval_ms: u64) {
        self.retention_at = now.monotonic_ms.saturating_add(interval_ms.clamp(1, 30_000));
    }

    /// A log has changed: only those are looked at, as most of thousands are idle.
    pub(super) fn touched(&mut self, id: LogId, slot: &mut Slot) {
        if !std::mem::replace(&mut slot.touched, true) {
            self.touched.push(id);
        }
        if !slot.unsynced && slot.log.log().awaits_timed_flush() {
            slot.unsynced = true;
            self.unsynced.push(id);
        }
    }
}

impl StorageActor {
    pub(super) fn tick(&mut self, _: &mut Context<Self>) {
        if self.closed {
            return;
        }
        let now = now();
        self.handles.adapt(&mut self.slots);
        for id in std::mem::take(&mut self.sweep.later) {
            self.soon(id, move |this| this.flush(id));
        }
        for partition in std::mem::take(&mut self.sweep.reopen) {
            partition.notify(LogLost::Rebuilt);
        }
        self.flush_overdue(now);
        self.retain(now);
        self.sweep_files(now);
        self.check_health();
    }

    fn flush_overdue(&mut self, now: Tick) {
        let slots = &mut self.slots;
        let mut due = Vec::new();
        self.sweep.unsynced.retain(|id| {
            let Some(slot) = slots.get_mut(*id) else { return slots.lent(*id).is_some() };
            slot.unsynced = slot.log.log().awaits_timed_flush();
            if slot.log.log().flush_due(now) && due.len() < SLICE {
                due.push(*id);
            }
            slot.unsynced
        });
        for id in due {
            self.flush(id);
        }
    }

    fn retain(&mut self, now: Tick) {
        if self.sweep.pending.is_empty() {
            // where there is no room, nobody waits for some until the next round is due
            if now.monotonic_ms < self.sweep.retention_at && !self.lacks_room() {
                return;
            }
            let interval = self.options.retention_check_ms.max(1);
            self.sweep.retention_at = now.monotonic_ms.saturating_add(interval);
            self.sweep.pending = self.slots.ids().into();
        }
        for _ in 0..SLICE {
            let Some(id) = self.sweep.pending.pop_front() else { return };
            self.soon(id, move |this| this.retain_log(id));
        }
    }

    /// Applies retention to a log, or has a helper do it if the disk lets who renames wait.
    fn retain_log(&mut self, id: LogId) {
        let now = now();
        if self.lends(now) {
            return self.lend(id, Errand::Retain);
        }
        let Some(slot) = self.slots.get_mut(id) else { return };
        let work = self.dir.pace().begin(now);
        let retained = slot.retain(now);
        self.dir.pace().end(work);
        self.retained(id, retained);
    }

    /// Sees to what retention leaves to be done.
    pub(super) fn retained(&mut self, id: LogId, retained: Result<(), StorageError>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if slot.log.has_deletions() {
            self.sweep.deleting.push(id);
        }
        self.sweep.touched(id, slot);
        let awaits_snapshot = slot.log.awaits_snapshot();
        self.handles.used(id, &mut self.slots);
        if awaits_snapshot {
            self.flush(id);
        }
        if let Err(error) = retained
            && !error.may_pass()
            && !self.look_into(id, &error)
        {
            let slot = self.slots.get_mut(id);
            let partition = slot.map(|slot| slot.log.log().partition().to_string());
            tracing::error!(partition, %error, "retention failed");
        }
    }

    fn lacks_room(&self) -> bool {
        self.dir.log_dir().health().is_refusing()
    }

    fn sweep_files(&mut self, now: Tick) {
        if self.sweep.running {
            return;
        }
        let lacks_room = self.lacks_room();
        // who reads a removed file has it open: only what was removed by mistake is gone sooner
        let due = if lacks_room { Tick { monotonic_ms: u64::MAX, ..now } } else { now };
        let log_dir = Arc::clone(self.dir.log_dir());
        let slots = &mut self.slots;
        let mut deletions = Vec::new();
        self.sweep.deleting.retain(|id| {
            let Some(slot) = slots.get_mut(*id) else { return slots.lent(*id).is_some() };
            deletions.extend(slot.log.take_deletions(due));
            slot.log.has_deletions()
        });
        let checkpoint = now.monotonic_ms >= self.sweep.checkpoint_at;
        if checkpoint {
            self.sweep.checkpoint_at = now.monotonic_ms.saturating_add(self.options.checkpoint_ms);
            self.note_touched();
            self.hand_over_rests();
        }
        // the files of the directory itself are the first core's
        let writes = self.core == 0;
        if writes {
            deletions.extend(log_dir.take_deletions(due));
        }
        if !deletions.is_empty() || (checkpoint || lacks_room) && writes {
            self.sweep.running = true;
            self.push_job(Job::Sweep(deletions, checkpoint && writes));
        }
    }

    /// Tells the directory what its checkpoints are to say of each log that has changed.
    fn note_touched(&mut self) {
        let log_dir = self.dir.log_dir();
        for id in std::mem::take(&mut self.sweep.touched) {
            let Some(slot) = self.slots.get_mut(id) else {
                if self.slots.lent(id).is_some() {
                    self.sweep.touched.push(id);
                }
                continue;
            };
            let log = slot.log.log();
            log_dir.note_log(log);
            let high = slot.high_watermark.get();
            if high.is_some() {
                log_dir.note(Checkpoint::HighWatermark, log.partition(), high);
            }
            // what is not committed yet will be: look again
            slot.touched = high.is_none_or(|high| high < log.log_end_offset());
            if slot.touched {
                self.sweep.touched.push(id);
            }
        }
    }
}

impl Slot {
    /// Removes segments that are too old or too much, and tells where the log starts now.
    pub(super) fn retain(&mut self, now: Tick) -> Result<(), StorageError> {
        self.log.rest_indexes();
        self.log.expire_producers(now);
        let Some(high) = self.high_watermark.get() else { return Ok(()) };
        let before = self.log.log().log_start_offset();
        let retained = self.log.apply_retention(now, high);
        let after = self.log.log().log_start_offset();
        if after != before {
            self.partition.notify(LogStartMoved(after));
        }
        retained.map(|_| ())
    }
}
