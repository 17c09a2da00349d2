//! Records which registered broker process last used a log directory, so that a directory restored
//! from a backup is recognised even if the metadata is stored elsewhere.
//!
//! ```text
//! kteH49QzS3qKPk6pUjnFVA stopped
//! ```

use std::io::ErrorKind;

use uuid::Uuid;

use super::{LogDir, base64_uuid, layout, parse_base64_uuid};
use crate::storage::{Disk, StorageError};

const FILE: &str = "ottla.incarnation";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 1 << 10;
const RUNNING: &str = "running";
const STOPPED: &str = "stopped";

/// The registered process that last used a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    /// The incarnation id with which the process registered.
    pub id: Uuid,
    /// Whether that process closed the directory. Unlike the clean shutdown marker, this survives a
    /// start that is aborted before it registers.
    pub has_stopped: bool,
}

/// Reads the file; `None` if it is missing or unreadable.
pub(super) fn read(disk: &dyn Disk, dir: &std::path::Path) -> Option<Incarnation> {
    let text = layout::read_text(disk, &dir.join(FILE), MAX_FILE).ok()?;
    let (id, state) = text.trim().split_once(' ')?;
    Some(Incarnation { id: parse_base64_uuid(id)?, has_stopped: state == STOPPED })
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

    pub(super) fn record_stop(&self) -> Result<(), StorageError> {
        self.incarnation.get().map_or(Ok(()), |id| self.write_incarnation(*id, STOPPED))
    }

    fn write_incarnation(&self, id: Uuid, state: &str) -> Result<(), StorageError> {
        let text = format!("{} {state}\n", base64_uuid(id));
        layout::write_atomically(&*self.env.disk, &self.path.join(FILE), text.as_bytes())
    }
}
