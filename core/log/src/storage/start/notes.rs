//! Where each log directory lay when the broker last started: `ottla.directories` beside
//! `meta.properties`.
//!
//! A directory that is missing has an id in the metadata, but no path. With this the refusal can
//! name it, and a disk that was replaced can be told from one that is not mounted. A line has the
//! id, where the file system is mounted, and the path, with a tab between them.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::storage::dir::{read_text, write_unsynced};
use crate::storage::{Disk, StorageError, base64_uuid, parse_base64_uuid};

const FILE: &str = "ottla.directories";
const MAX_FILE: usize = 1 << 20;

/// Where a log directory lay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// Its `directory.id`.
    pub id: Uuid,
    /// Where the file system was mounted that it lay in; empty if that is not known.
    pub mounted_at: PathBuf,
    /// Its path.
    pub path: PathBuf,
}

/// Reads the notes in a log directory. Lines that make no sense are passed over: a loss of power
/// may leave a part of the file.
pub fn read_notes(disk: &dyn Disk, dir: &Path) -> Vec<Note> {
    let text = read_text(disk, &dir.join(FILE), MAX_FILE).unwrap_or_default();
    let note = |line: &str| {
        let mut fields = line.splitn(3, '\t');
        let id = parse_base64_uuid(fields.next()?)?;
        let mounted_at = PathBuf::from(fields.next()?);
        let path = fields.next().filter(|path| !path.is_empty())?;
        Some(Note { id, mounted_at, path: PathBuf::from(path) })
    };
    text.lines().filter_map(note).collect()
}

/// Writes the notes into a log directory, unless they are there already.
///
/// # Errors
/// The directory cannot be written to.
pub fn write_notes(disk: &dyn Disk, dir: &Path, notes: &[Note]) -> Result<(), StorageError> {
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
