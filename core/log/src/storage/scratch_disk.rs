//! The real file system, for data that need not survive a power loss.

use std::path::Path;

use super::{Disk, DiskLayer, DiskSpace, RealDisk};

/// [`RealDisk`] without syncs, for brokers in tests. Their writes survive a process exit in the
/// page cache, and their directories are deleted soon anyway.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScratchDisk;

impl DiskLayer for ScratchDisk {
    fn inner(&self) -> &dyn Disk {
        &RealDisk
    }

    fn syncs(&self) -> bool {
        false
    }

    /// Reports the free space as unknown, so that no minimum is enforced and no reserve file is
    /// created for temporary data.
    fn space(&self, _: &Path) -> Option<DiskSpace> {
        None
    }
}
