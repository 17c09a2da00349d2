//! Replication throttling (KIP-73): limits how fast out-of-sync replicas are copied, if a rate is
//! configured.
//!
//! `leader.replication.throttled.rate` and `follower.replication.throttled.rate` are in bytes per
//! second per broker. They apply to the replicas listed in the topic settings
//! `leader.replication.throttled.replicas` and `follower.replication.throttled.replicas`, which
//! hold `*` or `partition:broker` pairs. In-sync replicas are never throttled, because producers
//! wait for them.
//!
//! `replica.alter.log.dirs.io.max.bytes.per.second` throttles copies between the log directories of
//! one broker.
//!
//! The [`ReassignmentRate`] is independent of these. It needs no lists, because it applies to just
//! the replicas that a reassignment is adding.

use std::time::Duration;

use ottla_config::{Settings, stored_items};
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{BrokerId, TopicPartition};
use parking_lot::{Mutex, MutexGuard};

/// The kind of replication traffic that is throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Leader,
    Follower,
    /// Copies between the log directories of one broker, for all topics.
    Directories,
}

impl Side {
    /// Whether the topic's settings list the replica of `partition` on `broker` as throttled.
    pub(crate) fn covers(
        self,
        image: &MetadataImage,
        broker: BrokerId,
        partition: &TopicPartition,
    ) -> bool {
        let names = |entry: &str| {
            entry == "*"
                || entry.split_once(':').is_some_and(|(index, id)| {
                    (index.parse(), id.parse()) == (Ok(partition.partition), Ok(broker.0))
                })
        };
        self.listed(image, partition).any(names)
    }

    /// The entries of the topic's list of throttled replicas.
    fn listed<'a>(
        self,
        image: &'a MetadataImage,
        partition: &TopicPartition,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let config = image.config(&ConfigResource::topic(&partition.topic));
        config.into_iter().flat_map(move |config| stored_items(config, self.keys().1))
    }

    /// Returns the keys of two settings: the broker's throttle rate, and the topic's list of
    /// throttled replicas.
    fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Leader => {
                ("leader.replication.throttled.rate", "leader.replication.throttled.replicas")
            }
            Self::Follower => {
                ("follower.replication.throttled.rate", "follower.replication.throttled.replicas")
            }
            Self::Directories => ("replica.alter.log.dirs.io.max.bytes.per.second", ""),
        }
    }
}

/// Tracks how many bytes one broker has copied in excess of its throttle rate.
#[derive(Debug)]
pub(crate) struct Throttle {
    side: Side,
    ahead: Mutex<Ahead>,
}

#[derive(Debug, Default)]
struct Ahead {
    bytes: f64,
    at_ms: u64,
}

impl Ahead {
    /// Subtracts what `rate` has allowed since the last call.
    fn settle(&mut self, rate: f64) {
        let now_ms = monotonic_ms();
        let passed = now_ms.saturating_sub(self.at_ms) as f64 / 1_000.0;
        self.bytes = (self.bytes - passed * rate).max(0.0);
        self.at_ms = now_ms;
    }
}

/// A throttle together with its currently configured rate, in bytes per second.
pub(crate) struct Limit<'a> {
    throttle: &'a Throttle,
    image: &'a MetadataImage,
    broker: BrokerId,
    pub(crate) rate: f64,
}

impl Throttle {
    pub(crate) fn new(side: Side) -> Self {
        Self { side, ahead: Mutex::default() }
    }

    /// Returns the rate limit for `broker`, or `None` if no rate is configured.
    pub(crate) fn limit<'a>(
        &'a self,
        image: &'a MetadataImage,
        broker: BrokerId,
    ) -> Option<Limit<'a>> {
        let of = |resource| image.setting::<i64>(&resource, self.side.keys().0);
        let own = of(ConfigResource::broker(broker));
        let rate = own.or_else(|| of(ConfigResource::all_brokers()))? as f64;
        // A rate of 0 is a valid limit: it stops throttled copying until the rate is changed.
        Some(Limit { throttle: self, image, broker, rate })
    }
}

impl Limit<'_> {
    /// Whether the topic's settings list this broker's replica of `partition` as throttled.
    pub(crate) fn covers(&self, partition: &TopicPartition) -> bool {
        self.throttle.side.covers(self.image, self.broker, partition)
    }

    /// Whether this leader throttles what it sends to `follower`.
    ///
    /// Reassignment tools list the old replicas as leaders, and the new ones as followers. Such
    /// lists are not meant for an old replica that catches up after a restart.
    pub(crate) fn covers_follower(&self, partition: &TopicPartition, follower: BrokerId) -> bool {
        let image = self.image;
        let Some(state) = image.partition(&partition.topic, partition.partition) else {
            return false;
        };
        let is_bystander = || {
            !state.adding_replicas.contains(&follower)
                && Side::Leader.listed(image, partition).next() != Some("*")
                && Side::Follower.listed(image, partition).next().is_some()
                && !Side::Follower.covers(image, follower, partition)
        };
        !state.isr.contains(&follower) && self.covers(partition) && !is_bystander()
    }

    /// Returns how long throttled copying must pause before checking again, or `None` if it may
    /// proceed.
    pub(crate) fn wait(&self) -> Option<Duration> {
        const LOOK_AGAIN: f64 = 1.0;
        let seconds = (self.settled().bytes / self.rate).min(LOOK_AGAIN);
        // A rate of 0 allows no copying and makes the division meaningless, so wait for the longest
        // pause.
        let seconds = if self.rate > 0.0 { seconds } else { LOOK_AGAIN };
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.max(0.001)))
    }

    /// Counts `bytes` that were copied against the throttle rate.
    pub(crate) fn spend(&self, bytes: usize) {
        self.settled().bytes += bytes as f64;
    }

    /// Locks and returns the count of excess bytes, after subtracting what the rate has allowed
    /// since the last call.
    fn settled(&self) -> MutexGuard<'_, Ahead> {
        let mut ahead = self.throttle.ahead.lock();
        ahead.settle(self.rate);
        ahead
    }
}

/// Limits what a broker sends, or what it receives, for replicas that are being added.
#[derive(Debug, Default)]
pub(crate) struct ReassignmentRate(Mutex<Ahead>);

impl ReassignmentRate {
    /// The bytes per second for the balancer's moves, unless a rate is set.
    const DEFAULT: i64 = 50_000_000;
    /// How many seconds a copy may be ahead. If each small fetch caused a pause, the new replica of
    /// a busy partition would never reach the high watermark.
    const BURST_SECONDS: f64 = 0.005;

    fn configured(settings: &Settings) -> Option<i64> {
        settings.ottla_reassignment_command_rate.or(settings.ottla_reassignment_rate)
    }

    /// Whether the rate can apply to any replica.
    pub(crate) fn is_in_use(settings: &Settings, image: &MetadataImage) -> bool {
        image.balancer_move_count() > 0 || Self::configured(settings).is_some()
    }

    /// Whether the rate applies to the replica of `partition` on `follower`.
    pub(crate) fn covers(
        settings: &Settings,
        image: &MetadataImage,
        partition: &TopicPartition,
        follower: BrokerId,
    ) -> bool {
        let reason = || image.move_reason(image.topic(&partition.topic)?.id, partition.partition);
        let state = image.partition(&partition.topic, partition.partition);
        state
            .is_some_and(|it| it.adding_replicas.contains(&follower) && !it.isr.contains(&follower))
            && (Self::configured(settings).is_some() || reason().is_some())
    }

    /// Counts `bytes` that were copied, and returns how long copying must pause.
    pub(crate) fn spend(&self, settings: &Settings, bytes: usize) -> Option<Duration> {
        let rate = Self::configured(settings).unwrap_or(Self::DEFAULT) as f64;
        let mut ahead = self.0.lock();
        ahead.settle(rate);
        ahead.bytes += bytes as f64;
        let seconds = ahead.bytes / rate - Self::BURST_SECONDS;
        // The rate may be raised during a long pause.
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.clamp(0.001, 1.0)))
    }

    /// Returns how long copying must pause.
    pub(crate) fn wait(&self, settings: &Settings) -> Option<Duration> {
        self.spend(settings, 0)
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::{ConfigRecord, MetadataRecord, ResourceType};

    use super::*;

    fn set(kind: ResourceType, resource: &str, name: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config(ConfigRecord {
            resource_type: kind.code(),
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        })
    }

    #[test]
    fn small_copies_do_not_pause_for_the_reassignment_rate() {
        let settings = Settings::with([("ottla.reassignment.rate", "1000000")]).expect("valid");
        let rate = ReassignmentRate::default();
        assert_eq!(rate.spend(&settings, 1_000), None);
        assert_eq!(rate.spend(&settings, 2_000_000), Some(Duration::from_secs(1)));
    }

    #[test]
    fn copies_wait_for_their_rate_where_a_topic_names_them() {
        let (rate, replicas) = Side::Follower.keys();
        let throttle = Throttle::new(Side::Follower);
        let nobody = MetadataImage::default();
        assert!(throttle.limit(&nobody, BrokerId(2)).is_none());

        let records = [
            set(ResourceType::Broker, "2", rate, "1000"),
            set(ResourceType::Topic, "some", replicas, "0:1,1:2"),
            set(ResourceType::Topic, "all", replicas, "*"),
        ];
        let image = MetadataImage::default().apply(&records).expect("the records apply").0;
        assert!(throttle.limit(&image, BrokerId(1)).is_none());
        let limit = throttle.limit(&image, BrokerId(2)).expect("a rate");
        let named = [("some", 0), ("some", 1), ("all", 7), ("none", 0)]
            .map(|(topic, index)| limit.covers(&TopicPartition::new(topic, index)));
        assert_eq!(named, [false, true, true, false]);

        assert_eq!(limit.wait(), None);
        limit.spend(500);
        let pause = limit.wait().expect("half a second's worth was copied");
        assert!(pause <= Duration::from_millis(500), "{pause:?}");
    }
}
