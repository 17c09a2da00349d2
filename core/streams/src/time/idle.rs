//! Decides how far the watermark of a partition without records may advance.
//!
//! Flink leaves an idle channel out of the minimum until it reports back. Here its task might have
//! died meanwhile, with input piling up. So the task itself moves the watermark up to that of the
//! other partitions, each time after it has seen that its own is still empty.

use ottla_wire::base::Offset;

use super::NO_TIME;
use super::snapshot::Report;

/// How long a partition without records holds others back, unless there is an idle timeout.
pub const DEFAULT_IDLE_TIMEOUT_MS: i64 = 10_000;

/// The history of one channel and its group. Fields that end in `_ms` are wall-clock times.
#[derive(Clone, Debug)]
pub(super) struct Idleness {
    /// When the channel last had a record, or else when its task started.
    pub(super) active_ms: i64,
    /// The end of its partition, and when that was first seen.
    end: Option<Offset>,
    appended_ms: i64,
    /// The watermark when its task started.
    initial: i64,
    /// The highest timestamp in the group.
    highest: Option<i64>,
    /// When `highest` last rose.
    advanced_ms: i64,
    /// When input resumes after a pause, it does not reach all partitions at once. Until this time
    /// the channel follows only to `before_pause`.
    resuming_until_ms: i64,
    before_pause: i64,
}

impl Idleness {
    pub(super) fn new(wall_ms: i64, watermark: i64) -> Self {
        Self {
            active_ms: wall_ms,
            end: None,
            appended_ms: i64::MAX,
            initial: watermark,
            highest: None,
            advanced_ms: wall_ms,
            resuming_until_ms: wall_ms,
            before_pause: NO_TIME,
        }
    }

    /// Notes where the partition ends. The timeout runs from its last append, or a replay would
    /// wait for it anew at the end of each partition.
    pub(super) fn on_end(&mut self, end: Offset, wall_ms: i64) {
        if self.end.replace(end) != Some(end) {
            self.appended_ms = wall_ms;
        }
    }

    /// Returns the watermark that the channel may have if no record was waiting at `wall_ms`.
    pub(super) fn on_snapshot(
        &mut self,
        wall_ms: i64,
        group: Report,
        watermark: i64,
        idle_timeout_ms: Option<i64>,
    ) -> i64 {
        let timeout = idle_timeout_ms.unwrap_or(DEFAULT_IDLE_TIMEOUT_MS);
        if let Some(before) = self.highest.replace(group.highest).filter(|it| *it < group.highest) {
            if wall_ms - self.advanced_ms.max(self.resuming_until_ms) >= timeout / 2 {
                self.resuming_until_ms = wall_ms + timeout / 2;
                self.before_pause = before;
            }
            self.advanced_ms = wall_ms;
        }
        if wall_ms - self.active_ms.min(self.appended_ms) < timeout || group.highest == NO_TIME {
            return watermark;
        }
        if wall_ms < self.resuming_until_ms {
            return self.before_pause;
        }
        let quiet_ms = wall_ms - self.advanced_ms.max(self.active_ms);
        let by_clock = group.highest.max(self.initial) + quiet_ms;
        // Without due work, following the clock would only cause commits.
        let has_work = watermark < group.due && group.due <= by_clock;
        if idle_timeout_ms.is_some() && quiet_ms >= timeout && has_work {
            by_clock
        } else {
            group.highest
        }
    }
}
