//! Applies metadata records to an image, producing a new image and a delta. This is the only place
//! where cluster state changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ottla_wire::base::{BrokerId, TopicId, TopicName};

use super::image::{
    BrokerImage, ConfigResource, MetadataImage, PartitionImage, PartitionKey, ResourceType,
    TopicImage, collision_key,
};
use super::record::{
    BrokerRegistrationChangeRecord, ClientQuotaRecord, ConfigRecord, IsrExit, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, Suspect, TopicRecord,
};
use super::recovery::ReplicaRecovery;
use super::{cluster_defaults, unclean};

/// The changes made by one batch of records, for the components that must react to them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImageDelta {
    /// The deleted topics, in their last state.
    pub deleted_topics: Vec<Arc<TopicImage>>,
    /// The new or changed partitions of topics that still exist, by topic.
    pub changed_partitions: BTreeMap<TopicName, BTreeSet<i32>>,
    /// The newly created topics.
    pub created_topics: BTreeSet<TopicName>,
    /// Resources whose dynamic settings changed. The nodes' topic defaults count as a broker's.
    pub changed_configs: BTreeSet<ConfigResource>,
    /// Brokers that registered or changed.
    pub changed_brokers: BTreeSet<BrokerId>,
    /// Whether a feature's level changed.
    pub features_changed: bool,
    /// Whether a client quota changed.
    pub quotas_changed: bool,
}

impl ImageDelta {
    /// Adds the changes of the `next` batch, as if both batches had been applied as one.
    pub fn extend(&mut self, next: Self) {
        for topic in next.deleted_topics {
            self.add_deletion(topic);
        }
        for (topic, partitions) in next.changed_partitions {
            self.changed_partitions.entry(topic).or_default().extend(partitions);
        }
        self.created_topics.extend(next.created_topics);
        self.changed_configs.extend(next.changed_configs);
        self.changed_brokers.extend(next.changed_brokers);
        self.features_changed |= next.features_changed;
        self.quotas_changed |= next.quotas_changed;
    }

    fn add_deletion(&mut self, topic: Arc<TopicImage>) {
        self.changed_partitions.remove(&topic.name);
        self.created_topics.remove(&topic.name);
        self.deleted_topics.push(topic);
    }
}

/// A record is inconsistent with the preceding state, so the metadata log is corrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyError {
    /// A topic of this name exists with another id.
    DuplicateTopic {
        /// The topic's name.
        name: TopicName,
    },
    /// A record about a topic that does not exist.
    UnknownTopic {
        /// The topic id in the record.
        topic_id: TopicId,
    },
    /// A record about a partition that does not exist, or that would leave a gap.
    UnknownPartition {
        /// The topic's name.
        name: TopicName,
        /// The partition's index.
        partition: i32,
    },
    /// A change of a broker that is not registered.
    UnknownBroker {
        /// The broker's id.
        broker: BrokerId,
    },
    /// A config record has an unknown resource type.
    UnknownResourceType {
        /// The resource type code in the record.
        code: i8,
    },
}

impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DuplicateTopic { name } => write!(f, "topic {name} exists with another id"),
            Self::UnknownTopic { topic_id } => write!(f, "no topic has the id {topic_id}"),
            Self::UnknownPartition { name, partition } => {
                write!(f, "topic {name} has no partition {partition}")
            }
            Self::UnknownBroker { broker } => write!(f, "broker {broker} is not registered"),
            Self::UnknownResourceType { code } => write!(f, "unknown resource type {code}"),
        }
    }
}

impl std::error::Error for ApplyError {}

impl MetadataImage {
    /// Returns the image after applying `records`, and the delta. `self` is unchanged.
    pub fn apply<'a>(
        &self,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(Self, ImageDelta), ApplyError> {
        let mut next = self.clone();
        let mut delta = ImageDelta::default();
        for record in records {
            next.apply_one(record, &mut delta)?;
        }
        Ok((next, delta))
    }

    pub(super) fn apply_one(
        &mut self,
        record: &MetadataRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ApplyError> {
        match record {
            MetadataRecord::RegisterBroker(r) => {
                self.compare_defaults(r.broker_id, &r.features, delta);
                self.register_broker(r);
                self.update_unclean_default(delta);
                delta.changed_brokers.insert(r.broker_id);
            }
            MetadataRecord::UnregisterBroker { broker_id, .. } => {
                self.compare_defaults(*broker_id, &[], delta);
                Arc::make_mut(&mut self.brokers).remove(broker_id);
                self.update_unclean_default(delta);
                self.receipts.remove_mut(broker_id);
                delta.changed_brokers.insert(*broker_id);
            }
            MetadataRecord::Topic(r) => self.add_topic(r, delta)?,
            MetadataRecord::Partition(r) => self.set_partition(r, delta)?,
            MetadataRecord::Config(r) => self.set_config(r, delta)?,
            MetadataRecord::PartitionChange(r) => self.change_partition(r, delta)?,
            MetadataRecord::DamagedReplicas { topic_id, partition, replicas } => {
                let key = PartitionKey { topic_id: *topic_id, partition: *partition };
                self.set_damaged(key, replicas.clone());
            }
            MetadataRecord::MoveMark(mark) => self.set_move_mark(*mark),
            MetadataRecord::TieredRange { topic_id, partition, range } => {
                let key = PartitionKey { topic_id: *topic_id, partition: *partition };
                self.set_tiered_range(key, *range, delta)?;
            }
            MetadataRecord::RemoveTopic { topic_id } => self.remove_topic(*topic_id, delta)?,
            MetadataRecord::Scram(change) => self.apply_scram(change),
            MetadataRecord::FeatureLevel { name, level } => {
                delta.features_changed = true;
                let features = Arc::make_mut(&mut self.features);
                match level {
                    0 => features.remove(name),
                    _ => features.insert(name.clone(), *level),
                };
            }
            MetadataRecord::ClientQuota(r) => {
                delta.quotas_changed = true;
                self.set_quota(r);
            }
            MetadataRecord::Timeline(timeline) => self.timeline = *timeline,
            MetadataRecord::BucketWriter(writer) => self.bucket_writer = Arc::clone(writer),
            MetadataRecord::ProducerIds { next_producer_id, .. } => {
                self.next_producer_id = *next_producer_id;
            }
            MetadataRecord::RotateProducerIds { below } => {
                self.min_unrotated_producer_id = *below;
                self.next_producer_id = self.next_producer_id.max(*below);
            }
            MetadataRecord::RetireProducerIds { below } => {
                self.min_unrotated_producer_id = *below;
                self.min_producer_id = *below;
                self.next_producer_id = self.next_producer_id.max(*below);
            }
            MetadataRecord::BrokerRegistrationChange(r) => {
                self.change_broker(r)?;
                delta.changed_brokers.insert(r.broker_id);
            }
            MetadataRecord::Acl { id, acl } => {
                Arc::make_mut(&mut self.acls).insert(*id, Arc::clone(acl));
            }
            MetadataRecord::RemoveAcl { id } => Arc::make_mut(&mut self.acls).remove(*id),
            MetadataRecord::Mirror(r) => self.apply_mirror(r, delta),
            MetadataRecord::Receipt(r) => self.receipts.insert_mut(r.broker, r.clone()),
            MetadataRecord::NoOp => {}
        }
        Ok(())
    }

    /// Notes in `delta` if `features` change the topic defaults that `node` declares.
    fn compare_defaults(
        &self,
        node: BrokerId,
        features: &[(String, i16, i16)],
        delta: &mut ImageDelta,
    ) {
        let before = self.broker(node).and_then(|it| cluster_defaults::declared_in(&it.features));
        if before != cluster_defaults::declared_in(features) {
            delta.changed_configs.insert(cluster_defaults::resource());
        }
        let before = self.broker(node).and_then(|it| unclean::declared_in(&it.features));
        if before != unclean::declared_in(features) {
            delta.changed_configs.insert(ConfigResource::all_brokers());
        }
    }

    fn update_unclean_default(&mut self, delta: &mut ImageDelta) {
        if self.compare_unclean_declarations() {
            delta.changed_configs.insert(ConfigResource::all_brokers());
        }
    }

    fn register_broker(&mut self, r: &RegisterBrokerRecord) {
        let broker = BrokerImage {
            id: r.broker_id,
            epoch: r.broker_epoch,
            incarnation_id: r.incarnation_id,
            endpoints: r.endpoints.clone(),
            features: r.features.clone(),
            rack: r.rack.clone(),
            fenced: r.fenced,
            in_controlled_shutdown: r.in_controlled_shutdown,
            log_dirs: r.log_dirs.clone(),
        };
        Arc::make_mut(&mut self.brokers).insert(r.broker_id, Arc::new(broker));
    }

    fn change_broker(&mut self, r: &BrokerRegistrationChangeRecord) -> Result<(), ApplyError> {
        let broker = Arc::make_mut(&mut self.brokers)
            .get_mut(&r.broker_id)
            .ok_or(ApplyError::UnknownBroker { broker: r.broker_id })?;
        let broker = Arc::make_mut(broker);
        if let Some(fenced) = r.fenced {
            broker.fenced = fenced;
        }
        broker.in_controlled_shutdown |= r.in_controlled_shutdown;
        if let Some(dirs) = &r.log_dirs {
            broker.log_dirs.clone_from(dirs);
        }
        Ok(())
    }

    fn add_topic(&mut self, r: &TopicRecord, delta: &mut ImageDelta) -> Result<(), ApplyError> {
        if self.topic(&r.name).is_some() || self.topic_names.get(&r.topic_id).is_some() {
            return Err(ApplyError::DuplicateTopic { name: r.name.clone() });
        }
        let topic = TopicImage { name: r.name.clone(), id: r.topic_id, partitions: Vec::new() };
        self.topics_by_name.insert_mut(r.name.clone(), Arc::new(topic));
        self.topic_names.insert_mut(r.topic_id, r.name.clone());
        if let Some(key) = collision_key(&r.name) {
            let key: Arc<str> = key.into();
            let mut names = self.collisions.get(&key).cloned().unwrap_or_default();
            names.push(r.name.clone());
            self.collisions.insert_mut(key, names);
        }
        delta.created_topics.insert(r.name.clone());
        Ok(())
    }

    fn topic_mut(&mut self, topic_id: TopicId) -> Result<&mut TopicImage, ApplyError> {
        let unknown = ApplyError::UnknownTopic { topic_id };
        let name = self.topic_names.get(&topic_id).ok_or(unknown.clone())?;
        self.topics_by_name.get_mut(name).map(Arc::make_mut).ok_or(unknown)
    }

    fn set_partition(
        &mut self,
        r: &PartitionRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ApplyError> {
        let mut partition = PartitionImage {
            leader: r.leader,
            leader_epoch: r.leader_epoch,
            partition_epoch: r.partition_epoch,
            replicas: r.replicas.clone(),
            isr: r.isr.clone(),
            isr_exits: r.isr_exits.clone(),
            log_bounds: r.log_bounds.clone(),
            removing_replicas: r.removing_replicas.clone(),
            adding_replicas: r.adding_replicas.clone(),
            leader_recovery_state: r.leader_recovery_state,
            directories: r.directories.clone(),
        };
        let mut recovery = r.recovery.clone();
        if r.isr.is_empty() && recovery.is_none() {
            // A node of level 1 has written this snapshot, and so has dropped the exits too.
            recovery = Some(ReplicaRecovery::awaiting(&r.replicas));
            let exits = r.replicas.iter().map(|id| exit_of(&partition, *id, false));
            partition.isr_exits = exits.collect();
        }
        let topic = self.topic_mut(r.topic_id)?;
        let name = topic.name.clone();
        let index = usize::try_from(r.partition_id).unwrap_or(usize::MAX);
        if index == topic.partitions.len() {
            topic.partitions.push(Arc::new(partition));
            self.partition_count += 1;
        } else if let Some(slot) = topic.partitions.get_mut(index) {
            let replaced = std::mem::replace(slot, Arc::new(partition));
            self.unindex_replicas(&name, &replaced.replicas);
        } else {
            return Err(ApplyError::UnknownPartition { name, partition: r.partition_id });
        }
        self.index_replicas(&name, &r.replicas);
        let key = PartitionKey { topic_id: r.topic_id, partition: r.partition_id };
        self.set_elr(key, &r.elr);
        self.set_recovery(key, recovery.as_ref());
        self.prune_damaged(key);
        delta.changed_partitions.entry(name).or_default().insert(r.partition_id);
        Ok(())
    }

    fn change_partition(
        &mut self,
        r: &PartitionChangeRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ApplyError> {
        let was_merging = self.is_merging(r.topic_id, r.partition_id);
        let elected = r.leader.filter(|id| id.0 >= 0 && !was_merging);
        let before = self.partition_ref(r.topic_id, r.partition_id).zip(elected);
        let records_losses = self.records_losses();
        let merge_state = before.and_then(|(it, leader)| it.recovery_after_election(leader));
        let topic = self.topic_mut(r.topic_id)?;
        let name = topic.name.clone();
        let partition = usize::try_from(r.partition_id)
            .ok()
            .and_then(|index| topic.partitions.get_mut(index).map(Arc::make_mut))
            .ok_or(ApplyError::UnknownPartition {
                name: name.clone(),
                partition: r.partition_id,
            })?;
        // A replica that merges is not in sync yet, so its time in the ISR is no evidence.
        let earlier_exits = partition.isr_exits.clone();
        let reassignment = r.replicas.as_ref().map(|new| (partition.replicas.clone(), new));
        merge(partition, r, was_merging, records_losses);
        let implied =
            partition.isr.is_empty().then(|| ReplicaRecovery::awaiting(&partition.replicas));
        let has_leader = partition.has_leader();
        let key = PartitionKey { topic_id: r.topic_id, partition: r.partition_id };
        self.prune_damaged(key);
        if let Some((old, new)) = reassignment {
            self.unindex_replicas(&name, &old);
            self.index_replicas(&name, new);
            self.move_marks.remove_mut(&key);
        }
        if r.isr.is_some() {
            self.set_elr(key, &r.elr);
        }
        if r.recovery.is_some() {
            let remains = |it: &&ReplicaRecovery| !has_leader || !it.awaited.is_empty();
            self.set_recovery(key, r.recovery.as_ref().filter(remains));
        } else if has_leader && !was_merging && self.recoveries.contains_key(&key) {
            self.set_recovery(key, merge_state.as_ref());
        } else if implied.is_some() && !self.recoveries.contains_key(&key) {
            self.set_recovery(key, implied.as_ref());
        }
        if self.is_merging(r.topic_id, r.partition_id)
            && let Some(partition) =
                self.topic_mut(r.topic_id)?.partitions.get_mut(r.partition_id as usize)
        {
            let partition = Arc::make_mut(partition);
            partition
                .isr_exits
                .extend(earlier_exits.into_iter().find(|it| it.replica == partition.leader));
        }
        delta.changed_partitions.entry(name).or_default().insert(r.partition_id);
        Ok(())
    }

    fn index_replicas(&mut self, topic: &TopicName, replicas: &[BrokerId]) {
        for key in replicas.iter().map(|id| (*id, Arc::clone(topic))) {
            match self.replica_counts.get_mut(&key) {
                Some(count) => *count += 1,
                None => self.replica_counts.insert_mut(key, 1),
            }
        }
    }

    fn unindex_replicas(&mut self, topic: &TopicName, replicas: &[BrokerId]) {
        for key in replicas.iter().map(|id| (*id, Arc::clone(topic))) {
            match self.replica_counts.get_mut(&key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.replica_counts.remove_mut(&key),
            }
        }
    }

    fn set_elr(&mut self, at: PartitionKey, elr: &[BrokerId]) {
        if elr.is_empty() {
            self.elr.remove_mut(&at);
        } else {
            self.elr.insert_mut(at, elr.to_vec());
        }
    }

    fn set_recovery(&mut self, at: PartitionKey, recovery: Option<&ReplicaRecovery>) {
        match recovery {
            Some(recovery) => self.recoveries.insert_mut(at, recovery.clone()),
            None => _ = self.recoveries.remove_mut(&at),
        }
    }

    fn remove_topic(
        &mut self,
        topic_id: TopicId,
        delta: &mut ImageDelta,
    ) -> Result<(), ApplyError> {
        let topic = self.topic_by_id(topic_id).cloned();
        let topic = topic.ok_or(ApplyError::UnknownTopic { topic_id })?;
        let name = Arc::clone(&topic.name);
        self.remove_tiered_ranges(&topic);
        self.topic_names.remove_mut(&topic_id);
        self.topics_by_name.remove_mut(&name);
        self.partition_count -= topic.partitions.len();
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let key = PartitionKey { topic_id, partition };
            self.unindex_replicas(&name, &state.replicas);
            self.elr.remove_mut(&key);
            self.recoveries.remove_mut(&key);
            self.move_marks.remove_mut(&key);
            self.damaged.remove_mut(&key);
        }
        if let Some(key) = collision_key(&name) {
            let mut names = self.collisions.get(key.as_str()).cloned().unwrap_or_default();
            names.retain(|other| *other != name);
            if names.is_empty() {
                self.collisions.remove_mut(key.as_str());
            } else {
                self.collisions.insert_mut(key.into(), names);
            }
        }
        // Deleting a topic deletes its settings, as in Kafka's TopicsImage and ConfigurationsImage.
        let resource = ConfigResource::topic(&name);
        if self.configs.remove_mut(&resource) {
            delta.changed_configs.insert(resource);
        }
        self.record_topic_deletion(topic_id);
        delta.add_deletion(topic);
        Ok(())
    }

    fn set_config(&mut self, r: &ConfigRecord, delta: &mut ImageDelta) -> Result<(), ApplyError> {
        let kind = ResourceType::from_code(r.resource_type)
            .ok_or(ApplyError::UnknownResourceType { code: r.resource_type })?;
        let resource = ConfigResource { kind, name: r.resource_name.clone() };
        let mut settings = self.config(&resource).map(|it| BTreeMap::clone(it)).unwrap_or_default();
        match &r.value {
            Some(value) => settings.insert(r.name.clone(), value.clone()),
            None => settings.remove(&r.name),
        };
        if settings.is_empty() {
            self.configs.remove_mut(&resource);
        } else {
            self.configs.insert_mut(resource.clone(), Arc::new(settings));
        }
        self.end_tiering_if_disabled(&resource);
        delta.changed_configs.insert(resource);
        Ok(())
    }

    fn set_quota(&mut self, r: &ClientQuotaRecord) {
        let quotas = Arc::make_mut(&mut self.quotas);
        let mut entity = r.entity.clone();
        entity.sort();
        let mut keys = quotas.get(&entity).cloned().unwrap_or_default();
        match r.remove {
            true => keys.remove(&r.key),
            false => keys.insert(r.key.clone(), r.value),
        };
        if keys.is_empty() {
            quotas.remove_mut(&entity);
        } else {
            quotas.insert_mut(entity, keys);
        }
    }
}

/// Applies a partition change, like Kafka's `PartitionRegistration.merge`: setting the leader bumps
/// the leader epoch, and any change bumps the partition epoch. Epochs read from disk may have any
/// value, so they saturate instead of wrapping.
fn merge(
    partition: &mut PartitionImage,
    r: &PartitionChangeRecord,
    was_merging: bool,
    records_losses: bool,
) {
    if let Some(isr) = &r.isr {
        for replica in std::mem::replace(&mut partition.isr, isr.clone()) {
            if !isr.contains(&replica) && !was_merging {
                partition.isr_exits.push(exit_of(partition, replica, records_losses));
            }
        }
    }
    for exit in &mut partition.isr_exits {
        let after = r.suspect.filter(|it| it.replica == exit.replica).map(|it| it.after);
        exit.suspect_after = exit.suspect_after.into_iter().chain(after).min();
    }
    if let Some(leader) = r.leader {
        partition.leader = leader;
        partition.leader_epoch.0 = partition.leader_epoch.0.saturating_add(1);
    }
    if let Some(replicas) = &r.replicas {
        partition.replicas.clone_from(replicas);
    }
    if let Some(replicas) = &r.removing_replicas {
        partition.removing_replicas.clone_from(replicas);
    }
    if let Some(replicas) = &r.adding_replicas {
        partition.adding_replicas.clone_from(replicas);
    }
    if let Some(state) = r.leader_recovery_state {
        partition.leader_recovery_state = state;
    }
    if let Some(directories) = &r.directories {
        partition.directories.clone_from(directories);
    }
    let PartitionImage { isr_exits, log_bounds, replicas, isr, .. } = partition;
    if let Some(bound) = r.log_bound {
        log_bounds.retain(|it| it.replica != bound.replica);
        log_bounds.push(bound);
    }
    log_bounds.retain(|it| replicas.contains(&it.replica));
    isr_exits.retain(|exit| replicas.contains(&exit.replica) && !isr.contains(&exit.replica));
    partition.partition_epoch = partition.partition_epoch.saturating_add(1);
}

/// The exit of `replica` from the ISR. At a level that does not record losses, each is suspect.
fn exit_of(partition: &PartitionImage, replica: BrokerId, records_losses: bool) -> IsrExit {
    IsrExit {
        replica,
        partition_epoch: partition.partition_epoch,
        directory: partition.directory_of(replica),
        suspect_after: (!records_losses).then_some(Suspect::UNDATED),
    }
}
