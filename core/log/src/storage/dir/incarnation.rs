//! Records which registered broker process last used a log directory, so that a directory restored
//! from a backup is recognised even if the metadata is stored elsewhere.
//!
//! The file also shows whether the logs are exactly as a crashed process left them, which the boot
//! id cannot prove. A running broker keeps the file in the page cache, so if it is not there and
//! no reboot explains that, the volume was detached or restored from a snapshot. And the file holds
//! the identity of `meta.properties`, which differs in a copy of the directory.
//!
//! ```text
//! kteH49QzS3qKPk6pUjnFVA stopped 1766736000123456789 2
//! ```
//!
//! The last word is the version of the directory's bookkeeping, which earlier releases omit.

use std::io::ErrorKind;
use std::path::Path;

use ottla_metadata::LogCondition;
use uuid::Uuid;

use super::trust::{Continuity, LastWriter};
use super::{LogDir, base64_uuid, layout, meta, parse_base64_uuid};
use crate::storage::{Disk, OpenMode, StorageError};

const FILE: &str = "ottla.incarnation";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 1 << 10;
const RUNNING: &str = "running";
const STOPPED: &str = "stopped";
const INTERRUPTED: &str = "interrupted";
const VERSION: &str = "2";

/// How far a registered process has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has not closed the directory.
    Running,
    /// It has closed the directory. Unlike the clean shutdown marker, this survives a start that
    /// is aborted before it registers.
    Stopped,
    /// A later start has found that writes may be lost, and has not reported that yet.
    Interrupted,
}

/// The registered process that last used a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The incarnation id with which the process registered.
    pub id: Uuid,
    /// How far it has got.
    pub state: RunState,
    /// Whether the directory is the one that it used, and not a copy made file by file.
    pub is_original: bool,
    /// Whether the file was still in the page cache.
    pub was_cached: bool,
}

/// Reads the process, unless the file is missing or invalid, and the release that wrote the file.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> (Option<Incarnation>, LastWriter) {
    let path = dir.join(FILE);
    let was_cached = disk.open(&path, OpenMode::Read).is_ok_and(|file| file.is_resident(0));
    let text = layout::read_text(disk, &path, MAX_FILE).unwrap_or_default();
    let parse = || {
        let mut words = text.split_whitespace();
        let id = parse_base64_uuid(words.next()?)?;
        let state = match words.next()? {
            STOPPED => RunState::Stopped,
            INTERRUPTED => RunState::Interrupted,
            _ => RunState::Running,
        };
        let is_original = words.next()?.parse() == Ok(identity(disk, dir));
        Some(Incarnation { id, state, is_original, was_cached })
    };
    let writer = match text.split_whitespace().nth(3) {
        Some(_version) => LastWriter::CurrentRelease,
        None if text.is_empty() => LastWriter::Unknown,
        None => LastWriter::EarlierRelease,
    };
    (parse(), writer)
}

/// A number that differs for a copy of the directory; 0 if the file system has none.
fn identity(disk: &dyn Disk, dir: &Path) -> u64 {
    disk.file_identity(&meta::path(dir)).unwrap_or(0)
}

impl LogDir {
    /// A number that differs for a copy of the directory that was made file by file.
    #[must_use]
    pub fn file_identity(&self) -> u64 {
        identity(&*self.env.disk, &self.path)
    }

    /// Records that the process `id` has registered, and so has reported any loss. Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next start then distrusts the directory.
    pub fn record_incarnation(&self, id: Uuid) -> Result<(), StorageError> {
        let id = *self.incarnation.get_or_init(|| id);
        self.publish_log_ends(id);
        self.advance_generation()?;
        self.write_incarnation(id, RUNNING)
    }

    /// Removes the record, so that the directory stays suspect until a process has registered, even
    /// if this one repairs the signs of a loss and then crashes. Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn revoke_incarnation(&self) -> Result<(), StorageError> {
        let (disk, path) = (&self.env.disk, self.path.join(FILE));
        match disk.remove_file(&path).and_then(|()| disk.sync_dir(&self.path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(StorageError::io("delete", &path, error))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::revoke_incarnation`], if the directory may have lost writes. It keeps the
    /// evidence that the files are no older than the metadata log.
    ///
    /// # Errors
    /// Fails if the file can be neither written nor removed.
    pub fn record_lost_writes(&self) -> Result<(), StorageError> {
        if self.trust.condition < LogCondition::Incomplete {
            return Ok(());
        }
        let is_copy = matches!(self.trust.continuity, Continuity::MaybeCopied | Continuity::Copied);
        match self.trust.incarnation.filter(|_| !is_copy) {
            Some(last) if self.write_incarnation(last.id, INTERRUPTED).is_ok() => Ok(()),
            _ => self.revoke_incarnation(),
        }
    }

    /// Reads the file, so that the records passing through the page cache do not evict it.
    pub(super) fn keep_incarnation_cached(&self) {
        if self.incarnation.get().is_some() {
            read(&*self.env.disk, &self.path);
        }
    }

    pub(super) fn record_stop(&self) -> Result<(), StorageError> {
        self.incarnation.get().map_or(Ok(()), |id| self.write_incarnation(*id, STOPPED))
    }

    fn write_incarnation(&self, id: Uuid, state: &str) -> Result<(), StorageError> {
        let identity = identity(&*self.env.disk, &self.path);
        let text = format!("{} {state} {identity} {VERSION}\n", base64_uuid(id));
        layout::write_atomically(&*self.env.disk, &self.path.join(FILE), text.as_bytes())
    }
}
