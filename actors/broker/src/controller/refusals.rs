//! Tells the log why topics are not created automatically. Clients ask again and again for a topic
//! that is not there, and get no reason: the log has it, once for each topic.

use std::collections::BTreeSet;

use ottla_wire::base::{Tick, TopicName};

use super::AutoCreated;

/// After so long a topic is told of again.
const AGAIN_MS: u64 = 3_600_000;
/// Topics that are told of in that time.
const MOST: usize = 100;

/// The topics that the log knows of.
#[derive(Debug, Default)]
pub(super) struct ToldRefusals {
    since: u64,
    topics: BTreeSet<TopicName>,
}

impl ToldRefusals {
    /// Logs the refusals among these that are new.
    pub(super) fn tell(&mut self, created: &[AutoCreated], now: Tick) {
        for (topic, outcome) in created {
            let Err(refusal) = outcome else { continue };
            if self.is_new(topic, now) {
                tracing::warn!(topic = &**topic, %refusal, "automatic topic creation failed");
            }
        }
    }

    fn is_new(&mut self, topic: &TopicName, now: Tick) -> bool {
        if now.monotonic_ms >= self.since.saturating_add(AGAIN_MS) {
            *self = Self { since: now.monotonic_ms, topics: BTreeSet::new() };
        }
        self.topics.len() < MOST && self.topics.insert(topic.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_told_of_once_an_hour() {
        let mut told = ToldRefusals::default();
        let at = |monotonic_ms| Tick { monotonic_ms, wall_ms: 0 };
        let topic = |n: usize| TopicName::from(format!("t{n}"));
        assert!(told.is_new(&topic(0), at(5)));
        assert!(!told.is_new(&topic(0), at(6)));
        assert!(told.is_new(&topic(0), at(AGAIN_MS)));
        let new = (0..1_000).filter(|n| told.is_new(&topic(*n), at(AGAIN_MS))).count();
        assert_eq!(new, MOST - 1);
        assert!(!told.is_new(&topic(5_000), at(2 * AGAIN_MS - 1)));
        assert!(told.is_new(&topic(5_000), at(2 * AGAIN_MS)));
    }
}
