//! Detects whether a log directory may have lost unsynced writes: because the machine has rebooted
//! since it was last used, or because its disk failed.

use std::io::IoSlice;
use std::path::Path;

use parking_lot::Mutex;

use super::layout;
use crate::storage::{Disk, OpenMode, StorageError};

/// The file that stores the kernel's boot id.
const BOOT: &str = ".boot";
/// The size limit, in bytes, for reading the boot id file.
const MAX_FILE: usize = 1 << 10;
/// The text that overwrites the start of the stored boot id when the disk fails.
const FAILED: &str = "failed:";

/// The current boot, compared with the one in which the directory was last used.
#[derive(Debug)]
pub(super) struct Boot {
    /// Whether unsynced writes may be lost.
    lost_power: bool,
    /// Whether Kafka, which stores no boot id, has crashed here. That may have been a power loss.
    follows_kafka_crash: bool,
    /// The boot id to persist once every log has been recovered.
    pending: Mutex<Option<String>>,
}

impl Boot {
    /// Compares the stored boot id with the current one. If either is unknown, no reboot is
    /// assumed. `has_crashed` says whether the directory has logs and no clean shutdown marker.
    pub(super) fn detect(
        disk: &dyn Disk,
        dir: &Path,
        has_crashed: bool,
    ) -> Result<Self, StorageError> {
        // Treat an unreadable file as missing.
        let before = layout::read_text(disk, &dir.join(BOOT), MAX_FILE).unwrap_or_default();
        if before.starts_with(FAILED) {
            evict_cached_files(disk, dir);
        }
        let now = disk.boot_id().filter(|now| *now != before.trim());
        let lost_power = now.is_some() && !before.is_empty();
        let follows_kafka_crash = now.is_some() && before.is_empty() && has_crashed;
        let this = Self { lost_power, follows_kafka_crash, pending: Mutex::new(now) };
        if !this.may_have_holes() {
            this.persist(disk, dir)?;
        }
        Ok(this)
    }

    pub(super) fn lost_power(&self) -> bool {
        self.lost_power
    }

    pub(super) fn follows_kafka_crash(&self) -> bool {
        self.follows_kafka_crash
    }

    /// Whether recovery must expect lost pages among the unsynced ones.
    pub(super) fn may_have_holes(&self) -> bool {
        self.lost_power || self.follows_kafka_crash
    }

    /// Writes the current boot id to disk, so that the next start does not detect the same reboot
    /// again. After a reboot, call it only once every log has been recovered.
    pub(super) fn persist(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        let mut pending = self.pending.lock();
        if let Some(id) = &*pending {
            // On a full disk the id stays pending for the next attempt.
            layout::write_atomically(disk, &dir.join(BOOT), id.as_bytes())?;
            *pending = None;
        }
        Ok(())
    }
}

/// Whether the machine has rebooted or the disk has failed since the directory was last recovered.
pub(in crate::storage) fn has_changed(disk: &dyn Disk, dir: &Path) -> bool {
    let before = layout::read_text(disk, &dir.join(BOOT), MAX_FILE).unwrap_or_default();
    !before.is_empty() && disk.boot_id().is_some_and(|now| now != before.trim())
}

/// Makes the next [`Boot::detect`] report a power loss, until every log has been recovered.
///
/// The write needs no sync, which a failing disk would refuse: it only has to last as long as the
/// page cache, whose contents it calls into doubt.
pub(super) fn record_failure(disk: &dyn Disk, dir: &Path) {
    let file = disk.open(&dir.join(BOOT), OpenMode::Write);
    if let Err(error) = file.and_then(|it| it.write_at(&[IoSlice::new(FAILED.as_bytes())], 0)) {
        tracing::debug!(dir = %dir.display(), %error, "cannot record the disk failure");
    }
}

/// Drops the directory's logs from the page cache. After a failed write-back Linux marks the pages
/// clean and may keep them, so recovery would accept records that never reached the disk.
fn evict_cached_files(disk: &dyn Disk, dir: &Path) {
    // Files that cannot be listed or opened are reported when their log is opened.
    let entries = |dir: &Path| disk.list(dir).unwrap_or_default();
    for log in entries(dir).iter().filter(|entry| entry.is_dir) {
        let log = dir.join(&log.name);
        for entry in entries(&log) {
            if let Ok(file) = disk.open(&log.join(&entry.name), OpenMode::Read) {
                file.evict();
            }
        }
    }
}
