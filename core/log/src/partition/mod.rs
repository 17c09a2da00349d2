//! The logic of one partition: admission of appends, visibility of reads, and delayed requests.
//!
//! * [`PartitionMachine`]: leadership, high watermark, delayed produce responses and long polls.
//! * [`ReadView`]: a copy of what is readable, for other threads.
//! * [`ProducerStates`]: idempotent and transactional producers, with Kafka's snapshot file.
//! * [`UnstableOffsets`]: the transactions that hold back the last stable offset.
//! * [`Verifications`]: transactional writes that wait for their coordinator's confirmation.
//! * [`LeaderEpochCache`]: the start offset of each leader epoch.
//! * [`FetchSessions`]: incremental fetch sessions (KIP-227).
//! * [`FollowerSession`]: the fetch session of a follower broker.
//!
//! Sequence checks and offset assignment belong to `PartitionLog`, not to `PartitionMachine`. An
//! append is then one synchronous call, and the state behind those checks always matches the log,
//! so a restarted partition has nothing to reconcile. `PartitionMachine` keeps only state that is
//! not stored in files.
//!
//! A follower joins the ISR when it has reached both the high watermark and the start of the
//! leader's epoch, and only under the broker epoch that it fetched with (KIP-903). Fetches in a
//! follower's session name only partitions that have changed, so idle partitions cause no work for
//! the leader or the follower.

#![deny(clippy::indexing_slicing)]

mod deletions;
mod durability;
mod epochs;
mod error;
mod expired;
mod fetch_session;
mod follower_session;
mod machine;
mod mirroring;
mod producer_history;
mod producer_snapshot;
mod producers;
mod purgatory;
mod read_view;
mod replicas;
mod resignation;
mod role;
mod session_cache;
mod tiered_history;
mod transactions;
mod validate;
mod verification;

pub(crate) use epochs::EpochEntry;
pub use epochs::LeaderEpochCache;
pub use error::PartitionError;
pub use expired::Expired;
pub use fetch_session::{FetchRequestPartition, FetchedState, TopicRef, dedup_partitions};
pub use follower_session::{FollowerSession, ReadAction};
pub use machine::{
    AppendEffect, Isolation, IsrProposal, Leadership, LogBounds, LongPoll, Output,
    PartitionMachine, PartitionRules, PendingAck, ReadPlan, ReadRequest, WakeReason,
};
pub use mirroring::Writers;
pub(crate) use producer_history::ProducerHistory;
pub(crate) use producer_snapshot::encode_snapshot;
pub use producer_snapshot::{SnapshotError, decode_snapshot};
pub use producers::{BatchMetadata, LastRecord, ProducerState, ProducerStates, SequenceError};
pub(crate) use producers::{ProducerBatch, ProducerUndo, SequenceVerdict};
pub use purgatory::{DEFAULT_MAX_WAITERS, RequestId};
pub use read_view::ReadView;
pub use replicas::ReplicaProgress;
pub use session_cache::{
    FetchConclusion, FetchContext, FetchSessions, SessionError, SessionKind, SessionRequest,
};
pub use tiered_history::TieredHistory;
pub use transactions::{AbortedTxn, CompletedTxn, TransactionChange, UnstableOffsets};
pub use verification::{Ticket, Verification, Verifications, Write, is_transient_verdict};
