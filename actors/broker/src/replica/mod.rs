//! This broker's replicas: applies the cluster metadata to them, and replicates from their leaders.
//!
//! `ReplicaManager` turns each new image into partitions to start, update or stop (`plan.rs`), and
//! assigns those that other brokers lead to replica fetchers (`assignments.rs`, `fetcher.rs`).
//! Their number follows the load (`layout.rs`), so partitions move between them (`claims.rs`).
//! Where it may have missed changes, it compares the disks with the image (`reconcile.rs`). A move
//! between log directories starts in `relocate.rs`, and has an actor (`mover.rs`). An election
//! after a power loss takes reports (`log_reports.rs`), and then a merge of the logs (`merge.rs`).

mod assignments;
mod claims;
mod fetcher;
mod layout;
mod log_reports;
mod manager;
mod merge;
mod mover;
mod placement;
mod plan;
mod reconcile;
pub(crate) mod relocate;

pub(crate) use fetcher::{FETCHER_CLIENT_ID, is_rack_aware};
pub(crate) use manager::{ReplicaHandles, ReplicaManager};
pub use placement::LostDirs;
