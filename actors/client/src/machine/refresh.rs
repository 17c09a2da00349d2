//! Schedules the metadata refreshes of a producer or a consumer.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_wire::base::TopicName;

/// A refresh to send.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refresh {
    /// The topics whose metadata is missing or has proved wrong.
    pub(crate) topics: BTreeSet<TopicName>,
    /// Whether the refresh must cover all topics that the client uses.
    pub(crate) is_full: bool,
}

/// Decides when to refresh. All times are in monotonic milliseconds.
#[derive(Debug)]
pub(crate) struct RefreshSchedule {
    backoff_ms: u64,
    max_age_ms: u64,
    topics: BTreeSet<TopicName>,
    /// Whether the refresh in flight is a full one; `None` if there is none.
    in_flight: Option<bool>,
    not_before: u64,
    /// When the next full refresh is due. A refresh of some topics does not postpone it.
    full_at: u64,
}

impl RefreshSchedule {
    pub(crate) fn new(backoff: Duration, max_age: Duration) -> Self {
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            backoff_ms: milliseconds(backoff),
            max_age_ms: milliseconds(max_age),
            topics: BTreeSet::new(),
            in_flight: None,
            not_before: 0,
            full_at: u64::MAX,
        }
    }

    /// Asks for the metadata of these topics.
    pub(crate) fn request(&mut self, topics: impl IntoIterator<Item = TopicName>) {
        self.topics.extend(topics);
    }

    /// Asks for a full refresh by this time.
    pub(crate) fn request_full(&mut self, by: u64) {
        self.full_at = self.full_at.min(by);
    }

    /// Lets the next refresh begin at once.
    pub(crate) fn skip_backoff(&mut self) {
        self.not_before = 0;
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// When the next refresh is due.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let wanted_at = if self.topics.is_empty() { self.full_at } else { 0 };
        Some(wanted_at.max(self.not_before)).filter(|at| *at < u64::MAX && !self.is_in_flight())
    }

    /// Returns the refresh that is due. Call [`Self::finish`] when it has ended.
    pub(crate) fn start(&mut self, now: u64) -> Option<Refresh> {
        self.next_deadline().filter(|at| *at <= now)?;
        let is_full = self.full_at <= now;
        if is_full {
            self.full_at = u64::MAX;
        }
        self.request_full(now.saturating_add(self.max_age_ms));
        self.in_flight = Some(is_full);
        Some(Refresh { topics: std::mem::take(&mut self.topics), is_full })
    }

    /// Ends the refresh in flight. A full one that has failed is repeated after the backoff.
    pub(crate) fn finish(&mut self, now: u64, has_failed: bool) {
        if self.in_flight.take() == Some(true) && has_failed {
            self.request_full(now);
        }
        self.not_before = now.saturating_add(self.backoff_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_for_a_missing_topic_do_not_postpone_the_full_refresh() {
        let mut schedule = RefreshSchedule::new(Duration::from_millis(100), Duration::from_secs(1));
        assert_eq!(schedule.next_deadline(), None);
        let mut full = Vec::new();
        for now in (0..3_000).step_by(50) {
            schedule.request(["missing".into()]);
            let Some(refresh) = schedule.start(now) else { continue };
            assert_eq!((now % 100, schedule.start(now)), (0, None));
            full.extend(refresh.is_full.then_some(now));
            schedule.finish(now, now == 1_000);
        }
        assert_eq!(full, [1_000, 1_100, 2_100]);
    }
}
