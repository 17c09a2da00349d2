//! Snapshot files of the metadata log: `<end offset>-<epoch>.checkpoint`, as KRaft names them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_log::storage::{Disk, StorageError};
use ottla_metadata::{
    Membership, MetadataRecord, SnapshotContent, decode_snapshot, encode_snapshot,
};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};

use super::log_lock::LogGuard;
use super::quorum_state::replace;
use super::types::{LogId, SnapshotMeta, epoch_of, log_id, offset_of, stored_membership};
use super::{ConsensusError, io_error};

const SUFFIX: &str = ".checkpoint";
const LIMIT: usize = 1 << 30;

/// The snapshots in one directory.
#[derive(Clone, Debug)]
pub(super) struct Snapshots {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) guard: LogGuard,
}

/// A snapshot file's content.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: Bytes,
    pub(super) content: SnapshotContent,
}

/// Identifies a snapshot by the last entry that it includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotId {
    offset: Offset,
    epoch: LeaderEpoch,
}

impl SnapshotId {
    pub(super) fn ending_at(last: &LogId) -> Self {
        Self { offset: offset_of(last), epoch: epoch_of(last) }
    }
}

/// KRaft names a snapshot by the first offset it does not hold.
fn file_name(last: SnapshotId) -> String {
    format!("{:020}-{:010}{SUFFIX}", last.offset.plus(1).0, last.epoch.0)
}

fn parse_name(name: &str) -> Option<SnapshotId> {
    let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    let end: i64 = end.parse().ok()?;
    Some(SnapshotId {
        offset: Offset(end.checked_sub(1)?),
        epoch: LeaderEpoch(epoch.parse().ok()?),
    })
}

/// openraft's description of a snapshot.
pub(super) fn meta(last: SnapshotId, content: &SnapshotContent) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(log_id(last.offset, last.epoch)),
        last_membership: stored_membership(content.membership_at, &content.membership),
    }
}

/// Durably creates a metadata log in `dir` that starts with `records`, before its first election.
/// All nodes of a quorum must be given the same `voters` and `records`. Blocks.
///
/// # Errors
/// The directory cannot be written.
pub fn write_first_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    voters: Vec<BrokerId>,
    records: Vec<MetadataRecord>,
    wall_ms: i64,
) -> Result<(), StorageError> {
    // As in any new log, the first entry is the membership. The records stand for the second.
    let last = SnapshotId { offset: Offset(1), epoch: LeaderEpoch(0) };
    let content = SnapshotContent {
        membership_at: Some((Offset::ZERO, last.epoch)),
        membership: Membership { voters: vec![voters.clone()], nodes: voters },
        records,
    };
    let created = disk.create_dir_all(dir);
    let created = created.and_then(|()| dir.parent().map_or(Ok(()), |it| disk.sync_dir(it)));
    created.map_err(|error| io_error("create", dir, error))?;
    // Some file systems have no permissions. The node warns of that when it starts.
    drop(disk.restrict_to_owner(dir));
    let path = dir.join(file_name(last));
    let bytes = encode_snapshot(&content, last.epoch, wall_ms);
    replace(disk, &path, &[&bytes]).map_err(|error| io_error("write", &path, error))
}

impl Snapshots {
    fn listed(&self) -> Result<Vec<(SnapshotId, String)>, StorageError> {
        let entries = self.disk.list(&self.dir).map_err(|e| io_error("list", &self.dir, e))?;
        let mut found: Vec<_> = entries
            .into_iter()
            .filter_map(|e| parse_name(&e.name).map(|last| (last, e.name)))
            .collect();
        found.sort();
        Ok(found)
    }

    /// The newest snapshot; a damaged one is an error, because the log before it is gone.
    pub(super) fn newest(&self) -> Result<Option<Stored>, ConsensusError> {
        let Some((last, name)) = self.listed()?.pop() else { return Ok(None) };
        let path = self.dir.join(name);
        let read = self.disk.read_small(&path, LIMIT);
        let bytes = read.map_err(|e| io_error("read", &path, e))?.unwrap_or_default();
        let content = decode_snapshot(&bytes)?;
        Ok(Some(Stored { meta: meta(last, &content), bytes: bytes.into(), content }))
    }

    /// Writes a snapshot; those before it are removed by [`Snapshots::remove_old`].
    pub(super) fn write(
        &self,
        last: SnapshotId,
        content: SnapshotContent,
        wall_ms: i64,
    ) -> Result<Stored, StorageError> {
        let bytes = encode_snapshot(&content, last.epoch, wall_ms);
        let meta = meta(last, &content);
        self.put(last, &bytes)?;
        Ok(Stored { meta, bytes: bytes.into(), content })
    }

    /// Writes the bytes of a snapshot.
    pub(super) fn put(&self, last: SnapshotId, bytes: &[u8]) -> Result<(), StorageError> {
        let path = self.dir.join(file_name(last));
        replace(&*self.disk, &path, &[bytes]).map_err(|e| io_error("write", &path, e))
    }

    /// Removes all snapshots but the newest.
    pub(super) fn remove_old(&self) -> Result<(), StorageError> {
        let mut listed = self.listed()?;
        listed.pop();
        for (_, old) in listed {
            let path = self.dir.join(old);
            self.disk.remove_file(&path).map_err(|e| io_error("remove", &path, e))?;
        }
        Ok(())
    }
}
