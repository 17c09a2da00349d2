//! Schedules the checkpoints inside active segments, which keep the recovery after a crash short.
//!
//! A worker thread writes the producer snapshot, and an ordinary fsync follows. The housekeeping
//! then writes the new recovery point to the directory's checkpoint file.

use std::collections::VecDeque;

use ottla_log::storage::{LogDir, StorageError};
use ottla_runtime::now;
use ottla_wire::base::Tick;

use super::StorageActor;
use super::messages::LogId;
use super::offload::OffloadTask;
use super::ops::LogOp;
use super::slot::{Place, Slot};

/// The checkpoints in flight per directory and core. They share their queue with the fsyncs for
/// which producers wait, so most of it must stay free.
const MAX_RUNNING: usize = 2;

/// How far a log's next checkpoint is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckpointStage {
    /// The log is in none of the lists.
    Unlisted,
    /// The checkpoint is not due yet, awaits its turn, or writes its snapshot.
    Listed,
    /// Its fsync is in flight.
    Syncing,
}

/// The logs that need a checkpoint. Each is in one of the lists.
#[derive(Default)]
pub(super) struct Checkpoints {
    waiting: Vec<LogId>,
    due: VecDeque<LogId>,
    running: Vec<LogId>,
    /// Whether `start_checkpoints` is running, which a checkpoint that ends at once would reenter.
    is_starting: bool,
}

impl Checkpoints {
    /// Lists a log that has changed, if it needs a checkpoint.
    pub(super) fn note_change(&mut self, id: LogId, slot: &mut Slot) {
        if slot.checkpoint == CheckpointStage::Unlisted && slot.log.awaits_checkpoint() {
            slot.checkpoint = CheckpointStage::Listed;
            self.waiting.push(id);
        }
    }
}

impl Slot {
    /// Writes the snapshot of a checkpoint. Keeps those that a truncation to the high watermark
    /// would need, or a crash before the directory has stored the new recovery point.
    pub(super) fn begin_checkpoint(&mut self, dir: &LogDir) -> Result<(), StorageError> {
        let recovery_point = dir.stored_recovery_point(self.log.log().partition());
        self.log.begin_checkpoint(&[recovery_point, self.high_watermark.get().unwrap_or_default()])
    }
}

impl StorageActor {
    /// Finds the checkpoints that have become due, and starts the first ones.
    pub(super) fn schedule_checkpoints(&mut self, now: Tick) {
        let (slots, interval_ms) = (&mut self.slots, self.options.recovery_checkpoint_ms);
        let Checkpoints { waiting, due, running, .. } = &mut self.sweep.checkpoints;
        running.retain(|id| !matches!(slots.locate(*id), Place::Gone));
        waiting.retain(|id| match slots.locate(*id) {
            Place::Here(slot) if !slot.log.awaits_checkpoint() => {
                slot.checkpoint = CheckpointStage::Unlisted;
                false
            }
            Place::Here(slot) if !slot.log.is_checkpoint_due(now, interval_ms) => true,
            // On a slow disk a busy log is hardly ever here, so it is asked when it returns.
            Place::Here(_) | Place::Offloaded => {
                due.push_back(*id);
                false
            }
            Place::Gone => false,
        });
        self.start_checkpoints();
    }

    fn start_checkpoints(&mut self) {
        if std::mem::replace(&mut self.sweep.checkpoints.is_starting, true) {
            return;
        }
        while self.sweep.checkpoints.running.len() < MAX_RUNNING
            && let Some(id) = self.sweep.checkpoints.due.pop_front()
        {
            self.sweep.checkpoints.running.push(id);
            self.submit(id, LogOp::Checkpoint);
        }
        self.sweep.checkpoints.is_starting = false;
    }

    /// Hands a log to a worker thread for its snapshot, unless that is no longer due.
    pub(super) fn begin_checkpoint(&mut self, id: LogId) {
        let interval_ms = self.options.recovery_checkpoint_ms;
        let is_due = |slot: &mut Slot| slot.log.is_checkpoint_due(now(), interval_ms);
        if self.close_later.is_none() && self.slots.get_mut(id).is_some_and(is_due) {
            self.offload(id, OffloadTask::Checkpoint);
        } else {
            self.end_checkpoint(id);
        }
    }

    /// Starts the fsync of a checkpoint whose snapshot a worker thread has written.
    pub(super) fn checkpoint_begun(&mut self, id: LogId, result: Result<(), StorageError>) {
        match result {
            Ok(()) => self.flush(id),
            Err(error) => {
                // The directory has reported the failure. If it passes, the next tick tries again.
                tracing::debug!(%error, "cannot write a checkpoint");
                self.check_health();
            }
        }
        match self.slots.get_mut(id) {
            Some(slot) if slot.flushing => slot.checkpoint = CheckpointStage::Syncing,
            _ => self.end_checkpoint(id),
        }
    }

    /// Gives the next checkpoint its turn, if the fsync that has just ended was that of one.
    pub(super) fn checkpoint_synced(&mut self, id: LogId) {
        if let Place::Here(slot) = self.slots.locate(id)
            && slot.checkpoint == CheckpointStage::Syncing
        {
            // The housekeeping would take up to an interval more, and misses an offloaded log.
            slot.update_checkpoint_entries(self.dir.log_dir());
            self.end_checkpoint(id);
        }
    }

    fn end_checkpoint(&mut self, id: LogId) {
        self.sweep.checkpoints.running.retain(|running| *running != id);
        if let Some(slot) = self.slots.get_mut(id) {
            slot.checkpoint = CheckpointStage::Unlisted;
            self.sweep.touched(id, slot);
        }
        self.start_checkpoints();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_log::storage::Checkpoint;
    use ottla_wire::base::Offset;

    use crate::partition::testing::{Rig, batch, spec, until};
    use crate::storage::StorageOptions;
    use crate::storage::slow_disk::SlowDisk;

    #[test]
    fn checkpoints_move_every_recovery_point_and_delay_no_append() {
        let dir = tempfile::tempdir().unwrap();
        actix_rt::System::new().block_on(async {
            let disk = SlowDisk::default();
            let defaults = StorageOptions::default();
            let options =
                StorageOptions { checkpoint_ms: 1, recovery_checkpoint_ms: 1, ..defaults };
            let rig = Rig::with(Arc::new(disk.clone()), dir.path(), options);
            let specs: Vec<_> = (0..20).map(|index| spec("heavy", index)).collect();
            for spec in &specs {
                rig.open(spec.clone()).await;
            }
            disk.syncs.set(true);
            for _ in 0..2 {
                for spec in &specs {
                    rig.append(&spec.partition, 1, batch(1)).await.unwrap();
                }
                until(async || *disk.syncs.waiting.lock() > 0).await;
            }
            disk.syncs.set(false);
            let log_dir = Arc::clone(rig.storage.dirs()[0].log_dir());
            for spec in &specs {
                let point = || log_dir.checkpoint(Checkpoint::RecoveryPoint, &spec.partition);
                until(async || point() == Some(Offset(2))).await;
            }
            assert!(rig.close().await);
        });
    }

    #[actix::test]
    async fn the_snapshot_at_the_stored_recovery_point_outlasts_later_checkpoints() {
        let dir = tempfile::tempdir().unwrap();
        let defaults = StorageOptions::default();
        let options =
            StorageOptions { checkpoint_ms: u64::MAX, recovery_checkpoint_ms: 1, ..defaults };
        let rig = Rig::with(Arc::new(SlowDisk::default()), dir.path(), options);
        let spec = spec("heavy", 0);
        rig.open(spec.clone()).await;
        let log_dir = Arc::clone(rig.storage.dirs()[0].log_dir());
        for end in 1..=4 {
            rig.append(&spec.partition, 1, batch(1)).await.unwrap();
            let point = || log_dir.checkpoint(Checkpoint::RecoveryPoint, &spec.partition);
            until(async || point() == Some(Offset(end))).await;
            if end == 1 {
                log_dir.write_checkpoints().unwrap();
            }
        }
        let has_snapshot =
            |at: &i64| dir.path().join(format!("heavy-0/{at:020}.snapshot")).exists();
        assert_eq!((1..=4).filter(has_snapshot).collect::<Vec<_>>(), [1, 3, 4]);
        assert!(rig.close().await);
    }
}
