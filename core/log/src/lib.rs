//! The partition log: the leader and follower state machines in [`partition`], and segment files,
//! indexes and recovery in [`storage`].
//!
//! Internal to Ottla: this crate has no stable API.

pub mod partition;
pub mod storage;
