//! The logic of one partition: admission of appends, visibility of reads, and delayed requests.
//!
//! * [`PartitionMachine`]: leadership, high watermark, delayed produce responses and long polls.
//! * [`ProducerStates`]: idempotent producers, with Kafka's snapshot file.
//! * [`LeaderEpochCache`]: the start offset of each leader epoch.
//! * [`FetchSessions`]: incremental fetch sessions (KIP-227).
//! * [`FollowerSession`]: the fetch session of a follower broker.

#![deny(clippy::indexing_slicing)]

mod epochs;
mod error;
mod fetch_session;
mod follower_session;
mod machine;
mod producer_snapshot;
mod producers;
mod purgatory;
mod replicas;
mod role;
mod session_cache;

pub use epochs::{EpochEntry, LeaderEpochCache};
pub use error::PartitionError;
pub use fetch_session::{
    FetchRequestPartition, FetchSession, FetchedState, SessionPartition, TopicRef, dedup_partitions,
};
pub use follower_session::{FollowerSession, ReadAction};
pub use machine::{
    AppendEffect, Isolation, Leadership, LogBounds, Output, PartitionMachine, PartitionRules,
    ReadPlan, ReadRequest, WakeReason,
};
pub use producer_snapshot::{SnapshotError, decode_snapshot, encode_snapshot};
pub(crate) use producers::ProducerUndo;
pub use producers::{
    BATCHES_TO_RETAIN, BatchMetadata, DEFAULT_MAX_PRODUCERS, ProducerBatch, ProducerState,
    ProducerStates, SequenceError, SequenceVerdict,
};
pub use purgatory::{DEFAULT_MAX_WAITERS, Purgatory, RequestId};
pub use replicas::IsrProposal;
pub use session_cache::{
    FetchConclusion, FetchContext, FetchSessions, SessionError, SessionKind, SessionRequest,
};
