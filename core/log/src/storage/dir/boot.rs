//! Detects whether the machine has rebooted since a log directory was last used.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::layout;
use crate::storage::{Disk, StorageError};

/// The file that stores the kernel's boot id.
const BOOT: &str = ".boot";
/// The size limit, in bytes, for reading the boot id file.
const MAX_FILE: usize = 1 << 10;

/// The current boot, compared with the one in which the directory was last used.
#[derive(Debug)]
pub(super) struct Boot {
    /// Whether the machine rebooted, so that unsynced writes may be lost.
    lost_power: bool,
    /// The boot id to persist once every log has been recovered.
    pending: Mutex<Option<String>>,
    /// Whether other brokers have yet to learn that this directory may have lost unsynced writes in
    /// a reboot.
    is_unreported: AtomicBool,
}

impl Boot {
    /// Compares the stored boot id with the current one to detect a reboot, which may have lost
    /// unsynced writes. If either id is unknown, no reboot is assumed.
    pub(super) fn detect(disk: &dyn Disk, dir: &Path) -> Result<Self, StorageError> {
        // Treat an unreadable file as missing.
        let before = layout::read_text(disk, &dir.join(BOOT), MAX_FILE).unwrap_or_default();
        let now = disk.boot_id().filter(|now| *now != before.trim());
        let lost_power = now.is_some() && !before.is_empty();
        let this =
            Self { lost_power, pending: Mutex::new(now), is_unreported: AtomicBool::new(false) };
        if !lost_power {
            this.persist(disk, dir)?;
        }
        Ok(this)
    }

    pub(super) fn lost_power(&self) -> bool {
        self.lost_power
    }

    /// Sets whether other brokers have yet to learn of the power loss. Until they do, the new boot
    /// id is not persisted, so that the next start detects the power loss again.
    pub(super) fn set_unreported(&self, is_unreported: bool) {
        self.is_unreported.store(is_unreported, Ordering::Relaxed);
    }

    /// Writes the current boot id to disk, so that the next start does not detect the same reboot
    /// again. After a reboot, call it only once every log has been recovered.
    pub(super) fn persist(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        if self.is_unreported.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut pending = self.pending.lock();
        if let Some(id) = &*pending {
            // On a full disk the id stays pending for the next attempt.
            layout::write_atomically(disk, &dir.join(BOOT), id.as_bytes())?;
            *pending = None;
        }
        Ok(())
    }
}
