//! Log compaction: keeps the latest record of each key, with the results of Kafka's `Cleaner`.
//!
//! ```text
//! log start        first dirty offset         end of the cleanable range
//! |----- clean -----|---------- dirty ----------|-- too young, undecided or active --|
//! ```
//!
//! [`Backlog::assess`] decides whether a log is due, and the [`Scheduler`] orders the logs that
//! are. A [`Pass`] then reads the dirty section into a key map, and rewrites the segments from the
//! log start without the records that the map supersedes. If the map fills up, the pass ends at
//! that offset and the next one continues there.
//!
//! A pass changes no file of the log. It hands each group of rewritten segments to the log's owner
//! as a `Replacement`, oldest first, so after any interruption a value is gone before its tombstone
//! and aborted data before its marker.
//!
//! The same passes drop the finished jobs that a queue would keep beyond its retention; see
//! [`QueueBacklog`].

mod backlog;
mod cursor;
mod error;
mod filter;
mod key_map;
mod mapping;
mod output;
mod pass;
mod queue_backlog;
mod queue_hold;
mod rewriting;
mod scheduler;
mod throttle;
mod transactions;
mod unfinished;

pub use backlog::{Backlog, Due, Plan};
pub use error::CleanError;
pub use pass::{Limits, Pass, PassStats, Step};
pub use queue_backlog::QueueBacklog;
pub use queue_hold::QueueHold;
pub use scheduler::{
    Candidate, Failure, Outcome, Scheduler, SchedulerOutput, SchedulerRules, Summary,
};
pub use throttle::Throttle;
pub use unfinished::Unfinished;

#[cfg(test)]
mod tests;
