//! Whether the machine was started again since a log directory was last in use.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::layout;
use crate::storage::{Disk, StorageError};

/// Holds the id that the machine had since its start.
const BOOT: &str = ".boot";
/// The largest that is read.
const MAX_FILE: usize = 1 << 10;

/// This start of the machine, beside the one in which the directory was last used.
#[derive(Debug)]
pub(super) struct Boot {
    /// What was not synced before may be lost.
    lost_power: bool,
    /// The id to write down once every log has been recovered.
    pending: Mutex<Option<String>>,
    /// Others do not know of the loss yet.
    is_secret: AtomicBool,
}

impl Boot {
    /// Compares the two. Where nothing is known, nothing was lost.
    pub(super) fn look(disk: &dyn Disk, dir: &Path) -> Result<Self, StorageError> {
        // a file that makes no sense is as good as none
        let before = layout::read_text(disk, &dir.join(BOOT), MAX_FILE).unwrap_or_default();
        let now = disk.boot_id().filter(|now| *now != before.trim());
        let lost_power = now.is_some() && !before.is_empty();
        let this = Self { lost_power, pending: Mutex::new(now), is_secret: AtomicBool::new(false) };
        if !lost_power {
            this.write_down(disk, dir)?;
        }
        Ok(this)
    }

    pub(super) fn lost_power(&self) -> bool {
        self.lost_power
    }

    /// While others do not know of the loss, it is not written down as dealt with.
    pub(super) fn keep_secret(&self, is_secret: bool) {
        self.is_secret.store(is_secret, Ordering::Relaxed);
    }

    /// Every log has been recovered: what is lost from now on is another loss.
    pub(super) fn write_down(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        if self.is_secret.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut pending = self.pending.lock();
        if let Some(id) = &*pending {
            // a full disk keeps it for the next time
            layout::write_atomically(disk, &dir.join(BOOT), id.as_bytes())?;
            *pending = None;
        }
        Ok(())
    }
}
