//! A topic partition as one share group consumes it.

mod statistics;

pub use statistics::QueueStatistics;
