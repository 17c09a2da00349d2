//! The files of a server, in `dataDir/ottla-zookeeper`: `snapshot`, and a `log` of the transactions
//! since.
//!
//! Both consist of blocks: a 32-bit length, the CRC-32C of the payload, the CRC-32C of those eight
//! bytes, and the payload. The snapshot is one block that starts with the format version. A block
//! of the log holds the transactions of one fsync, so only the last block can be torn.

mod codec;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use ottla_log::storage::{DirLock, Disk, DiskFile, OpenMode, StorageError, create_dir_durably};
use ottla_wire::record::crc32c;

use crate::protocol::{Reader, Writer};
use crate::state::{State, Transaction};

const DIR: &str = "ottla-zookeeper";
const SNAPSHOT: &str = "snapshot";
const LOG: &str = "log";
/// The directory in which Apache ZooKeeper keeps its files.
const APACHE_DIR: &str = "version-2";

const FORMAT: i32 = 1;
const HEADER_BYTES: usize = 12;
/// No file that the limit on the tree allows is larger.
const MAX_FILE_BYTES: usize = 2 << 30;
/// A snapshot replaces the log once that is larger than both this and the tree.
const MIN_SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// Why the server's files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation failed.
    #[error("{0}")]
    Io(StorageError),
    /// Another server uses this directory.
    #[error("another ZooKeeper server uses {0}: stop it, or set another dataDir")]
    Locked(PathBuf),
    /// This directory holds the data of Apache ZooKeeper.
    #[error(
        "{0} holds the data of Apache ZooKeeper, which this server cannot read: keep running \
         Apache ZooKeeper on it, or set another dataDir"
    )]
    Foreign(PathBuf),
    /// This file is missing or corrupt.
    #[error(
        "{0} is missing or corrupt: restore its directory from a backup, or move that directory \
         away to start without any znodes"
    )]
    Corrupt(PathBuf),
    /// This file was written by a later release.
    #[error("{0} was written by a later release of Ottla")]
    UnknownFormat(PathBuf),
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io(StorageError::Io { action, path: path.to_owned(), source })
}

/// The open files. Every call blocks.
#[derive(Debug)]
pub(crate) struct Store {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: Arc<dyn DiskFile>,
    log_bytes: u64,
    _lock: Box<dyn DirLock>,
}

impl Store {
    /// Locks and, if necessary, creates the files. [`Self::load`] must follow. `log_dir` is where
    /// Apache ZooKeeper would have kept its transaction log.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        log_dir: &Path,
    ) -> Result<Self, StoreError> {
        let dir = data_dir.join(DIR);
        for foreign in [data_dir, log_dir].map(|dir| dir.join(APACHE_DIR)) {
            if disk.list(&foreign).is_ok_and(|files| !files.is_empty()) {
                return Err(StoreError::Foreign(foreign));
            }
        }
        create_dir_durably(&*disk, &dir).map_err(io_error("create directory", &dir))?;
        let lock = disk.lock(&dir.join(".lock")).map_err(io_error("lock", &dir))?;
        let lock = lock.ok_or_else(|| StoreError::Locked(data_dir.to_owned()))?;
        let (snapshot, path) = (dir.join(SNAPSHOT), dir.join(LOG));
        let has_snapshot = disk.exists(&snapshot).map_err(io_error("read", &snapshot))?;
        match disk.stat(&path).map_err(io_error("read", &path))? {
            None if has_snapshot => return Err(StoreError::Corrupt(path)),
            Some(log) if log.len > 0 && !has_snapshot => return Err(StoreError::Corrupt(snapshot)),
            _ => {}
        }
        let log = disk.open(&path, OpenMode::Create).map_err(io_error("open", &path))?;
        disk.sync_dir(&dir).map_err(io_error("sync", &dir))?;
        let mut store = Self { disk, dir, log, log_bytes: 0, _lock: lock };
        if !has_snapshot {
            store.write_snapshot(&State::new())?;
        }
        Ok(store)
    }

    /// Reads the state, and truncates a torn end of the log.
    pub(crate) fn load(&mut self) -> Result<State, StoreError> {
        let mut state = self.read_snapshot()?;
        let (path, snapshot_zxid) = (self.dir.join(LOG), state.zxid);
        let corrupt = || StoreError::Corrupt(path.clone());
        let content = self.read(&path)?;
        let mut rest = content.clone();
        while let Some(block) = block_at(&rest) {
            rest.advance(HEADER_BYTES + block.len());
            let mut reader = Reader::new(block);
            while !reader.is_empty() {
                let transaction = codec::read_transaction(&mut reader).map_err(|_| corrupt())?;
                // A crash may have come between a snapshot and the truncation of the log.
                if transaction.zxid > snapshot_zxid {
                    state.replay(&transaction).ok_or_else(corrupt)?;
                }
            }
        }
        let skipped = header_at(&rest).map_or(1, |header| HEADER_BYTES + header.length);
        if (skipped..rest.len()).any(|at| block_at(&rest.slice(at..)).is_some()) {
            return Err(corrupt());
        }
        if !rest.is_empty() {
            tracing::warn!(bytes = rest.len(), "truncated the torn end of the transaction log");
        }
        // After a kill, the last block may be in the page cache only. Clients are about to see it.
        self.truncate_log((content.len() - rest.len()) as u64)?;
        Ok(state)
    }

    fn read(&self, path: &Path) -> Result<Bytes, StoreError> {
        let content = self.disk.read_small(path, MAX_FILE_BYTES).map_err(io_error("read", path))?;
        content.map(Bytes::from).ok_or_else(|| StoreError::Corrupt(path.to_owned()))
    }

    fn read_snapshot(&self) -> Result<State, StoreError> {
        let path = self.dir.join(SNAPSHOT);
        let block = block_at(&self.read(&path)?);
        let mut reader = Reader::new(block.ok_or_else(|| StoreError::Corrupt(path.clone()))?);
        if reader.int() != Ok(FORMAT) {
            return Err(StoreError::UnknownFormat(path));
        }
        codec::read_state(&mut reader).map_err(|_| StoreError::Corrupt(path))
    }

    /// Whether the next write should be a snapshot of `state`.
    pub(crate) fn is_snapshot_due(&self, state: &State) -> bool {
        self.log_bytes > MIN_SNAPSHOT_LOG_BYTES.max(state.tree.bytes() as u64)
    }

    /// Appends transactions to the log and syncs it.
    pub(crate) fn append(&mut self, transactions: &[Transaction]) -> Result<(), StoreError> {
        let mut writer = Writer::default();
        transactions.iter().for_each(|it| codec::write_transaction(it, &mut writer));
        let written = write_block(&*self.log, self.log_bytes, &writer.into_bytes());
        self.log_bytes += written.map_err(io_error("write", &self.dir.join(LOG)))?;
        Ok(())
    }

    /// Replaces the snapshot and empties the log.
    pub(crate) fn write_snapshot(&mut self, state: &State) -> Result<(), StoreError> {
        let mut writer = Writer::default();
        codec::write_state(state, writer.int(FORMAT));
        let (temporary, path) = (self.dir.join("snapshot.tmp"), self.dir.join(SNAPSHOT));
        let replace = || {
            let file = self.disk.open(&temporary, OpenMode::Truncate)?;
            write_block(&*file, 0, &writer.into_bytes())?;
            self.disk.rename(&temporary, &path)?;
            self.disk.sync_dir(&self.dir)
        };
        replace().map_err(io_error("write", &path))?;
        self.truncate_log(0)
    }

    fn truncate_log(&mut self, length: u64) -> Result<(), StoreError> {
        self.log_bytes = length;
        let truncated = self.log.set_len(length).and_then(|()| self.log.sync_data());
        truncated.map_err(io_error("truncate", &self.dir.join(LOG)))
    }
}

/// Writes and syncs one block, and returns its size.
fn write_block(file: &dyn DiskFile, position: u64, payload: &[u8]) -> io::Result<u64> {
    let length = u32::try_from(payload.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let mut header = [length.to_be_bytes(), crc32c(payload).to_be_bytes()].concat();
    header.extend(crc32c(&header).to_be_bytes());
    file.write_at(&[IoSlice::new(&header), IoSlice::new(payload)], position)?;
    file.sync_data()?;
    Ok((HEADER_BYTES + payload.len()) as u64)
}

struct BlockHeader {
    length: usize,
    crc: u32,
}

/// The header at the start of `bytes`, if it is intact.
fn header_at(bytes: &[u8]) -> Option<BlockHeader> {
    let (mut fields, mut check) = bytes.get(..HEADER_BYTES)?.split_at(8);
    let is_intact = crc32c(fields) == check.get_u32();
    is_intact.then(|| BlockHeader { length: fields.get_u32() as usize, crc: fields.get_u32() })
}

/// The payload of the block at the start of `bytes`, if it is intact.
fn block_at(bytes: &Bytes) -> Option<Bytes> {
    let header = header_at(bytes)?;
    let payload = bytes.get(HEADER_BYTES..)?.get(..header.length)?;
    (crc32c(payload) == header.crc).then(|| bytes.slice_ref(payload))
}
