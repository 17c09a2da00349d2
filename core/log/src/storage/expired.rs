//! A partition's file `ottla.expired`: one line with version 0, and the end offset and the digest
//! of an [`Expired`].

use std::path::Path;

use ottla_wire::base::Offset;

use super::dir::{read_text, write_atomically};
use super::{Disk, StorageError};
pub use crate::partition::Expired;

pub(super) const FILE: &str = "ottla.expired";
const MAX_FILE: usize = 4_096;

impl Expired {
    /// Reads the file in a partition's directory; `None` if it is missing or malformed.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StorageError> {
        let text = match read_text(disk, &dir.join(FILE), MAX_FILE) {
            Err(StorageError::Malformed { .. }) => return Ok(None),
            other => other?,
        };
        let fields = text.strip_prefix("0 ").and_then(|it| it.strip_suffix('\n')?.split_once(' '));
        Ok(fields.and_then(|(end, digest)| {
            Some(Self { end: Offset(end.parse().ok()?), digest: digest.parse().ok()? })
        }))
    }

    /// Replaces the file in a partition's directory. Blocks on fsync.
    pub(super) fn write(self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        write_atomically(disk, &dir.join(FILE), self.file_content().as_bytes())
    }

    pub(super) fn file_content(self) -> String {
        format!("0 {} {}\n", self.end, self.digest)
    }
}
