//! This broker's replicas: what the metadata says about them, carried out.
//!
//! `ReplicaManager` turns each new image into partitions that are started, changed or stopped.
//! What other brokers lead is followed by its fetchers. A replica that is to lie in another log
//! directory is copied there by a task of its own (`relocate.rs`).

mod dirs;
mod fetcher;
mod log_reports;
mod manager;
mod plan;
pub(crate) mod relocate;
mod round;

pub use dirs::LostDirs;
pub(crate) use fetcher::{FetcherHandles, Fetchers};
pub(crate) use manager::{ReplicaHandles, ReplicaManager};
