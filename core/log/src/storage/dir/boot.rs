//! Detects whether a log directory may have lost unsynced writes: because the machine has rebooted
//! since it was last used, or because its disk failed.

use std::io::IoSlice;
use std::path::Path;

use super::{LogDir, layout};
use crate::storage::{Disk, OpenMode, StorageError};

/// The file that stores the kernel's boot id.
const BOOT: &str = ".boot";
/// The size limit, in bytes, for reading the boot id file.
const MAX_FILE: usize = 1 << 10;
/// The text that overwrites the start of the stored boot id when the disk fails.
const FAILED: &str = "failed:";
/// What is stored if the kernel reports no boot id, so that the directory is not taken for Kafka's.
pub(super) const UNKNOWN: &str = "unknown";

/// The boot in which a directory was last recovered, compared with the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::storage) enum BootRecord {
    /// The file is missing or unreadable. Kafka writes none.
    Missing,
    Same,
    /// The ids differ, or one of them is unknown.
    Rebooted,
    /// See [`record_failure`].
    Failed,
}

impl BootRecord {
    pub(in crate::storage) fn read(disk: &dyn Disk, dir: &Path) -> Self {
        let stored = layout::read_text(disk, &dir.join(BOOT), MAX_FILE).unwrap_or_default();
        match disk.boot_id() {
            _ if stored.is_empty() => Self::Missing,
            _ if stored.starts_with(FAILED) => Self::Failed,
            Some(current) if current == stored.trim() => Self::Same,
            _ => Self::Rebooted,
        }
    }

    /// Whether the machine has rebooted or the disk has failed.
    pub(in crate::storage) fn has_changed(self) -> bool {
        matches!(self, Self::Rebooted | Self::Failed)
    }
}

impl LogDir {
    /// Writes the current boot id to disk, so that the next start does not detect the same reboot
    /// again. After a reboot, call it only once every log has been recovered.
    pub(super) fn record_boot(&self) -> Result<(), StorageError> {
        let mut unrecorded = self.unrecorded_boot_id.lock();
        if let Some(id) = &*unrecorded {
            // On a full disk the id stays for the next attempt.
            layout::write_atomically(&*self.env.disk, &self.path.join(BOOT), id.as_bytes())?;
            *unrecorded = None;
        }
        Ok(())
    }
}

/// Makes each start assume a power loss, until every log has been recovered.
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
pub(super) fn evict_cached_files(disk: &dyn Disk, dir: &Path) {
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
