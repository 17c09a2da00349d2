//! The partition log: the state machine of a replica in [`partition`], that of a replica fetcher in
//! [`follower`], and segment files, indexes and recovery in [`storage`].
//!
//! Internal to Ottla: this crate has no stable API.

pub mod follower;
pub mod partition;
pub mod storage;
