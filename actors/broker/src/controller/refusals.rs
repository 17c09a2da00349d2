//! Logs why automatic topic creation failed. Clients retry without learning the reason, so each
//! topic is logged once an hour.

use std::collections::BTreeSet;

use ottla_wire::base::{Tick, TopicName};

use super::AutoCreated;

/// The period after which a topic is logged again.
const PERIOD_MS: u64 = 3_600_000;
/// The maximum number of topics that are logged in one period.
const MAX_TOPICS: usize = 100;

/// The topics whose failed creation was logged in the current period.
#[derive(Debug, Default)]
pub(super) struct CreationFailureLog {
    period_start_ms: u64,
    topics: BTreeSet<TopicName>,
}

impl CreationFailureLog {
    /// Logs the failures in `results` that have not been logged in this period.
    pub(super) fn log(&mut self, results: &[AutoCreated], now: Tick) {
        for (topic, result) in results {
            let Err(refusal) = result else { continue };
            if self.is_new(topic, now) {
                tracing::warn!(topic = &**topic, %refusal, "automatic topic creation failed");
            }
        }
    }

    fn is_new(&mut self, topic: &TopicName, now: Tick) -> bool {
        if now.monotonic_ms >= self.period_start_ms.saturating_add(PERIOD_MS) {
            *self = Self { period_start_ms: now.monotonic_ms, topics: BTreeSet::new() };
        }
        self.topics.len() < MAX_TOPICS && self.topics.insert(topic.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_logged_once_an_hour() {
        let mut logged = CreationFailureLog::default();
        let at = |monotonic_ms| Tick { monotonic_ms, wall_ms: 0 };
        let topic = |n: usize| TopicName::from(format!("t{n}"));
        assert!(logged.is_new(&topic(0), at(5)));
        assert!(!logged.is_new(&topic(0), at(6)));
        assert!(logged.is_new(&topic(0), at(PERIOD_MS)));
        let new = (0..1_000).filter(|n| logged.is_new(&topic(*n), at(PERIOD_MS))).count();
        assert_eq!(new, MAX_TOPICS - 1);
        assert!(!logged.is_new(&topic(5_000), at(2 * PERIOD_MS - 1)));
        assert!(logged.is_new(&topic(5_000), at(2 * PERIOD_MS)));
    }
}
