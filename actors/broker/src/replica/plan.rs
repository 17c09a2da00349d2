//! Derives from an image or its delta which partitions this broker starts, updates and stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::{Settings, TieringConfig, topic_config};
use ottla_log::partition::{Leadership, Writers};
use ottla_metadata::{ImageDelta, MetadataImage, MetadataLevel, ResourceType, TopicImage};
use ottla_wire::base::{BrokerId, TopicName, TopicPartition};
use uuid::Uuid;

use crate::controller::overrides_on;
use crate::partition::{PartitionSpec, TopicSpec};

/// The changes that one image requires on this broker.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Whether `host` lists every replica of this broker, not only the changed ones.
    pub(super) is_complete: bool,
    /// Partitions to stop and delete, before anything is started.
    pub(super) delete: Vec<TopicPartition>,
    /// Partitions to stop, leaving their logs to be reconciled: the image does not prove that they
    /// are obsolete.
    pub(super) close: Vec<TopicPartition>,
    /// Partitions to start, or to update if they are running.
    pub(super) host: Vec<Hosted>,
}

impl Plan {
    /// Treats the replicated partitions that `broker` leads as leaderless. Until a process has
    /// registered, the leaderships are those of its predecessor, whose records it may lack. With
    /// `includes_sole`, the same goes for only replicas, which may have to merge first.
    pub(super) fn withhold_leadership(&mut self, broker: BrokerId, includes_sole: bool) {
        for leadership in self.host.iter_mut().map(|hosted| &mut hosted.spec.leadership) {
            if leadership.leader == broker && (includes_sole || leadership.is_replicated()) {
                leadership.leader = BrokerId(-1);
            }
        }
    }

    /// Whether any of the partitions to host has several replicas.
    pub(super) fn has_replicated(&self) -> bool {
        self.host.iter().any(|hosted| hosted.spec.leadership.is_replicated())
    }

    /// Whether any of the partitions to host has no leader.
    pub(super) fn has_leaderless(&self) -> bool {
        self.host.iter().any(|hosted| hosted.spec.leadership.leader.0 < 0)
    }

    /// Whether a hosted partition has a fenced replica whose log has no bound yet.
    pub(super) fn lacks_log_bound(&self, image: &MetadataImage) -> bool {
        let mut specs = self.host.iter().map(|hosted| &hosted.spec);
        specs.any(|spec| image.lacks_log_bound(spec.topic_id, spec.partition.partition))
    }
}

/// A replica of this broker.
#[derive(Debug)]
pub(super) struct Hosted {
    pub(super) spec: PartitionSpec,
    /// The assigned log directory; nil if there is none yet.
    pub(super) directory: Uuid,
}

/// Makes plans for one broker.
pub(super) struct Planner<'a> {
    pub(super) broker: BrokerId,
    pub(super) image: &'a MetadataImage,
    pub(super) settings: &'a Settings,
    /// Whether a sync of the broker's disk does anything.
    pub(super) is_durable: bool,
}

impl Planner<'_> {
    /// Plans every replica of this broker, given the partitions that are `running`.
    pub(super) fn everything(&self, running: impl Iterator<Item = Arc<PartitionSpec>>) -> Plan {
        let mut host = Vec::new();
        for topic in self.image.topics_on(self.broker) {
            self.topic(topic, None, &mut host);
        }
        let wanted: BTreeMap<_, _> =
            host.iter().map(|hosted| (&hosted.spec.partition, hosted.spec.topic_id)).collect();
        // A topic of the same name with another id is another topic.
        let obsolete = running.filter(|spec| wanted.get(&spec.partition) != Some(&spec.topic_id));
        let close = obsolete.map(|spec| spec.partition.clone()).collect();
        Plan { is_complete: true, delete: Vec::new(), close, host }
    }

    /// Plans the changes in `delta`. This broker may not host all of the partitions to delete.
    pub(super) fn changes(&self, delta: &ImageDelta) -> Plan {
        let mut plan = Plan::default();
        for topic in &delta.deleted_topics {
            // Its last replicas do not tell: the same delta may have moved a partition away first.
            let indexes = (0..).take(topic.partitions.len());
            plan.delete.extend(indexes.map(|index| partition(topic, index)));
        }
        let reconfigured = self.reconfigured(delta);
        for (name, partitions) in &delta.changed_partitions {
            if let Some(topic) = self.image.topic(name) {
                if !reconfigured.contains(name) {
                    self.topic(topic, Some(partitions), &mut plan.host);
                }
                let others = partitions.iter().filter(|index| !self.hosts(topic, **index));
                plan.delete.extend(others.map(|index| partition(topic, *index)));
            }
        }
        for name in reconfigured {
            if let Some(topic) = self.image.topic(&name) {
                self.topic(topic, None, &mut plan.host);
            }
        }
        plan
    }

    /// The topics whose effective settings may have changed: all, if a broker's settings or the
    /// metadata level did.
    fn reconfigured(&self, delta: &ImageDelta) -> BTreeSet<TopicName> {
        let changed = &delta.changed_configs;
        if delta.features_changed || changed.iter().any(|it| it.kind == ResourceType::Broker) {
            return self
                .image
                .topics_on(self.broker)
                .map(|topic| Arc::clone(&topic.name))
                .collect();
        }
        let topics = changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        let new = |name: &str| delta.created_topics.contains(name);
        topics
            .filter(|resource| !new(&resource.name))
            .map(|resource| resource.name.as_str().into())
            .collect()
    }

    fn topic(&self, topic: &TopicImage, only: Option<&BTreeSet<i32>>, out: &mut Vec<Hosted>) {
        let mut indexes: Vec<i32> = match only {
            Some(only) => only.iter().copied().collect(),
            None => (0..).take(topic.partitions.len()).collect(),
        };
        indexes.retain(|index| self.hosts(topic, *index));
        if indexes.is_empty() {
            return;
        }
        let overrides = overrides_on(self.settings, self.image, self.broker, &topic.name);
        let config = topic_config(self.settings, &overrides);
        let mut spec = TopicSpec::new(
            &topic.name,
            topic.id,
            &config,
            &overrides,
            self.settings,
            self.is_durable,
        );
        if self.image.metadata_level() <= MetadataLevel::FLOOR {
            spec.allow_rollback();
        }
        out.extend(indexes.into_iter().filter_map(|index| self.hosted(topic, index, &spec)));
    }

    fn hosts(&self, topic: &TopicImage, index: i32) -> bool {
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        partition.is_some_and(|it| it.replicas.contains(&self.broker))
    }

    fn hosted(&self, topic: &TopicImage, index: i32, spec: &TopicSpec) -> Option<Hosted> {
        let image = topic.partitions.get(usize::try_from(index).ok()?)?;
        let at = image.replicas.iter().position(|id| *id == self.broker)?;
        let leadership = Leadership {
            leader: image.leader,
            epoch: image.leader_epoch,
            replicas: image.replicas.clone(),
            isr: image.isr.clone(),
        };
        let mut spec = spec.partition(partition(topic, index), leadership);
        spec.elr = self.image.elr(topic.id, index).to_vec();
        spec.is_stale_from_kafka = image.is_stale_from_kafka(self.broker);
        spec.is_adding = image.adding_replicas.contains(&self.broker);
        let is_copying = |id| image.adding_replicas.contains(id) && !image.isr.contains(id);
        spec.rules.is_removing_replicas = !image.removing_replicas.is_empty()
            && image
                .replicas
                .iter()
                .all(|id| image.removing_replicas.contains(id) || !is_copying(id));
        if let Some(mirrored) = self.image.mirrored_topic(topic.id) {
            spec.rules.writers =
                if mirrored.state.is_copy() { Writers::Mirror } else { Writers::Markers };
            let applied = |key, limit| self.image.applied_retention(topic.id, key, limit);
            let log = Arc::make_mut(&mut spec.log);
            log.retention_ms = applied("retention.ms", log.retention_ms);
            log.retention_bytes = applied("retention.bytes", log.retention_bytes);
        }
        if let Some(restored_ms) = self.image.restored_ms(topic.id, self.broker) {
            Arc::make_mut(&mut spec.log).restored_ms = Some(restored_ms);
        }
        spec.rules.mirrored_end = self.image.mirrored_end(topic.id, index);
        if self.image.is_merging(topic.id, index)
            || self.image.truncating_adoption(topic.id).is_some()
        {
            spec.leadership.leader = BrokerId(-1);
        }
        if !image.adding_replicas.is_empty() {
            let present = image.replicas.iter().filter(|id| !image.adding_replicas.contains(id));
            spec.rules = spec.rules.while_adding_to(present.count(), !spec.elr.is_empty());
        }
        if let Some(range) = self.image.tiered_range(topic.id, index) {
            let overrides = self.image.topic_config(&topic.name);
            spec.set_tiered(range, TieringConfig::of(self.settings, &overrides));
        }
        Some(Hosted { spec, directory: image.directories.get(at).copied().unwrap_or_default() })
    }
}

fn partition(topic: &TopicImage, index: i32) -> TopicPartition {
    TopicPartition::new(Arc::clone(&topic.name), index)
}
