//! What consumer groups (KIP-848), share groups (KIP-932) and streams groups (KIP-1071) have in
//! common (Kafka: `ModernGroup`). A [`Kind`] adds what differs.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. The coordinator then
//! computes a *target assignment* for that epoch. Each heartbeat moves its member's *current
//! assignment* towards the target: the member first revokes what it must give up, then takes the
//! target's epoch, and gets each new unit once the previous holder has released it.
//!
//! Unlike a classic group, such a group changes at once, and its responses wait for its records.
//! The records of one step share a batch, so a new coordinator never sees half a step.

mod context;
mod erased;
mod grants;
mod group;
mod kind;
mod membership;
mod offsets;
mod reconcile;
mod records;
mod registry;
mod timing;

pub(crate) use context::{Context, Rejection};
pub(crate) use group::{Current, Group, Member, MemberState, Profile};
pub(crate) use kind::{Keys, Kind, Partition, Target};
pub(crate) use membership::{Heartbeat, MAX_STRING_BYTES, STATIC_LEAVE_EPOCH};
pub(crate) use reconcile::Outcome;
pub(super) use records::{by_topic, decode, read_partitions, write_partitions};
pub(crate) use registry::{Entry, Slot};
