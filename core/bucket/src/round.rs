//! The decisions of the broker that coordinates the rounds of uploads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{Backoff, BrokerId, LeaderEpoch, TopicPartition};

use crate::{Catalog, Changes, LogChange, LogKey};

/// The longest time for which a broker pauses writes, whatever the coordinator asks for.
pub const MAX_PAUSE: Duration = Duration::from_secs(8);
/// The limit of a pause while the brokers answer quickly.
const MIN_PAUSE_LIMIT: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::from_millis(250, 10_000);

/// How a round has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// All that was due is in the bucket.
    Complete,
    /// It has made progress, and more is waiting.
    Backlog,
    /// Something went wrong.
    Failed,
}

/// What the next round learns from the earlier ones.
#[derive(Debug, Default)]
pub struct Pacing {
    last_cut: Duration,
    incomplete_rounds: u32,
    asks_quorum_in_pause: bool,
}

impl Pacing {
    /// The time after which a broker resumes writes without the coordinator, which voids the
    /// restore point. It follows the last cut, so that slow clusters get their points too.
    #[must_use]
    pub fn pause_limit(&self) -> Duration {
        (4 * self.last_cut).clamp(MIN_PAUSE_LIMIT, MAX_PAUSE)
    }

    /// Whether the quorum must confirm the metadata while writes are paused. That lengthens the
    /// pause, but unlike a confirmation afterwards it works while the metadata keeps changing.
    #[must_use]
    pub fn asks_quorum_in_pause(&self) -> bool {
        self.asks_quorum_in_pause
    }

    /// The number of rounds since the last complete one.
    #[must_use]
    pub fn incomplete_rounds(&self) -> u32 {
        self.incomplete_rounds
    }

    /// All brokers have paused and cut within `elapsed`, be it in time or not.
    pub fn on_cut(&mut self, elapsed: Duration) {
        self.last_cut = elapsed;
    }

    /// The metadata has changed between a cut and its confirmation.
    pub fn on_metadata_race(&mut self) {
        self.asks_quorum_in_pause = true;
    }

    /// A round has ended.
    pub fn on_ended(&mut self, ending: Ending) {
        if ending == Ending::Complete {
            self.incomplete_rounds = 0;
            self.asks_quorum_in_pause = false;
        } else {
            self.incomplete_rounds = self.incomplete_rounds.saturating_add(1);
        }
    }

    /// The time until the next round, after one that has taken `elapsed`.
    #[must_use]
    pub fn delay(&self, ending: Ending, interval: Duration, elapsed: Duration) -> Duration {
        match ending {
            Ending::Complete => interval.saturating_sub(elapsed),
            Ending::Backlog => Duration::ZERO,
            Ending::Failed => BACKOFF.delay(self.incomplete_rounds).min(interval),
        }
    }
}

/// The leader epochs of the partitions that a broker leads, by topic id and partition index.
pub type Leaderships = BTreeMap<String, BTreeMap<i32, i32>>;

/// Adds a partition to `led`.
pub fn note_leadership(led: &mut Leaderships, key: LogKey, epoch: LeaderEpoch) {
    led.entry(key.topic_id.to_string()).or_default().insert(key.partition, epoch.0);
}

/// The uploads of one round, checked against the metadata of its cut.
#[derive(Debug)]
pub struct Collected<'a> {
    image: &'a MetadataImage,
    /// The logs whose leaders have reported.
    reported: BTreeSet<LogKey>,
    changes: Changes,
}

impl<'a> Collected<'a> {
    /// `image` must not be older than the catalog that the round is planned on.
    #[must_use]
    pub fn new(image: &'a MetadataImage) -> Self {
        Self { image, reported: BTreeSet::new(), changes: Changes::default() }
    }

    /// Adds what `broker` has uploaded as the rightful leader. One that has been replaced would
    /// take its successor's records for a divergence, and drop them.
    pub fn add(&mut self, broker: BrokerId, led: &Leaderships, mut changes: Changes) {
        let mut confirmed = BTreeSet::new();
        for topic in self.image.topics() {
            let Some(epochs) = led.get(&topic.id.to_string()) else { continue };
            for (partition, state) in (0..).zip(&topic.partitions) {
                if state.leader == broker && epochs.get(&partition) == Some(&state.leader_epoch.0) {
                    confirmed.insert(LogKey { topic_id: topic.id, partition });
                }
            }
        }
        // A leader with older or newer metadata may have left out records that the point needs.
        for change in changes.logs.iter().filter(|change| change.is_exclusion()) {
            let topic = self.image.topic_by_id(change.key.topic_id);
            if !topic.is_some_and(|it| self.image.is_excluded_from_backup(&it.name)) {
                confirmed.remove(&change.key);
            }
        }
        changes.logs.retain(|change| confirmed.contains(&change.key));
        self.changes.merge(changes);
        self.reported.append(&mut confirmed);
    }

    /// The partitions that a restore point needs, and whose leaders have not reported, sorted.
    #[must_use]
    pub fn missing(&self) -> Vec<TopicPartition> {
        let mut missing = Vec::new();
        for topic in self.image.topics() {
            for (partition, _) in (0..).zip(&topic.partitions) {
                if !self.reported.contains(&LogKey { topic_id: topic.id, partition }) {
                    missing.push(TopicPartition::new(topic.name.clone(), partition));
                }
            }
        }
        missing.retain(|it| !self.image.is_excluded_from_backup(&it.topic));
        missing.sort();
        missing
    }

    /// The changes to commit, with the removal of the logs of `base` that are no longer wanted.
    #[must_use]
    pub fn into_changes(self, base: &Catalog, is_backup_enabled: bool) -> Changes {
        let Self { image, mut changes, .. } = self;
        let is_wanted = |key: &LogKey| match is_backup_enabled {
            true => image.topic_by_id(key.topic_id).is_some(),
            false => image.tiered_range(key.topic_id, key.partition).is_some(),
        };
        // Leaders report the excluded logs in every round.
        let is_repeated = |change: &LogChange| {
            change.is_exclusion()
                && base.log(change.key).is_some_and(|it| it.is_excluded() && it.end == change.end)
        };
        changes.logs.retain(|change| is_wanted(&change.key) && !is_repeated(change));
        changes.removed = base.logs.keys().copied().filter(|key| !is_wanted(key)).collect();
        changes
    }
}

#[cfg(test)]
#[path = "round_tests.rs"]
mod tests;
