//! The checkpoints that compaction keeps for each log, and the one that it depends on.

use ottla_wire::base::{Offset, TopicPartition};

use super::{Checkpoint, LogDir};
use crate::storage::{Log, SegmentSnapshot, StorageError};

/// How far a log has been compacted. Losing it only makes the cleaner repeat its work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerState {
    /// The first offset that no pass has covered; `None` if that is the log start offset.
    pub first_dirty: Option<Offset>,
    /// When the next tombstones or markers may be removed, in milliseconds since the Unix epoch.
    pub delete_horizon_ms: Option<i64>,
}

impl LogDir {
    /// The cleaner's state for a log of this directory. A truncation lowers the first dirty offset;
    /// deleting the log or moving it to another directory resets the state.
    #[must_use]
    pub fn cleaner_state(&self, log: &Log) -> CleanerState {
        let first_dirty = self.checkpoint(Checkpoint::Cleaner, log.partition());
        let first_dirty = first_dirty.filter(|offset| *offset <= log.log_end_offset());
        let horizon = self.checkpoint(Checkpoint::DeleteHorizon, log.partition());
        CleanerState {
            first_dirty: first_dirty.map(|offset| offset.max(log.log_start_offset())),
            delete_horizon_ms: horizon.map(|ms| ms.0),
        }
    }

    /// Records the state after a pass over `snapshot`; the next checkpoint persists it. Returns
    /// false, and changes nothing, if the snapshot is stale.
    pub fn set_cleaner_state(&self, snapshot: &SegmentSnapshot, state: CleanerState) -> bool {
        // Truncation and deletion make the snapshot stale before they take this lock.
        let mut checkpoints = self.checkpoints.lock();
        if !snapshot.is_current() {
            return false;
        }
        let horizon = state.delete_horizon_ms.map(|ms| Offset(ms.max(0)));
        checkpoints.set(Checkpoint::Cleaner, snapshot.partition(), state.first_dirty);
        checkpoints.set(Checkpoint::DeleteHorizon, snapshot.partition(), horizon);
        true
    }

    /// Durably records that a log is synced at least up to `offset`. Blocks on fsync.
    pub fn checkpoint_recovery_point(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        if self.checkpoint(Checkpoint::RecoveryPoint, partition) < Some(offset) {
            self.update_checkpoint(Checkpoint::RecoveryPoint, partition, Some(offset));
        }
        self.write_checkpoints()
    }
}
