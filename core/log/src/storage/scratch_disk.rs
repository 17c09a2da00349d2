//! The real file system, for data that need not survive a power loss.

use std::path::Path;

use super::{Disk, DiskLayer, DiskSpace, RealDisk};

/// [`RealDisk`] without syncs. What a test broker writes survives its process in the page cache,
/// and its directory is deleted soon anyway.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScratchDisk;

impl DiskLayer for ScratchDisk {
    fn inner(&self) -> &dyn Disk {
        &RealDisk
    }

    fn syncs(&self) -> bool {
        false
    }

    /// No free space is reserved for temporary data.
    fn space(&self, _: &Path) -> Option<DiskSpace> {
        None
    }
}
