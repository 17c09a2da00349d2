//! The logic of one partition: admission of appends, visibility of reads, and delayed requests.
//!
//! * [`PartitionMachine`]: leadership, high watermark, delayed produce responses and long polls.
//! * [`ProducerStates`]: idempotent producers, with Kafka's snapshot file.
//! * [`LeaderEpochCache`]: the start offset of each leader epoch.
//! * [`FetchSessions`]: incremental fetch sessions (KIP-227).
//! * [`FollowerSession`]: the fetch session of a follower broker.

#![deny(clippy::indexing_slicing)]

mod epochs;
mod fetch_session;
mod follower_session;
mod machine;
mod producer_snapshot;
mod producers;
mod purgatory;
mod refusal;
mod replicas;
mod role;
mod session_cache;

pub use epochs::{EpochEntry, LeaderEpochCache};
pub use fetch_session::{
    FetchRequestPartition, FetchSession, FetchedState, SessionPartition, TopicRef, each_once,
};
pub use follower_session::{Finding, FollowerSession};
pub use machine::{
    AppendEffect, Isolation, Leadership, LogBounds, Output, PartitionMachine, PartitionRules,
    ReadPlan, ReadRequest, WakeReason,
};
pub use producer_snapshot::{SnapshotError, decode_snapshot, encode_snapshot};
pub(crate) use producers::Before;
pub use producers::{
    BATCHES_TO_RETAIN, BatchMetadata, DEFAULT_MAX_PRODUCERS, ProducerBatch, ProducerState,
    ProducerStates, SequenceError, SequenceVerdict,
};
pub use purgatory::{DEFAULT_MAX_WAITERS, Purgatory, RequestId};
pub use refusal::Refusal;
pub use replicas::InSync;
pub use session_cache::{
    FetchConclusion, FetchContext, FetchSessions, SessionError, SessionKind, SessionRequest,
};
