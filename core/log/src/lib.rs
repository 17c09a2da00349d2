//! The partition log: the state machine of a replica in [`partition`], that of a replica fetcher in
//! [`follower`], segment files, indexes and recovery in [`storage`], and the cleaner's algorithm in
//! [`compaction`]. [`mirror`] copies partitions from another cluster.
//!
//! Internal to Ottla: this crate has no stable API.

pub mod compaction;
pub mod follower;
pub mod mirror;
mod os;
pub mod partition;
pub mod storage;
