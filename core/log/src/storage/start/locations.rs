//! `ottla.directories`, next to `meta.properties`: the location of each log directory at the last
//! start.
//!
//! The metadata has a missing directory's id but not its path. This file lets the startup error
//! name the path, and distinguishes a replaced disk from an unmounted one. Each line holds the id,
//! the mount point and the path, separated by tabs.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::storage::dir::{read_text, write_unsynced};
use crate::storage::{Disk, StorageError, base64_uuid, parse_base64_uuid};

const FILE: &str = "ottla.directories";
const MAX_FILE: usize = 1 << 20;

/// The recorded location of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirLocation {
    /// The directory's `directory.id`.
    pub id: Uuid,
    /// The mount point of the directory's file system; empty if unknown.
    pub mounted_at: PathBuf,
    /// The directory's path.
    pub path: PathBuf,
}

/// Reads the recorded locations from a log directory. Malformed lines are skipped, because a power
/// loss may leave a partial file.
pub(crate) fn read_dir_locations(disk: &dyn Disk, dir: &Path) -> Vec<DirLocation> {
    let text = read_text(disk, &dir.join(FILE), MAX_FILE).unwrap_or_default();
    let note = |line: &str| {
        let mut fields = line.splitn(3, '\t');
        let id = parse_base64_uuid(fields.next()?)?;
        let mounted_at = PathBuf::from(fields.next()?);
        let path = fields.next().filter(|path| !path.is_empty())?;
        Some(DirLocation { id, mounted_at, path: PathBuf::from(path) })
    };
    text.lines().filter_map(note).collect()
}

/// Writes the locations to a log directory, unless the file is already up to date.
///
/// # Errors
/// The directory cannot be written to.
pub fn write_dir_locations(
    disk: &dyn Disk,
    dir: &Path,
    notes: &[DirLocation],
) -> Result<(), StorageError> {
    let mut text = String::new();
    for note in notes {
        let (Some(mount), Some(path)) = (note.mounted_at.to_str(), note.path.to_str()) else {
            continue;
        };
        if mount.contains(['\t', '\n']) || path.contains('\n') {
            continue;
        }
        // writing to a String cannot fail
        let _ = writeln!(text, "{}\t{mount}\t{path}", base64_uuid(note.id));
    }
    let path = dir.join(FILE);
    if read_text(disk, &path, MAX_FILE).is_ok_and(|before| before == text) {
        return Ok(());
    }
    write_unsynced(disk, &path, text.as_bytes())
}
