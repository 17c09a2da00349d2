//! Tracks the removals of logs that are not durable yet.
//!
//! A log is removed by a rename that is not synced. If a log of the same name were then created in
//! another log directory, a power loss could leave both, and startup cannot always tell which one
//! is current. So the removal is synced first.

use ottla_wire::base::TopicPartition;

use super::LogDir;
use crate::storage::StorageError;

/// With this many recorded removals, any log is assumed to be among them.
const MAX_REMOVALS: usize = 4_096;

impl LogDir {
    pub(super) fn record_removal(&self, partition: &TopicPartition) {
        let mut removals = self.unsynced_removals.lock();
        if removals.len() < MAX_REMOVALS {
            removals.insert(partition.clone());
        }
    }

    /// Whether a power loss may bring back a log of `partition` that this process has removed.
    #[must_use]
    pub fn has_unsynced_removal(&self, partition: &TopicPartition) -> bool {
        let removals = self.unsynced_removals.lock();
        removals.len() >= MAX_REMOVALS || removals.contains(partition)
    }

    /// Makes all removals so far durable. Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the sync fails, which takes the directory offline.
    pub fn sync_removals(&self) -> Result<(), StorageError> {
        self.unsynced_removals.lock().clear();
        let synced = self.env.disk.sync_dir(&self.path);
        synced.map_err(|e| self.env.health.fail(StorageError::io("sync", &self.path, e)))
    }
}
