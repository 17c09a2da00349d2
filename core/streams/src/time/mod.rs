//! Event time across partitions and tasks.
//!
//! ```text
//! input ─ channel ─► gate: repartition ═ topic ═ channel ─► gate: window ─ channel ─► gate …
//! ```
//!
//! As in Flink, a step that depends on time has an input gate, with one channel for each place that
//! its records come from. Its watermark is the minimum over those channels. The first channel on a
//! record's way measures the partition time: the highest timestamp so far. That time travels with
//! the record and decides whether it is late, while the watermark closes windows.
//!
//! A task publishes its watermarks as the metadata of its committed offsets. So they are part of
//! its transaction, they survive a restart of a task without stores, and repartition topics hold
//! nothing that an earlier release would misread. Other tasks read them in a [`Snapshot`].

mod barrier;
mod delivery;
mod graph;
mod history;
mod idle;
mod snapshot;
mod watermarks;

pub(crate) use barrier::TableBarrier;
pub use graph::TimeGraph;
pub(crate) use graph::{Lag, Lineage, Route, TableLookup, Target};
pub(crate) use history::{TableHistory, version_choice};
pub use idle::DEFAULT_IDLE_TIMEOUT_MS;
pub use snapshot::{PartitionProgress, Snapshot};
pub use watermarks::Watermark;
pub(crate) use watermarks::Watermarks;

/// The time of a channel that has had no record.
pub(crate) const NO_TIME: i64 = -1;
