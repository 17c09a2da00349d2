//! The follower side of replication: the state machine of one replica fetcher.
//!
//! A [`FollowerMachine`] replicates many partitions from one leader, in rounds. It sends one Fetch,
//! turns the response into one batch of [`LogCommand`]s, and fetches again once all of them have
//! been applied. At most one response is therefore in memory, and a follower whose disk hangs stops
//! fetching, which is how its leader notices.
//!
//! A request lists only the partitions whose position has changed, and those outside the ISR, so an
//! idle partition costs neither side anything. Record bytes pass through without being copied.

#![deny(clippy::indexing_slicing)]

mod codec;
mod fetch_size;
mod machine;
mod requests;
mod responses;
mod session;
#[cfg(test)]
mod tests;
mod types;
mod validate;

pub use codec::{Fetched, ReplicaFetch};
pub use machine::FollowerMachine;
pub use types::{
    Assignment, Conditions, FetchFailure, FollowerAction, FollowerConfig, FollowerEvent,
    FollowerOutput, FollowerPosition, LogCommand, PartitionId,
};
