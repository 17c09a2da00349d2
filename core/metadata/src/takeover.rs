//! Imports the metadata of a Kafka cluster that ran with ZooKeeper.
//!
//! One entry creates all topics, without leaders, and registers each of Kafka's brokers as fenced.
//! Such a placeholder counts as a broker that is down, so the ordinary rules elect the leaders as
//! the brokers start. Until then Kafka's ISR is also protected from automatic unclean elections.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::acl::Acl;
use super::brokers::register_broker;
use super::decision::Draft;
use super::image::{BrokerImage, ConfigResource, MetadataImage, PartitionImage};
use super::log_extent::LogExtent;
use super::partition_ref::PartitionRef;
use super::record::{
    ClientQuotaRecord, ConfigRecord, IsrExit, MetadataRecord, PartitionRecord,
    RegisterBrokerRecord, TopicRecord,
};
use super::recovery::ReplicaRecovery;
use super::scram::{ScramChange, replace_scram};

/// The feature that marks the placeholder of a Kafka broker.
const PLACEHOLDER: &str = "ottla.awaits.takeover";

/// The partition epoch in the [`IsrExit`] of a replica that was outside Kafka's ISR.
const BEFORE_TAKEOVER: i32 = -1;

/// The metadata of a Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KafkaCluster {
    /// The topics.
    pub topics: Vec<KafkaTopic>,
    /// The dynamic settings of topics and brokers.
    pub configs: BTreeMap<ConfigResource, BTreeMap<String, String>>,
    /// The ACLs, each under a new id.
    pub acls: BTreeMap<Uuid, Acl>,
    /// The client quotas.
    pub quotas: Vec<ClientQuotaRecord>,
    /// The SCRAM credentials.
    pub scram_users: Vec<ScramChange>,
    /// The first producer id that Kafka has not allocated.
    pub next_producer_id: ProducerId,
}

/// A topic of a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id, which is new if Kafka had none.
    pub id: TopicId,
    /// Its partitions, in order.
    pub partitions: Vec<KafkaPartition>,
}

/// A partition of a Kafka cluster. All lists are subsets of `replicas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaPartition {
    /// The replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub removing: Vec<BrokerId>,
    /// The ISR. If it is empty, the logs of all replicas are compared.
    pub isr: Vec<BrokerId>,
    /// An epoch that no replica's log exceeds.
    pub leader_epoch: LeaderEpoch,
}

impl KafkaCluster {
    /// The brokers that have replicas.
    #[must_use]
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.flat_map(|partition| &partition.replicas).copied().collect()
    }
}

impl KafkaPartition {
    fn record(&self, topic_id: TopicId, partition_id: i32) -> PartitionRecord {
        let isr = if self.replicas.len() == 1 { &self.replicas } else { &self.isr };
        let exit = |replica: &BrokerId| IsrExit {
            replica: *replica,
            partition_epoch: BEFORE_TAKEOVER,
            directory: Uuid::nil(),
            suspect_after: None,
        };
        let stale = self.replicas.iter().filter(|id| !isr.is_empty() && !isr.contains(id));
        PartitionRecord {
            partition_id,
            topic_id,
            replicas: self.replicas.clone(),
            isr: isr.clone(),
            elr: Vec::new(),
            isr_exits: stale.map(exit).collect(),
            log_bounds: Vec::new(),
            recovery: isr.is_empty().then(|| ReplicaRecovery::awaiting(&self.replicas)),
            removing_replicas: self.removing.clone(),
            adding_replicas: self.adding.clone(),
            leader: BrokerId(-1),
            leader_recovery_state: 0,
            leader_epoch: LeaderEpoch(self.leader_epoch.0.saturating_add(1)),
            partition_epoch: 0,
            directories: vec![Uuid::nil(); self.replicas.len()],
        }
    }
}

/// Returns the records with which `founder` initializes a new cluster from `kafka`; none if the
/// cluster is initialized already.
#[must_use]
pub fn take_over(
    image: &MetadataImage,
    founder: BrokerId,
    kafka: &KafkaCluster,
    min_insync_replicas: i32,
) -> Vec<MetadataRecord> {
    if !image.features().is_empty() {
        return Vec::new();
    }
    let mut draft = Draft::new(image);
    let others = kafka.brokers().into_iter().filter(|id| *id != founder);
    for broker_id in std::iter::once(founder).chain(others) {
        let mut features = RegisterBrokerRecord::features_of_this_build();
        features.push((PLACEHOLDER.to_owned(), 1, 1));
        let broker =
            RegisterBrokerRecord { broker_id, features, fenced: true, ..Default::default() };
        for record in register_broker(&draft.image, broker, false, min_insync_replicas) {
            draft.push(record);
        }
    }
    let mut records = draft.records;
    for topic in &kafka.topics {
        let (name, topic_id) = (topic.name.clone(), topic.id);
        records.push(MetadataRecord::Topic(TopicRecord { name, topic_id }));
        let partitions = topic.partitions.iter().zip(0..).map(|(it, at)| it.record(topic_id, at));
        records.extend(partitions.map(MetadataRecord::Partition));
    }
    for (resource, config) in &kafka.configs {
        records.extend(config.iter().map(|(name, value)| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: resource.kind.code(),
                resource_name: resource.name.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            })
        }));
    }
    let acls = kafka.acls.iter();
    records.extend(acls.map(|(id, acl)| MetadataRecord::Acl { id: *id, acl: acl.clone().into() }));
    records.extend(kafka.quotas.iter().cloned().map(MetadataRecord::ClientQuota));
    if !kafka.scram_users.is_empty() {
        records.extend(replace_scram(image, &kafka.scram_users));
    }
    records.push(MetadataRecord::ProducerIds {
        broker_id: founder,
        broker_epoch: -1,
        next_producer_id: kafka.next_producer_id,
    });
    records
}

impl BrokerImage {
    /// Whether this is a broker of the Kafka cluster that has not started as Ottla yet.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.features.iter().any(|(name, ..)| name == PLACEHOLDER)
    }
}

impl PartitionImage {
    /// Whether `replica` was outside Kafka's ISR at the takeover, and has not joined the ISR since.
    #[must_use]
    pub fn is_stale_from_kafka(&self, replica: BrokerId) -> bool {
        self.isr_exits
            .iter()
            .any(|it| (it.replica, it.partition_epoch) == (replica, BEFORE_TAKEOVER))
    }
}

impl PartitionRef<'_> {
    /// Whether a replica that may have Kafka's last records has not started yet.
    pub(super) fn awaits_takeover(&self) -> bool {
        let mut needed = self.complete_replicas().chain(self.recovery().awaited);
        needed.any(|id| self.image.broker(id).is_some_and(|it| it.is_placeholder()))
    }

    /// Removes the replicas that were outside Kafka's ISR from `reported`, unless they provably
    /// have records that the others have lost. Old message formats have no leader epochs, so a
    /// longer log may just have diverged.
    pub(super) fn drop_stale_from_kafka(&self, reported: &mut Vec<(BrokerId, &LogExtent)>) {
        let in_sync = reported.iter().filter(|(id, _)| !self.is_stale_from_kafka(*id));
        let Some(end) = in_sync.map(|(_, log)| log.end).max() else { return };
        reported.retain(|(id, log)| {
            !self.is_stale_from_kafka(*id)
                || log.high_watermark > end
                || end == Offset::ZERO && log.end > end
        });
    }
}

#[cfg(test)]
#[path = "takeover_tests.rs"]
mod tests;
