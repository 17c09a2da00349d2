//! Ids, quantities and time: the basic types that all other modules use.

mod address;
mod backoff;
mod fair_queue;
pub mod fields;
mod hash;
mod ids;
mod log_limit;
mod planted;
mod principal;
mod retriable;
mod thread;
mod tick;
mod user_groups;
mod validation;
mod wheel;

pub use address::host_and_port;
pub use backoff::Backoff;
pub use fair_queue::{FairQueue, GrantId, TransferProgress};
pub use hash::{HashMap, HashSet, SeededState, seed_hashes};
pub use ids::{
    BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicName, TopicPartition,
};
pub use log_limit::LogLimit;
pub use planted::Bug;
#[cfg(debug_assertions)]
pub use planted::plant;
pub use principal::Principal;
pub use retriable::Retriable;
pub use thread::{allow_blocking, may_block, without_blocking};
pub use tick::Tick;
pub use user_groups::{GroupDigest, UserGroups};
pub use validation::{enable_validation, is_validating};
pub use wheel::{TimerId, TimerWheel};

/// The leader epoch with which a mirror commits group offsets, so that they can be told from those
/// committed in its own cluster. OffsetFetch shows it only to a mirror.
pub const COPIED_OFFSET_EPOCH: i32 = -1040;
