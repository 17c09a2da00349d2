//! How fast replicas that are not in sync may be copied, where somebody has set that (KIP-73).
//!
//! `leader.replication.throttled.rate` and `follower.replication.throttled.rate` are bytes a second
//! of a broker. They count for what the settings of a topic name:
//! `leader.replication.throttled.replicas` and its counterpart are `*`, or pairs of a partition and
//! a broker. Replicas in sync are never held up: producers wait for them.
//!
//! `replica.alter.log.dirs.io.max.bytes.per.second` does the same for copies between directories.

use std::time::Duration;

use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{BrokerId, TopicPartition};
use parking_lot::{Mutex, MutexGuard};

/// Who is held up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Leader,
    Follower,
    /// Copies between the log directories of one broker, of whatever topic.
    Directories,
}

impl Side {
    /// The settings of the broker and of the topic.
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

/// What one broker has copied beyond its rate.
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

/// The rate in force now.
pub(crate) struct Limit<'a> {
    throttle: &'a Throttle,
    image: &'a MetadataImage,
    broker: BrokerId,
    rate: f64,
}

impl Throttle {
    pub(crate) fn new(side: Side) -> Self {
        Self { side, ahead: Mutex::default() }
    }

    /// What `broker` has to keep to; none if nobody has set a rate.
    pub(crate) fn limit<'a>(
        &'a self,
        image: &'a MetadataImage,
        broker: BrokerId,
    ) -> Option<Limit<'a>> {
        let of = |resource| image.config(&resource)?.get(self.side.keys().0)?.parse::<f64>().ok();
        let own = of(ConfigResource::broker(broker));
        let rate = own.or_else(|| of(ConfigResource::all_brokers()))?;
        // one that is set to 0 stops copies until it is changed
        Some(Limit { throttle: self, image, broker, rate })
    }
}

impl Limit<'_> {
    /// Whether a partition's settings name it for this broker.
    pub(crate) fn covers(&self, partition: &TopicPartition) -> bool {
        let config = self.image.config(&ConfigResource::topic(&partition.topic));
        let listed = config.and_then(|config| config.get(self.throttle.side.keys().1));
        let names = |entry: &str| {
            entry.trim() == "*"
                || entry.trim().split_once(':').is_some_and(|(index, broker)| {
                    (index.parse(), broker.parse()) == (Ok(partition.partition), Ok(self.broker.0))
                })
        };
        listed.is_some_and(|listed| listed.split(',').any(names))
    }

    /// How long copies have to wait, if they have to.
    pub(crate) fn wait(&self) -> Option<Duration> {
        const LOOK_AGAIN: f64 = 1.0;
        let seconds = (self.settled().bytes / self.rate).min(LOOK_AGAIN);
        // without a rate there is nothing to divide by, and nothing to copy
        let seconds = if self.rate > 0.0 { seconds } else { LOOK_AGAIN };
        (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.max(0.001)))
    }

    /// So many bytes were copied.
    pub(crate) fn spend(&self, bytes: usize) {
        self.settled().bytes += bytes as f64;
    }

    /// What is left of what was copied beyond the rate.
    fn settled(&self) -> MutexGuard<'_, Ahead> {
        let now_ms = monotonic_ms();
        let mut ahead = self.throttle.ahead.lock();
        let passed = now_ms.saturating_sub(ahead.at_ms) as f64 / 1_000.0;
        ahead.bytes = (ahead.bytes - passed * self.rate).max(0.0);
        ahead.at_ms = now_ms;
        ahead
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
