//! Stream processing without I/O: the DSL, its operators, the stores, and the task that runs them.
//!
//! Internal to Ottla: only what `ottla::streams` re-exports is a stable API.
//!
//! ```text
//! dsl ─► Plan ─► Task: input batches ─► operators ─► output and changelog batches
//!                                          └─► Store
//! ```
//!
//! An operator is a closure that calls its successors. It keeps all state in the stores of the task
//! that calls it, so all threads share one plan, and a rollback of the stores is complete.

pub mod assignment;
pub mod driver;
pub mod dsl;
mod encoding;
pub mod fault;
mod key_order;
pub mod layout;
pub mod origin;
pub mod partitioners;
pub mod placement;
pub mod plan;
pub mod query;
pub mod store;
pub mod task;
#[cfg(test)]
mod tests;
pub mod time;

/// Converts to milliseconds, capped so that sums of a few durations and a timestamp fit an `i64`.
#[must_use]
pub fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).map_or(MAX_TIME, |ms| ms.min(MAX_TIME))
}

/// The highest event time and the longest duration, in milliseconds: 18 million years.
const MAX_TIME: i64 = i64::MAX / 16;
