//! The file `ottla.committed`: the last entry known to be committed, and the file's own identity.
//!
//! A copy of the file has another identity than the one recorded in it, which reveals a restored
//! backup. Each process replaces the file, so a backup that is copied over it in place is revealed
//! too. The file is only evidence: it is never synced, and a missing, damaged or outdated one makes
//! no node do anything that it would not do without it.
//!
//! ```text
//! identity i64 · offset i64 · epoch i32 · CRC-32C of those
//! ```

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_log::storage::{Disk, DiskFile, OpenMode};
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::crc32c;

use super::types::{LogId, epoch_of, log_id, offset_of};

/// The file's name in the directory of the metadata log.
pub(super) const FILE: &str = "ottla.committed";

const MAX_SIZE: usize = 64;

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    pub(super) committed: LogId,
    /// Whether the file is a copy of the one that was written.
    pub(super) is_copy: bool,
}

/// Reads the checkpoint in `dir`; `None` if it is missing, unreadable or damaged.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Option<Checkpoint> {
    let path = dir.join(FILE);
    let bytes = disk.read_small(&path, MAX_SIZE).ok()??;
    let (body, crc) = bytes.split_last_chunk()?;
    let read = |fields: &mut Reader<'_>| -> Result<Checkpoint, FieldError> {
        let recorded = fields.i64()?.cast_unsigned();
        let committed = log_id(Offset(fields.i64()?), LeaderEpoch(fields.i32()?));
        let is_copy = disk.file_identity(&path).is_some_and(|identity| identity != recorded);
        Ok(Checkpoint { committed, is_copy })
    };
    (crc32c(body) == u32::from_be_bytes(*crc)).then(|| read(&mut Reader::new(body)).ok())?
}

/// Writes the checkpoint of one log.
#[derive(Debug)]
pub(super) struct CheckpointWriter {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The file that this process has created.
    file: Option<Arc<dyn DiskFile>>,
    identity: u64,
}

impl CheckpointWriter {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, path: dir.join(FILE), file: None, identity: 0 }
    }

    /// Records `committed`, which must be durable in the log. The next call makes up for a failure.
    pub(super) fn write(&mut self, committed: &LogId) {
        let written = match &self.file {
            Some(file) => file.write_at(&[IoSlice::new(&self.encode(committed))], 0),
            None => self.create(committed),
        };
        if let Err(error) = written {
            tracing::debug!(%error, path = %self.path.display(), "cannot write the checkpoint");
        }
    }

    fn create(&mut self, committed: &LogId) -> io::Result<()> {
        let temporary = self.path.with_extension("committed.tmp");
        let file = self.disk.open(&temporary, OpenMode::Truncate)?;
        self.identity = self.disk.file_identity(&temporary).unwrap_or(0);
        file.write_at(&[IoSlice::new(&self.encode(committed))], 0)?;
        self.disk.rename(&temporary, &self.path)?;
        self.file = Some(file);
        Ok(())
    }

    fn encode(&self, committed: &LogId) -> Vec<u8> {
        let mut fields = Writer::default();
        fields.i64(self.identity.cast_signed());
        fields.i64(offset_of(committed).0);
        fields.i32(epoch_of(committed).0);
        let mut bytes = fields.into_bytes();
        let crc = crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::storage::crash::{CrashDisk, Survival};

    use super::*;

    #[test]
    fn a_copy_is_recognized_and_damage_is_ignored() {
        let (disk, dir) = (CrashDisk::new(), Path::new("/m"));
        disk.create_dir_all(dir).unwrap();
        assert_eq!(load(&disk, dir), None);
        let mut writer = CheckpointWriter::new(Arc::new(disk.clone()), dir);
        let committed = log_id(Offset(9), LeaderEpoch(2));
        writer.write(&log_id(Offset(8), LeaderEpoch(2)));
        writer.write(&committed);
        let restarted = disk.copy(Survival::Written);
        assert_eq!(load(&restarted, dir), Some(Checkpoint { committed, is_copy: false }));
        assert_eq!(load(&disk.copy_files(), dir), Some(Checkpoint { committed, is_copy: true }));
        let file = disk.open(&dir.join(FILE), OpenMode::Write).unwrap();
        file.write_at(&[IoSlice::new(&[1])], 10).unwrap();
        assert_eq!(load(&disk, dir), None);
    }
}
