//! Coordinator state machines: pure, with time as an input.
//!
//! Internal to Ottla: this crate has no stable API.

pub mod group;
pub mod runtime;
pub mod share_partition;
pub mod share_state;
pub mod transaction;
