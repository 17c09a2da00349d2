//! The client's state machines, without I/O: partitioning, batching, fetching and group membership.
//!
//! `Accumulator` is the producer: it turns records into batches and requests, and responses into
//! results. `Fetcher` is the fetch side of a consumer: it turns positions into requests, and
//! responses into records. `Membership` runs the group protocol. [`assignor`] assigns partitions
//! to group members as Kafka's assignors do. `Metadata` caches the partition leaders.
//! [`transactor`] runs a producer's transactions, and `ShareFetcher` a share consumer's sessions.
#![deny(clippy::indexing_slicing)]

pub mod accumulator;
pub mod assignor;
pub mod fetcher;
pub mod membership;
mod metadata;
mod murmur2;
mod partitioner;
mod random;
mod refresh;
pub(crate) mod share;
pub mod transactor;

pub(crate) use accumulator::Accumulator;
pub(crate) use fetcher::Fetcher;
pub use metadata::EPOCH_JUMP;
pub(crate) use metadata::{Endpoint, LeaderHint, Metadata, by_topic};
pub(crate) use murmur2::murmur2;
pub(crate) use partitioner::Partitioner;
pub use partitioner::{Strategy, partition_for_key};
pub(crate) use random::Random;
pub(crate) use refresh::{Refresh, RefreshSchedule};

#[cfg(test)]
mod testing;
