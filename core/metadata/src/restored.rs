//! Turns the metadata of a restore point into that of the restored cluster.
//!
//! Each node is restored on its own, and all must start from the same snapshot. So the result
//! depends on no clock and no random number. Every broker is fenced and every replica complete, so
//! the ordinary rules elect the leaders as the brokers start.

use std::sync::Arc;

use ottla_wire::base::{BrokerId, LeaderEpoch, ProducerId, TopicId};
use uuid::Uuid;

use super::image::{ConfigResource, MetadataImage, ResourceType};
use super::mirror::{Mirror, MirrorRecord, MirrorState};
use super::record::{ConfigRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord};
use super::{CORDONED_LOG_DIRS, Timeline, cluster_defaults, skip_producer_ids};

/// More leader epochs than a partition uses between a restore point and the end of its timeline.
const EPOCHS_PER_TIMELINE: i32 = 100_000;

/// The producer ids that are skipped at the least. A broker that registers skips those that the
/// time since the restore point allows, unless its clock is behind.
const PRODUCER_IDS_PER_TIMELINE: i64 = 1_000_000;

/// The feature that holds [`MetadataImage::abandoned_timelines`].
const ABANDONED_FEATURE: &str = "ottla.abandoned.timelines";

/// The tagged field of an ApiVersions response that has that number, as an `i16`.
pub const ABANDONED_TIMELINES_TAG: i32 = 1_005;

/// The dynamic broker settings that describe the former machines.
const MACHINE_SETTINGS: [&str; 3] = ["listeners", "advertised.listeners", CORDONED_LOG_DIRS];

/// The resource that notes when a restored node last started for the first time. Its name is no
/// broker id, so no broker applies it.
const RESTORE_RESOURCE: &str = "restore";
const RESTORE_TIME: &str = "time.ms";

/// How the metadata of a restore point is continued.
#[derive(Clone, Copy, Debug)]
pub struct MetadataRestore {
    /// The new timeline, without its first producer id.
    pub timeline: Timeline,
    /// How many timelines have records from after the restore point, including its own.
    pub abandoned_timelines: u16,
    /// The node that gets all partitions; `None` keeps the nodes and their replicas.
    pub single_node: Option<BrokerId>,
}

impl Timeline {
    /// Tells the nodes of one restore from others with their cluster id; nil without a restore.
    #[must_use]
    pub fn restore_id(&self) -> Uuid {
        let origin = u128::from(self.restored_point) << 1 | u128::from(self.began_as_drill);
        Uuid::from_u128(self.supersedes.as_u128() ^ origin)
    }
}

impl MetadataImage {
    /// Whether this is a restored copy that must change nothing outside, because the original
    /// cluster may be running.
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.timeline().is_drill()
    }

    /// How many timelines the restores that led to this cluster have abandoned. Each of them may
    /// have assigned ids that the cluster does not know.
    #[must_use]
    pub fn abandoned_timelines(&self) -> i16 {
        self.features.get(ABANDONED_FEATURE).copied().unwrap_or(0)
    }

    /// Whether the cluster was restored, and `node` has not registered since.
    #[must_use]
    pub fn awaits_restore_of(&self, node: BrokerId) -> bool {
        let id = self.timeline().restore_id();
        !id.is_nil() && self.broker(node).is_some_and(|it| it.incarnation_id == id)
    }

    /// Returns the record of the time of a restore, if `node` is about to register for the first
    /// time since then.
    #[must_use]
    pub fn note_restore(&self, node: BrokerId, wall_ms: i64) -> Option<MetadataRecord> {
        self.awaits_restore_of(node).then(|| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceType::Broker.code(),
                resource_name: RESTORE_RESOURCE.to_owned(),
                name: RESTORE_TIME.to_owned(),
                value: Some(wall_ms.to_string()),
            })
        })
    }

    /// When the topic's logs on `node` last came back from the backup, by a restore or a recovery;
    /// `i64::MAX` until that has finished.
    #[must_use]
    pub fn restored_ms(&self, topic: TopicId, node: BrokerId) -> Option<i64> {
        if self.awaits_restore_of(node) || self.is_being_recovered(topic) {
            return Some(i64::MAX);
        }
        let resource =
            ConfigResource { kind: ResourceType::Broker, name: RESTORE_RESOURCE.to_owned() };
        let restored = self.config(&resource).and_then(|it| it.get(RESTORE_TIME)?.parse().ok());
        restored.max(self.recovered_ms(topic))
    }
}

impl MetadataRestore {
    /// Returns the records of the restored cluster's first snapshot; `None` if a partition has run
    /// out of leader epochs.
    #[must_use]
    pub fn records(&self, saved: &MetadataImage) -> Option<Vec<MetadataRecord>> {
        let mut records = Vec::new();
        for record in saved.to_records() {
            records.push(match record {
                MetadataRecord::Timeline(_)
                | MetadataRecord::MoveMark(_)
                | MetadataRecord::Receipt(_) => continue,
                MetadataRecord::Config(setting) if self.is_obsolete(&setting) => continue,
                MetadataRecord::RegisterBroker(_) if self.single_node.is_some() => continue,
                MetadataRecord::RegisterBroker(broker) => self.registration(broker),
                MetadataRecord::Partition(state) => self.partition(state)?,
                MetadataRecord::Mirror(MirrorRecord::Mirror(mirror)) => paused(mirror),
                other => other,
            });
        }
        records.extend(self.single_node.map(|broker_id| {
            let features = RegisterBrokerRecord::features_of_this_build();
            self.registration(RegisterBrokerRecord { broker_id, features, ..Default::default() })
        }));
        let level = saved.abandoned_timelines().saturating_add_unsigned(self.abandoned_timelines);
        records.push(MetadataRecord::FeatureLevel { name: ABANDONED_FEATURE.to_owned(), level });
        let skipped = PRODUCER_IDS_PER_TIMELINE * i64::from(self.abandoned_timelines);
        let first_producer_id = ProducerId(saved.next_producer_id().0.saturating_add(skipped));
        records.extend(skip_producer_ids(saved, first_producer_id));
        records.push(MetadataRecord::Timeline(Timeline { first_producer_id, ..self.timeline }));
        Some(records)
    }

    fn is_obsolete(&self, setting: &ConfigRecord) -> bool {
        let is_of_other_node =
            |node: BrokerId| setting.resource_name.parse().is_ok_and(|id: i32| id != node.0);
        setting.resource_type == ResourceType::Broker.code()
            && (MACHINE_SETTINGS.contains(&setting.name.as_str())
                || setting.resource_name == cluster_defaults::RESOURCE_NAME
                || self.single_node.is_some_and(is_of_other_node))
    }

    /// The registration has no address, because the former node may still be running there.
    fn registration(&self, mut saved: RegisterBrokerRecord) -> MetadataRecord {
        // The new machines have their own files. Topics keep the saved defaults as overrides.
        saved.clear_defaults();
        saved.clear_bucket_use();
        saved.clear_files();
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            incarnation_id: self.timeline.restore_id(),
            endpoints: Vec::new(),
            log_dirs: Vec::new(),
            fenced: true,
            in_controlled_shutdown: false,
            ..saved
        })
    }

    /// A reassignment is complete, because each replica is restored whole.
    fn partition(&self, saved: PartitionRecord) -> Option<MetadataRecord> {
        let remaining = saved.replicas.iter().filter(|id| !saved.removing_replicas.contains(id));
        let replicas = match self.single_node {
            Some(node) => vec![node],
            None => remaining.copied().collect(),
        };
        let skipped = EPOCHS_PER_TIMELINE.checked_mul(self.abandoned_timelines.into())?;
        let used = LeaderEpoch(saved.leader_epoch.0.checked_add(skipped)?);
        let restored = PartitionRecord {
            directories: vec![Uuid::nil(); replicas.len()],
            isr: replicas.clone(),
            replicas,
            elr: Vec::new(),
            isr_exits: Vec::new(),
            log_bounds: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            leader: BrokerId(-1),
            leader_recovery_state: 0,
            recovery: None,
            ..saved
        };
        restored.with_epoch_above(used).map(MetadataRecord::Partition)
    }
}

/// A mirror may have been promoted after the restore point, so the operator decides if it goes on.
fn paused(mut mirror: Arc<Mirror>) -> MetadataRecord {
    if mirror.state == MirrorState::Running {
        Arc::make_mut(&mut mirror).state = MirrorState::Paused;
    }
    MetadataRecord::Mirror(MirrorRecord::Mirror(mirror))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, ids, placed};
    use crate::{TopicRecord, register_broker};

    const TOPIC: Uuid = Uuid::from_u128(1);

    /// Restores three brokers, with one partition that is moving from broker 1 to broker 3.
    fn restore(abandoned_timelines: u16, single_node: Option<BrokerId>) -> MetadataImage {
        let moving = PartitionRecord {
            isr: ids(&[1]),
            removing_replicas: ids(&[1]),
            adding_replicas: ids(&[3]),
            ..placed(TOPIC, 0, &[1, 2, 3])
        };
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC };
        let records = [MetadataRecord::Topic(topic), MetadataRecord::Partition(moving)];
        let (saved, _) = cluster(3).apply(&records).unwrap();
        let timeline = Timeline { restored_point: 7, ..Timeline::default() };
        let restore = MetadataRestore { timeline, abandoned_timelines, single_node };
        MetadataImage::default().apply(&restore.records(&saved).unwrap()).unwrap().0
    }

    #[test]
    fn the_time_of_a_restore_is_that_of_the_first_registration() {
        let broker_id = BrokerId(9);
        let image = restore(1, Some(broker_id));
        assert_eq!(image.restored_ms(TOPIC, broker_id), Some(i64::MAX));
        let registration = RegisterBrokerRecord { broker_id, ..Default::default() };
        let noted = image.note_restore(broker_id, 70).unwrap();
        let (image, _) =
            image.apply(&[MetadataRecord::RegisterBroker(registration), noted]).unwrap();
        assert_eq!(image.restored_ms(TOPIC, broker_id), Some(70));
        assert!(image.note_restore(broker_id, 80).is_none());
        assert_eq!(cluster(1).restored_ms(TOPIC, BrokerId(1)), None);
    }

    #[test]
    fn the_first_replica_to_register_leads() {
        for (single_node, replicas) in [(None, &[2, 3][..]), (Some(BrokerId(9)), &[9])] {
            let image = restore(1, single_node);
            let broker_id = BrokerId(*replicas.last().unwrap());
            assert!(image.awaits_restore_of(broker_id));
            assert!(image.brokers().all(|it| it.fenced && it.endpoints.is_empty()));
            let broker = RegisterBrokerRecord { broker_id, ..Default::default() };
            let (image, _) = image.apply(&register_broker(&image, broker, false, 1)).unwrap();
            let state = image.partition("t", 0).unwrap();
            assert_eq!((state.leader, &state.replicas), (broker_id, &ids(replicas)));
            assert!(!state.is_reassigning() && !image.awaits_restore_of(broker_id));
        }
    }

    #[test]
    fn a_second_restore_of_one_point_skips_the_epochs_and_ids_of_the_first() {
        let [first, second] = [1, 2].map(|timelines| restore(timelines, None));
        let epoch = |image: &MetadataImage| image.partition("t", 0).unwrap().leader_epoch.0;
        assert!(epoch(&first) > EPOCHS_PER_TIMELINE);
        assert_eq!(epoch(&second), epoch(&first) + EPOCHS_PER_TIMELINE);
        assert_eq!([first.abandoned_timelines(), second.abandoned_timelines()], [1, 2]);
        assert!(second.min_unrotated_producer_id() > first.next_producer_id());
    }
}
