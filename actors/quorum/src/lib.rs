//! The Raft quorum of the metadata log, built on `openraft`.
//!
//! The controller sees only [`Consensus`] and the stream of [`Committed`] entries. A standalone
//! broker is a quorum of one. The log lies in `__cluster_metadata-0/`, in Kafka's segment layout.
//!
//! | Modules | Job |
//! |---|---|
//! | `raft`, `inbound`, `voter`, `write`, `read`, `members`, `view` | The running node |
//! | `election`, `lease`, `rollback`, `chunks` | Its decisions, without I/O |
//! | `network`, `wire` | Requests to other nodes, and their encoding |
//! | `log_store`, `state_machine`, `snapshots`, `runtime`, `watch` | openraft's storage and tasks |
//! | `quorum_state`, `checkpoint`, `log_lock`, `retry` | Small files, and helpers for storage |

mod checkpoint;
mod chunks;
mod election;
mod inbound;
mod lease;
mod log_lock;
mod log_store;
mod members;
mod network;
mod quorum_state;
mod raft;
mod read;
mod retry;
mod rollback;
mod runtime;
mod snapshots;
mod state_machine;
mod types;
mod view;
mod voter;
mod watch;
mod wire;
mod write;

use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

pub use log_lock::LogLock;
pub use members::{QuorumRole, RoleChangeError};
pub use network::{Peers, Quorum};
use ottla_log::storage::StorageError;
use ottla_metadata::{EntryError, ImageDelta, MetadataImage, MetadataRecord};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};
pub use raft::{RaftConsensus, RaftSettings};
pub use snapshots::write_first_snapshot;
pub use wire::{QuorumStatus, ReplicaProgress};
pub use write::ProposeError;

/// One committed entry, or an installed snapshot, in log order.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The image after it.
    pub image: Arc<MetadataImage>,
    /// What it changed; `None` for a snapshot, which may change anything.
    pub delta: Option<ImageDelta>,
}

/// An entry that was applied at startup, and is therefore not in the stream of committed entries.
#[derive(Debug)]
pub struct Replayed {
    /// The image before it.
    pub before: Arc<MetadataImage>,
    /// The image after it.
    pub after: Arc<MetadataImage>,
    /// What it changed.
    pub delta: ImageDelta,
}

/// Where an entry was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Its offset in the metadata log.
    pub offset: Offset,
    /// The term of the leader that wrote it.
    pub epoch: LeaderEpoch,
}

/// An error of the metadata quorum.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The log or a snapshot could not be read or written.
    #[error("{0}")]
    Storage(StorageError),
    /// The log or a snapshot is damaged.
    #[error("{0}")]
    Entry(EntryError),
    /// The proposal conflicts with the metadata, and has changed nothing on any node.
    #[error("the change conflicts with earlier metadata")]
    Rejected,
    /// The node has stopped, and must be opened again from its log.
    #[error("the metadata quorum has stopped")]
    Stopped,
}

impl From<StorageError> for ConsensusError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<EntryError> for ConsensusError {
    fn from(error: EntryError) -> Self {
        Self::Entry(error)
    }
}

/// The error for a request to a node that has stopped.
fn stopped<E>(_cause: E) -> io::Error {
    io::Error::other(ConsensusError::Stopped)
}

/// The error for a failed file operation on `path`.
fn io_error(action: &'static str, path: &Path, source: io::Error) -> StorageError {
    StorageError::Io { action, path: path.to_path_buf(), source }
}

/// A future that may be sent to another thread.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The replicated log that orders metadata changes.
pub trait Consensus: Send + Sync {
    /// Appends `records` as one entry, if this node leads and the metadata has not changed since
    /// the entry at `base`, on which they were decided. Resolves when the entry is committed; it is
    /// then, or soon after, in the stream of committed entries. Without records it only checks.
    fn propose(
        &self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> BoxFuture<Result<Proposed, ProposeError>>;

    /// Waits until this node has applied all entries that were committed before the call, and
    /// returns the offset of an image that includes them. `None` if no leader confirms that in
    /// time; a leader does so for as long as it counts as [working](Self::leader). It writes
    /// nothing, and no proposal waits for it.
    fn read_barrier(&self) -> BoxFuture<Option<Offset>>;

    /// Waits until this node has applied the committed entry at `offset`, and returns the offset of
    /// its own first image that includes it. `None` if the node stops.
    fn applied(&self, offset: Offset) -> BoxFuture<Option<Offset>>;

    /// The image after the last entry that this node has applied.
    fn newest(&self) -> Arc<MetadataImage>;

    /// Returns the last change that was applied at startup, once. Every entry is based on a
    /// committed one, so only this change can have been uncommitted when its leader stopped.
    fn take_last_replayed(&self) -> Option<Replayed>;

    /// The working leader: `None` if the last one elected is silent or has lost its majority.
    fn leader(&self) -> Option<BrokerId>;

    /// Stops the node. The log is closed when the future resolves.
    fn shutdown(&self) -> BoxFuture<()>;
}
