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

use uuid::Uuid;

use super::{LogDir, base64_uuid, boot, layout, meta, parse_base64_uuid};
use crate::storage::{Disk, OpenMode, StorageError, names};

const FILE: &str = "ottla.incarnation";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 1 << 10;
const RUNNING: &str = "running";
const STOPPED: &str = "stopped";
const INTERRUPTED: &str = "interrupted";
const VERSION: &str = "2";

/// How the files of a directory relate to those that its last process left, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Continuity {
    /// They are the same files, and their page cache has outlived the process.
    Undisturbed,
    /// They are the same files, but a reboot or a disk failure may have taken unsynced writes.
    Interrupted,
    /// Their volume was detached, or restored from a snapshot. It also holds the metadata log,
    /// which shows their age until this process writes to it.
    Remounted,
    /// They may be a copy from any moment of that process's run.
    MaybeCopied,
}

/// The registered process that last used a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The incarnation id with which the process registered.
    pub id: Uuid,
    /// Whether that process closed the directory. Unlike the clean shutdown marker, this survives a
    /// start that is aborted before it registers.
    pub has_stopped: bool,
    /// What has happened to its files since.
    pub continuity: Continuity,
}

impl Incarnation {
    /// Whether the files may lack what the process had written but not synced.
    pub(super) fn may_have_lost_writes(self) -> bool {
        self.continuity != Continuity::Undisturbed && !self.has_stopped
    }
}

/// Reads the file; `None` if it is missing or unreadable.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Option<Incarnation> {
    let path = dir.join(FILE);
    let was_cached = disk.open(&path, OpenMode::Read).ok()?.is_resident(0);
    let text = layout::read_text(disk, &path, MAX_FILE).ok()?;
    let mut words = text.split_whitespace();
    let (id, state) = (parse_base64_uuid(words.next()?)?, words.next()?);
    let is_original = words.next()?.parse() == Ok(identity(disk, dir));
    let has_metadata = || disk.exists(&dir.join(names::METADATA_LOG_DIR)).unwrap_or(false);
    let continuity = match (is_original, was_cached) {
        (true, _) if state == INTERRUPTED => Continuity::Interrupted,
        (true, true) => Continuity::Undisturbed,
        (true, false) if boot::has_changed(disk, dir) => Continuity::Interrupted,
        (true, false) if has_metadata() => Continuity::Remounted,
        _ => Continuity::MaybeCopied,
    };
    Some(Incarnation { id, has_stopped: state == STOPPED, continuity })
}

/// Whether the last registered process kept the segment manifests and the copy of the log start
/// offsets up to date; `None` if there is no record of one.
pub(super) fn has_kept_manifests(disk: &dyn Disk, dir: &Path) -> Option<bool> {
    let text = layout::read_text(disk, &dir.join(FILE), MAX_FILE).ok()?;
    (!text.is_empty()).then(|| text.split_whitespace().nth(3).is_some())
}

/// A number that differs for a copy of the directory; 0 if the file system has none.
fn identity(disk: &dyn Disk, dir: &Path) -> u64 {
    disk.file_identity(&meta::path(dir)).unwrap_or(0)
}

impl LogDir {
    /// The process that had last used the directory when it was opened.
    #[must_use]
    pub fn previous_incarnation(&self) -> Option<Incarnation> {
        self.previous_incarnation
    }

    /// Records that the process `id` has registered, and so has reported any loss. Blocks on fsync.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next start then distrusts the directory.
    pub fn record_incarnation(&self, id: Uuid) -> Result<(), StorageError> {
        self.write_incarnation(*self.incarnation.get_or_init(|| id), RUNNING)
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

    /// Like [`Self::revoke_incarnation`], for a directory that [may have lost
    /// writes](Self::may_have_lost_writes). It keeps the evidence that the files are not a copy.
    ///
    /// # Errors
    /// Fails if the file can be neither written nor removed.
    pub fn record_lost_writes(&self) -> Result<(), StorageError> {
        match self.previous_incarnation.filter(|it| it.continuity <= Continuity::Interrupted) {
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

    /// Whether writes of the previous process may be missing from any log of this directory.
    #[must_use]
    pub fn may_have_lost_writes(&self) -> bool {
        let disturbed = self.previous_incarnation.filter(|last| last.may_have_lost_writes());
        // A start that stopped cleanly before it registered has not reported the interruption.
        self.lost_power()
            || disturbed
                .is_some_and(|it| !self.was_clean || it.continuity == Continuity::Interrupted)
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
