//! The vote, kept in `quorum-state` as Kafka keeps it: one small JSON file, replaced whole.

use std::io::{self, IoSlice};
use std::path::Path;

use ottla_log::storage::{Disk, OpenMode, StorageError};
use serde::{Deserialize, Serialize};

use super::io_error;
use super::types::{NodeId, Vote, term_of};

const FILE: &str = "quorum-state";
const LIMIT: usize = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct QuorumState {
    leader_id: i64,
    leader_epoch: u64,
    voted_id: i64,
    #[serde(rename = "data_version")]
    data_version: i16,
}

/// Writes the vote durably.
pub(super) fn save(disk: &dyn Disk, dir: &Path, vote: &Vote) -> Result<(), StorageError> {
    let voted = i64::try_from(vote.leader_id().voted_for).unwrap_or(-1);
    let state = QuorumState {
        leader_id: if vote.is_committed() { voted } else { -1 },
        leader_epoch: term_of(vote),
        voted_id: voted,
        data_version: 1,
    };
    let path = dir.join(FILE);
    let bytes = serde_json::to_vec(&state).unwrap_or_default();
    replace(disk, &path, &[&bytes]).map_err(|e| io_error("write", &path, e))
}

/// Atomically and durably replaces `path` with `parts`. A failure leaves no temporary file.
pub(super) fn replace(disk: &dyn Disk, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let written = write_whole(disk, &temporary, parts).and_then(|()| disk.rename(&temporary, path));
    if let Err(error) = written {
        // If this fails too, the next attempt overwrites the file.
        drop(disk.remove_file(&temporary));
        return Err(error);
    }
    match path.parent() {
        Some(dir) => disk.sync_dir(dir),
        None => Ok(()),
    }
}

fn write_whole(disk: &dyn Disk, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Truncate)?;
    let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
    file.write_at(&slices, 0)?;
    file.sync_data()
}

/// The vote that was saved last; none before the first.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Vote>, StorageError> {
    let path = dir.join(FILE);
    let content = disk.read_small(&path, LIMIT).map_err(|e| io_error("read", &path, e))?;
    let Some(content) = content else { return Ok(None) };
    let state: QuorumState = serde_json::from_slice(&content)
        .map_err(|e| io_error("parse", &path, io::Error::from(e)))?;
    let voted = NodeId::try_from(state.voted_id.max(state.leader_id)).unwrap_or_default();
    let vote = match state.leader_id {
        -1 => Vote::new(state.leader_epoch, voted),
        _ => Vote::new_committed(state.leader_epoch, voted),
    };
    Ok(Some(vote))
}
