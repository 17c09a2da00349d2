//! Groups: membership, rebalance, offsets and expiry.
//!
//! A [`GroupCoordinator`] is the state machine for one partition of `__consumer_offsets` (Kafka's
//! `GroupCoordinatorShard`), run by a [`Runtime`](crate::runtime::Runtime).
//!
//! *Persistent state* changes only when a record or a marker is replayed: during loading, and after
//! each write is committed. A call that must see all writes (a deletion, a stable fetch) waits
//! until its group has none pending, and every call waits while its group is being deleted.
//! Whatever is removed gets a tombstone, because the topic is compacted.
//!
//! *Volatile state* (joining members, waiters, heartbeats) changes immediately, as in Kafka: a new
//! coordinator starts from the last stored generation and its members.
//!
//! That describes offsets and classic groups. The other group types are built on `modern`.

mod admin;
mod calls;
mod cluster;
mod consumer;
mod coordinator;
mod engine_run;
mod expiry;
mod foreign;
mod heartbeat;
mod lag;
pub mod layouts;
mod leave;
mod member_memory;
mod membership;
mod modern;
mod offset_memory;
mod offsets;
mod pending_members;
mod pending_offsets;
mod rebalance;
mod rebalance_reasons;
mod records;
mod recovered;
mod scan;
mod share;
mod state;
mod streams;
mod sync;
#[cfg(test)]
mod tests;
mod transactions;
mod validate;
mod writes;

use std::sync::Arc;

pub use calls::{
    Call, Caller, ClientLibrary, DeletedTopic, Effect, Event, Request, Response, TopicChange,
};
pub use cluster::{Cluster, Topic};
pub use consumer::{Assignor, TopicFilter};
pub use coordinator::{GroupCoordinator, GroupSettings};
pub use engine_run::EngineRun;
pub use expiry::COPY_RENEWAL_MS;
pub use lag::{Aborted, Lag, LagOffsets, Scan};
pub use member_memory::MemberMemory;
pub use offset_memory::OffsetMemory;
pub use records::{
    CommittedOffset, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey, RecordError,
};
pub use recovered::SavedPosition;
pub use scan::GroupView;
pub use share::{ShareRequest, ShareResponse};
pub use state::{GroupState, GroupType};
pub use streams::topics_of_topology;
pub use writes::PendingWrite;

use crate::runtime::{AppendFailure, Outbox, Waiter};
pub use crate::runtime::{EncodedRecord, partition_for};

/// Takes the group coordinator's responses and writes.
type Outputs = Outbox<GroupCoordinator>;

/// A group's name (`group.id`).
pub type GroupId = Arc<str>;

/// The id the coordinator gave a member.
pub type MemberId = Arc<str>;

/// The topic that holds groups and offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
