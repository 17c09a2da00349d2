//! The operating system's file system, for data that nobody wants after a loss of power.

use std::path::Path;

use super::{Disk, DiskLayer, DiskSpace, RealDisk};

/// [`RealDisk`] without a sync: what a test's broker writes outlives its process, as the kernel has
/// it, and is gone with its directory soon.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScratchDisk;

impl DiskLayer for ScratchDisk {
    fn below(&self) -> &dyn Disk {
        &RealDisk
    }

    fn syncs(&self) -> bool {
        false
    }

    /// Nothing is kept free for what is gone soon.
    fn space(&self, _: &Path) -> Option<DiskSpace> {
        None
    }
}
