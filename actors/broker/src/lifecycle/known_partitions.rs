//! Keeps the age of logs that may have lost writes, until the broker has registered.
//!
//! The local metadata dates such logs in an election. But a start fetches newer metadata before it
//! registers, so after an aborted start a restored snapshot would look more recent than it is. The
//! first start therefore saves the partitions as the last run knew them. The file is in the
//! directory of the metadata log, so that it does not outlast that log.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ottla_log::storage::{Disk, StorageError, write_atomically};
use ottla_metadata::{CLUSTER_METADATA, KnownPartitions, MetadataImage};
use ottla_wire::base::BrokerId;

const FILE: &str = "ottla.known-partitions";
/// The size limit, in bytes, for reading the file: room for a million partitions.
const MAX_FILE: usize = 64 << 20;

fn log_dir(metadata_dir: &Path) -> PathBuf {
    metadata_dir.join(format!("{CLUSTER_METADATA}-0"))
}

/// Saves what `image` says about the partitions of `broker`, unless an earlier start has done so.
/// Blocks on fsync.
pub(crate) fn save(
    disk: &dyn Disk,
    metadata_dir: &Path,
    image: &MetadataImage,
    broker: BrokerId,
) -> Result<(), StorageError> {
    if image.broker(broker).is_none() || read(disk, metadata_dir).is_some() {
        return Ok(());
    }
    let known = rmp_serde::to_vec(&KnownPartitions::new(image, image, broker));
    write_atomically(disk, &log_dir(metadata_dir).join(FILE), &known.unwrap_or_default())
}

/// The saved partitions, if there is a file. One that cannot be read dates no log.
pub(super) fn read(disk: &dyn Disk, metadata_dir: &Path) -> Option<KnownPartitions> {
    let content = disk.read_small(&log_dir(metadata_dir).join(FILE), MAX_FILE).transpose()?;
    Some(content.ok().and_then(|bytes| rmp_serde::from_slice(&bytes).ok()).unwrap_or_default())
}

/// Removes the file, once the cluster knows the age of the logs. Blocks on fsync.
pub(super) fn remove(disk: &dyn Disk, metadata_dir: &Path) -> std::io::Result<()> {
    let dir = log_dir(metadata_dir);
    match disk.remove_file(&dir.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(&dir)),
    }
}
