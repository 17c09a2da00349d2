//! Which entries of the high watermark checkpoint can be taken at their word.
//!
//! The checkpoint is written periodically, so after a crash any entry may lag. A clean shutdown
//! writes current values, but a replica may not have known them: it crashed earlier and has not
//! caught up since, or its leader had yet to tell it. Such partitions are listed in
//! `ottla.unconfirmed`, one per line, before the clean shutdown marker is written.

use std::path::Path;

use ottla_wire::base::{HashSet, TopicPartition};

use super::layout::{read_text, write_atomically};
use super::{Checkpoint, LogDir};
use crate::storage::names::{self, DirKind};
use crate::storage::{Disk, StorageError};

const UNCONFIRMED: &str = "ottla.unconfirmed";
/// The largest list that is read: a million partitions with names of the maximum length.
const MAX_BYTES: usize = 256 << 20;

/// The `partitions` of a cleanly closed directory that are not listed; none if the list is
/// unreadable.
pub(super) fn read_confirmed(
    disk: &dyn Disk,
    dir: &Path,
    partitions: &[TopicPartition],
) -> HashSet<TopicPartition> {
    let mut confirmed: HashSet<_> = partitions.iter().cloned().collect();
    let path = dir.join(UNCONFIRMED);
    if disk.exists(&path).is_ok_and(|exists| !exists) {
        return confirmed;
    }
    let Ok(text) = read_text(disk, &path, MAX_BYTES) else { return HashSet::default() };
    for line in text.lines() {
        let DirKind::Partition(partition) = names::classify_dir(line) else {
            return HashSet::default();
        };
        confirmed.remove(&partition);
    }
    confirmed
}

impl LogDir {
    /// Whether no record above a partition's checkpointed high watermark was committed when its log
    /// was closed. Call it when the log is opened: from then on the checkpoint may lag, so a second
    /// call returns false.
    pub fn take_high_watermark_confirmation(&self, partition: &TopicPartition) -> bool {
        self.confirmed.lock().remove(partition)
            && self.checkpoint(Checkpoint::HighWatermark, partition).is_some()
    }

    /// Records that a closed log has no committed record above its checkpointed high watermark.
    pub fn confirm_high_watermark(&self, partition: &TopicPartition) {
        self.confirmed.lock().insert(partition.clone());
    }

    /// Durably lists the partitions whose checkpointed high watermark is not confirmed.
    pub(super) fn write_unconfirmed(&self) -> Result<(), StorageError> {
        let text: String = {
            let (checkpoints, confirmed) = (self.checkpoints.lock(), self.confirmed.lock());
            let entries = checkpoints.entries.get(Checkpoint::HighWatermark.index());
            let partitions = entries.into_iter().flat_map(|entries| entries.keys());
            let unconfirmed = partitions.filter(|partition| !confirmed.contains(*partition));
            unconfirmed.map(|partition| partition.dir_name() + "\n").collect()
        };
        let path = self.path.join(UNCONFIRMED);
        if text.is_empty() {
            // A list that stays, or reappears after a power loss, only errs towards keeping.
            drop(self.env.disk.remove_file(&path));
            return Ok(());
        }
        write_atomically(&*self.env.disk, &path, text.as_bytes())
    }
}
