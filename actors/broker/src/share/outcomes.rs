//! Counts the records that have left a share partition, and logs those that were not accepted.

use ottla_coordinator::share_partition::{Exits, Reason};
use ottla_wire::base::{LogLimit, Tick, TopicPartition};

use super::WARNING_INTERVAL_MS;

/// Outlives the loads of the share partition.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) exits: Exits,
    /// The Unix time at which a record was last dropped, or 0.
    pub(super) dropped_at_ms: i64,
    unlogged: Exits,
    log_limit: LogLimit<WARNING_INTERVAL_MS>,
}

impl Outcomes {
    pub(super) fn add(&mut self, now: Tick, exits: Exits) {
        self.exits += exits;
        self.unlogged += Exits { accepted: 0, ..exits };
        if exits.dropped.iter().any(|count| *count > 0) {
            self.dropped_at_ms = now.wall_ms;
        }
    }

    /// Logs the first records at once, and then sums per interval.
    pub(super) fn log_if_due(&mut self, now: Tick, group: &str, partition: &TopicPartition) {
        if self.unlogged.total() > 0 && self.log_limit.allows(now.monotonic_ms) {
            self.log(group, partition);
        }
    }

    pub(super) fn log(&mut self, group: &str, partition: &TopicPartition) {
        let exits = std::mem::take(&mut self.unlogged);
        for reason in Reason::ALL {
            let why = reason.message();
            if let count @ 1.. = exits.dropped[reason as usize] {
                tracing::warn!(group, %partition, count, "dropped queued records: {why}");
            }
            if let count @ 1.. = exits.dead_lettered[reason as usize] {
                tracing::info!(group, %partition, count, "wrote dead letters: {why}");
            }
        }
    }
}
