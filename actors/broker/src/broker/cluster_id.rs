//! The cluster id in a `metadata.log.dir` that is not a log directory. Without it, a node whose log
//! directories were all replaced would keep its metadata but forget which cluster that belongs to.

use std::io::{self, IoSlice};
use std::path::Path;

use ottla_log::storage::{Disk, OpenMode, StorageError};

const FILE: &str = "ottla.cluster.id";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 1 << 10;

/// Returns the recorded id; `None` if the file is missing or unreadable.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Option<String> {
    let content = disk.read_small(&dir.join(FILE), MAX_FILE).ok()??;
    Some(String::from_utf8(content).ok()?.strip_suffix('\n')?.to_owned())
}

/// Durably records `id`, unless it is recorded already.
pub(super) fn write(disk: &dyn Disk, dir: &Path, id: &str) -> Result<(), StorageError> {
    if read(disk, dir).as_deref() == Some(id) {
        return Ok(());
    }
    let path = dir.join(FILE);
    // A torn write lacks the final newline, so it reads as missing and is repeated.
    let write = || -> io::Result<()> {
        let file = disk.open(&path, OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(format!("{id}\n").as_bytes())], 0)?;
        file.sync_data()?;
        disk.sync_dir(dir)
    };
    write().map_err(|source| StorageError::Io { action: "write", path: path.clone(), source })
}
