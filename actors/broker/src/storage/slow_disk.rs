//! A test disk that can block its callers.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_log::storage::{Disk, DiskCall, DiskFile, DiskLayer, FileCall, ScratchDisk};
use parking_lot::{Condvar, Mutex};

/// A gate that blocks every caller while it is shut.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    shut: Mutex<bool>,
    opened: Condvar,
    pub(crate) waiting: Mutex<usize>,
}

impl Gate {
    pub(crate) fn pass(&self) {
        let mut shut = self.shut.lock();
        *self.waiting.lock() += 1;
        while *shut {
            self.opened.wait(&mut shut);
        }
        *self.waiting.lock() -= 1;
    }

    pub(crate) fn set(&self, shut: bool) {
        *self.shut.lock() = shut;
        self.opened.notify_all();
    }
}

/// A disk that can block operations on the logs of topic `heavy`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowDisk {
    /// The gate for writes and renames.
    pub(crate) writes: Arc<Gate>,
    /// The gate for the renames that put a cleaned segment in place.
    pub(crate) swaps: Arc<Gate>,
    /// The gate for write-backs.
    pub(crate) write_backs: Arc<Gate>,
    /// The gate for fsyncs.
    pub(crate) syncs: Arc<Gate>,
    /// The limit on dirty bytes.
    pub(crate) dirty_allowance: Option<u64>,
}

fn is_heavy(path: &Path) -> bool {
    path.to_string_lossy().contains("/heavy-")
}

impl DiskLayer for SlowDisk {
    fn inner(&self) -> &dyn Disk {
        &ScratchDisk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        if let DiskCall::Rename(from, _) = call
            && is_heavy(from)
        {
            self.writes.pass();
            if from.extension().is_some_and(|it| it == "swap") {
                self.swaps.pass();
            }
        }
        Ok(())
    }

    fn before_file(&self, path: &Path, _: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        match call {
            FileCall::Write(..) if is_heavy(path) => self.writes.pass(),
            FileCall::WriteBack if is_heavy(path) => self.write_backs.pass(),
            FileCall::Sync if is_heavy(path) => self.syncs.pass(),
            _ => {}
        }
        Ok(())
    }

    fn dirty_allowance(&self) -> u64 {
        self.dirty_allowance.unwrap_or(u64::MAX)
    }
}
