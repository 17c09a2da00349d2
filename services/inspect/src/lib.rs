//! The read models and actions that the commands, `top`, `doctor` and the HTTP API share.
//! Everything here asks through a client, and so sees and changes only what that client may.
//!
//! Internal to Ottla: this crate has no stable API.

pub mod acls;
pub mod bucket;
pub mod doctor;
mod error;
mod fetch;
pub mod groups;
pub mod growth;
pub mod hidden;
pub mod history;
pub mod internal;
pub mod lag;
pub mod mirrors;
pub mod new_queue;
mod nodes;
pub mod planning;
pub mod probe;
pub mod problems;
pub mod queues;
pub mod records;
pub mod recoveries;
pub mod redrive;
pub mod resets;
pub mod sample;
pub mod setting_names;
pub mod share_offsets;
pub mod space;
pub mod spelled;
pub mod state;
pub mod status;
mod topics;
pub mod transactions;
pub mod trim;
pub mod uncommitted;
pub mod users;
pub mod views;
pub mod waiting_jobs;

pub use error::{Error, OUTDATED};
pub use fetch::Reader;

/// Formats a count with its noun: `1 partition`, `3 partitions`.
pub fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// The wall-clock time, in milliseconds since the epoch.
pub fn now_ms() -> i64 {
    ottla_runtime::now().wall_ms
}
