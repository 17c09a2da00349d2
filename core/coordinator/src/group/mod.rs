//! Consumer groups: membership, rebalance, offsets and expiry.
//!
//! A [`GroupCoordinator`] is the state machine for one partition of `__consumer_offsets` (Kafka's
//! `GroupCoordinatorShard`). Calls come in with a [`Waiter`]; responses, appends to the partition
//! and timers go out as [`Output`]s.
//!
//! *Persistent state* is only changed by `GroupCoordinator::apply`, once the record is in the
//! log: during loading and after each successful append. At most one append is in flight; later
//! records are queued for the next one, so they are applied in log order. A call that must see all
//! writes (a deletion, a stable fetch) waits until its group has nothing queued, and every call
//! waits while its group is being deleted.
//!
//! *Volatile state* (joining members, waiters, heartbeats) changes immediately, as in Kafka: a new
//! coordinator starts from the last stored generation and its members.

mod admin;
mod append;
mod calls;
mod coordinator;
mod deferred;
mod expiry;
mod foreign;
mod heartbeat;
mod lag;
mod leave;
mod load;
mod member_memory;
mod membership;
mod offsets;
mod pending_members;
mod rebalance;
mod rebalance_reasons;
mod records;
mod rewrite;
mod scan;
mod state;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use append::AppendFailure;
pub use calls::{Call, Caller, Output, Outputs, Request, Response, Waiter};
pub use coordinator::{GroupCoordinator, GroupSettings};
pub use lag::{Aborted, Lag, LagOffsets, Scan};
pub use load::{LoadedPart, Unreadable};
pub use member_memory::MemberMemory;
pub use records::{
    CommittedOffset, EncodedRecord, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey,
    RecordError,
};
pub use scan::GroupView;
pub use state::GroupState;

/// A group's name (`group.id`).
pub type GroupId = Arc<str>;

/// The id the coordinator gave a member.
pub type MemberId = Arc<str>;

/// The topic that holds groups and offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The partition of `__consumer_offsets` that a group belongs to: the absolute value of Java's
/// `String.hashCode` (0 for the smallest, as Kafka's `Utils.abs` has it) modulo the partitions.
#[must_use]
pub fn partition_for(group: &str, partitions: i32) -> i32 {
    let hash = group
        .encode_utf16()
        .fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive.checked_rem(partitions).unwrap_or(0)
}
