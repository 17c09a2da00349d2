//! Tracks which entries of the high watermark checkpoint are confirmed, meaning that the log has no
//! committed record above them.
//!
//! The checkpoint is written periodically, so after a crash any entry may lag. A clean shutdown
//! writes each replica's current high watermark, but that may lag too: the replica crashed earlier
//! and has not caught up since, or its leader had yet to send the latest value. Such partitions are
//! listed in `ottla.unconfirmed`, one per line, before the clean shutdown marker is written.

use std::path::Path;

use ottla_wire::base::{HashSet, TopicPartition};

use super::layout::{read_text, write_atomically};
use super::{Checkpoint, LogDir};
use crate::storage::names::{self, DirKind};
use crate::storage::{Disk, StorageError};

const UNCONFIRMED: &str = "ottla.unconfirmed";
/// The size limit for reading `ottla.unconfirmed`: enough for a million partitions with names of
/// the maximum length.
const MAX_BYTES: usize = 256 << 20;

/// Returns those `partitions` of a cleanly closed directory whose checkpointed high watermark does
/// not lag, that is, those not listed in `ottla.unconfirmed`. Returns none if that file is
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
    /// Whether the partition's checkpointed high watermark is known to have covered all committed
    /// records when its log was closed. Call it when the log is opened. Once the log is open the
    /// checkpoint may lag again, so a second call returns false.
    pub fn take_high_watermark_confirmation(&self, partition: &TopicPartition) -> bool {
        self.confirmed.lock().remove(partition)
            && self.checkpoint(Checkpoint::HighWatermark, partition).is_some()
    }

    /// Records that a closed log has no committed record above its checkpointed high watermark.
    pub fn confirm_high_watermark(&self, partition: &TopicPartition) {
        self.confirmed.lock().insert(partition.clone());
    }

    /// Durably writes `ottla.unconfirmed`, the list of partitions that may have committed records
    /// above their checkpointed high watermark.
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
            // The removal may fail or be undone by a power loss. That is safe: an outdated list
            // only makes the next start distrust high watermarks that were accurate.
            drop(self.env.disk.remove_file(&path));
            return Ok(());
        }
        write_atomically(&*self.env.disk, &path, text.as_bytes())
    }
}
