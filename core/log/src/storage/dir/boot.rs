//! Detects whether the machine has rebooted since a log directory was last used.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::layout;
use crate::storage::{Disk, StorageError};

/// The file that stores the kernel's boot id.
const BOOT: &str = ".boot";
/// The size limit for reading that file.
const MAX_FILE: usize = 1 << 10;

/// The current boot, compared with the one in which the directory was last used.
#[derive(Debug)]
pub(super) struct Boot {
    /// Whether the machine rebooted, so that unsynced writes may be lost.
    lost_power: bool,
    /// The boot id to persist once every log has been recovered.
    pending: Mutex<Option<String>>,
    /// Whether other brokers have yet to learn of the loss.
    is_unreported: AtomicBool,
}

impl Boot {
    /// Compares the stored boot id with the current one. If either is unknown, no loss is assumed.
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

    /// While other brokers do not know of the loss, the new boot id is not persisted.
    pub(super) fn set_unreported(&self, is_unreported: bool) {
        self.is_unreported.store(is_unreported, Ordering::Relaxed);
    }

    /// Persists the boot id once every log has been recovered, so that this loss is not detected
    /// again.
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
