//! The partition log: the state machine of a replica in [`partition`], that of a replica fetcher in
//! [`follower`], segment files, indexes and recovery in [`storage`], and the cleaner's algorithm in
//! [`compaction`].
//!
//! Internal to Ottla: this crate has no stable API.

pub mod compaction;
pub mod follower;
pub mod partition;
pub mod storage;
