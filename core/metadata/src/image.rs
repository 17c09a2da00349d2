//! The cluster state at one offset of the metadata log: immutable, shared and replaced atomically.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::acl::Acls;
use super::log_bound::LogBound;
use super::mirror::Mirrors;
use super::receipt::Receipt;
use super::record::{BrokerEndpoint, CONTROLLER_ONLY, IsrExit};
use super::recovery::ReplicaRecovery;
use super::scram::ScramUser;
use super::shared_map::{SharedMap, SortedMap};
use super::tiered::TieredRange;

/// The state built from the metadata log up to one offset.
///
/// Reads take no lock: each reader keeps its own `Arc`. A clone shares topics, settings and brokers
/// with the original, so a change only copies what it touches.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataImage {
    pub(super) offset: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) topics_by_name: SharedMap<TopicName, Arc<TopicImage>>,
    pub(super) topic_names: SharedMap<TopicId, TopicName>,
    pub(super) collisions: SharedMap<Arc<str>, Vec<TopicName>>,
    pub(super) partition_count: usize,
    /// How many replicas of each topic are on each broker.
    pub(super) replica_counts: SortedMap<(BrokerId, TopicName), usize>,
    pub(super) move_marks: SortedMap<PartitionKey, super::MoveReason>,
    pub(super) tiered: SortedMap<PartitionKey, TieredRange>,
    pub(super) damaged: SortedMap<PartitionKey, Vec<BrokerId>>,
    pub(super) scram_users: SortedMap<Arc<str>, Arc<ScramUser>>,
    pub(super) configs: SortedMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    pub(super) brokers: Arc<BTreeMap<BrokerId, Arc<BrokerImage>>>,
    /// Derived from `brokers`, because elections ask for it for every partition.
    pub(super) files_allow_unclean: bool,
    pub(super) features: Arc<BTreeMap<String, i16>>,
    pub(super) quotas: Arc<Quotas>,
    pub(super) acls: Arc<Acls>,
    pub(super) timeline: super::Timeline,
    pub(super) bucket_writer: Arc<super::BucketWriter>,
    pub(super) mirrors: Arc<Mirrors>,
    pub(super) next_producer_id: ProducerId,
    pub(super) min_producer_id: ProducerId,
    pub(super) min_unrotated_producer_id: ProducerId,
    pub(super) elr: SortedMap<PartitionKey, Vec<BrokerId>>,
    pub(super) recoveries: SortedMap<PartitionKey, ReplicaRecovery>,
    pub(super) receipts: SortedMap<BrokerId, Receipt>,
}

/// Identifies a partition in the image's sparse maps, such as `elr`, which have entries for only a
/// few partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionKey {
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
}

/// The entity of a client quota: pairs of type and name, sorted by type. No name means the default.
pub type QuotaEntity = Vec<(String, Option<String>)>;

/// The client quotas, by entity and key.
pub type Quotas = SortedMap<QuotaEntity, BTreeMap<String, f64>>;

/// The metadata of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// The topic name.
    pub name: TopicName,
    /// The topic id.
    pub id: TopicId,
    /// The partitions, indexed by partition number. Images share those that have not changed.
    pub partitions: Vec<Arc<PartitionImage>>,
}

/// The metadata of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// The leader epoch, incremented on each leader change.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, incremented on every change.
    pub partition_epoch: i32,
    /// The assigned replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas (ISR); empty while no replica is known to have all committed records.
    pub isr: Vec<BrokerId>,
    /// For each replica outside the ISR, when it left the ISR, if that is known.
    pub isr_exits: Vec<IsrExit>,
    /// How far the logs of fenced replicas can reach.
    pub log_bounds: Vec<LogBound>,
    /// The replicas that an ongoing reassignment removes.
    pub removing_replicas: Vec<BrokerId>,
    /// The replicas that an ongoing reassignment adds.
    pub adding_replicas: Vec<BrokerId>,
    /// 1 while recovering from an unclean election.
    pub leader_recovery_state: i8,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
}

impl PartitionImage {
    /// Whether any broker leads this partition.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.leader.0 >= 0
    }

    /// Whether a reassignment is in progress.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The replicas that the partition has once its reassignment, if any, completes.
    #[must_use]
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        let stays = |id: &BrokerId| !self.removing_replicas.contains(id);
        self.replicas.iter().copied().filter(stays).collect()
    }

    /// The log directory of the replica on `broker`; nil if it is unassigned or there is none.
    #[must_use]
    pub fn directory_of(&self, broker: BrokerId) -> Uuid {
        let at = self.replicas.iter().position(|id| *id == broker);
        at.and_then(|at| self.directories.get(at)).copied().unwrap_or_default()
    }
}

/// One registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// The broker id.
    pub id: BrokerId,
    /// The broker epoch, which increases with each registration.
    pub epoch: i64,
    /// A unique id for each start of the broker process.
    pub incarnation_id: Uuid,
    /// The advertised listeners.
    pub endpoints: Vec<BrokerEndpoint>,
    /// The supported feature version ranges.
    pub features: Vec<(String, i16, i16)>,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker is fenced and so cannot lead.
    pub fenced: bool,
    /// Whether the broker has announced its shutdown. Its next registration clears this.
    pub in_controlled_shutdown: bool,
    /// The ids of the broker's usable log directories.
    pub log_dirs: Vec<Uuid>,
}

impl BrokerImage {
    /// The endpoint of the listener named `listener`.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&BrokerEndpoint> {
        self.endpoints.iter().find(|e| e.name == listener)
    }

    /// Whether the node can host replicas at all, unlike one that is only a controller.
    #[must_use]
    pub fn has_broker_role(&self) -> bool {
        self.features.iter().all(|(name, ..)| name != CONTROLLER_ONLY)
    }

    /// Whether new replicas may be placed on this broker.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}

/// The type of resource that a setting belongs to, with Kafka's codes (`ConfigResource.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ResourceType {
    /// A topic (2).
    Topic,
    /// A broker, or all brokers when the name is empty (4).
    Broker,
    /// A broker's log levels (8).
    BrokerLogger,
    /// A client metrics subscription (16).
    ClientMetrics,
    /// A group (32).
    Group,
}

impl ResourceType {
    /// Kafka's code for this type.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }

    /// Returns the type for Kafka's `code`.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Some(match code {
            2 => Self::Topic,
            4 => Self::Broker,
            8 => Self::BrokerLogger,
            16 => Self::ClientMetrics,
            32 => Self::Group,
            _ => return None,
        })
    }
}

/// A resource that has settings, such as a topic or a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigResource {
    /// The resource type.
    pub kind: ResourceType,
    /// The resource name; empty means the cluster-wide default.
    pub name: String,
}

impl ConfigResource {
    /// The resource for topic `name`.
    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self { kind: ResourceType::Topic, name: name.to_owned() }
    }

    /// The resource for broker `id`.
    #[must_use]
    pub fn broker(id: BrokerId) -> Self {
        Self { kind: ResourceType::Broker, name: id.to_string() }
    }

    /// The resource for the cluster-wide broker defaults.
    #[must_use]
    pub fn all_brokers() -> Self {
        Self { kind: ResourceType::Broker, name: String::new() }
    }
}

impl MetadataImage {
    /// The offset of the last entry of the metadata log in this image; 0 if it is empty.
    #[must_use]
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// The controller epoch in which the last entry was written.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns this image with its position set to `offset` and `epoch`.
    #[must_use]
    pub fn at(mut self, offset: Offset, epoch: LeaderEpoch) -> Self {
        self.offset = offset;
        self.epoch = epoch;
        self
    }

    /// The topic named `name`.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics_by_name.get(name)
    }

    /// The topic with id `id`.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics_by_name.get(self.topic_names.get(&id)?)
    }

    /// The name of the topic with id `id`.
    #[must_use]
    pub(crate) fn topic_name(&self, id: TopicId) -> Option<&TopicName> {
        self.topic_names.get(&id)
    }

    /// Partition `partition` of the topic named `name`.
    #[must_use]
    pub fn partition(&self, name: &str, partition: i32) -> Option<&PartitionImage> {
        Some(self.topic(name)?.partitions.get(usize::try_from(partition).ok()?)?)
    }

    /// All topics, in no particular order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics_by_name.values()
    }

    /// The topics that have a replica on `broker`, by name.
    pub fn topics_on(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<TopicImage>> {
        let counts = self.replica_counts.range((broker, TopicName::default())..);
        let keys = counts.map(|(key, _)| key).take_while(move |(id, _)| *id == broker);
        keys.filter_map(|(_, name)| self.topic(name))
    }

    /// The number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics_by_name.size()
    }

    /// The total number of partitions in all topics.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns a topic whose metric name would collide with `name`: metrics treat `.` and `_`
    /// alike.
    #[must_use]
    pub fn colliding_topic(&self, name: &str) -> Option<&TopicName> {
        let key = collision_key(name)?;
        self.collisions.get(key.as_str())?.iter().min()
    }

    /// The dynamic settings of `resource`, if it has any.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs.get(resource)
    }

    /// The dynamic settings of the topic `name`; empty if it has none.
    #[must_use]
    pub fn topic_config(&self, name: &str) -> Arc<BTreeMap<String, String>> {
        self.config(&ConfigResource::topic(name)).cloned().unwrap_or_default()
    }

    /// The dynamic settings of the group `id`; empty if it has none.
    #[must_use]
    pub fn group_config(&self, id: &str) -> Arc<BTreeMap<String, String>> {
        let resource = ConfigResource { kind: ResourceType::Group, name: id.to_owned() };
        self.config(&resource).cloned().unwrap_or_default()
    }

    /// Every resource with dynamic settings, sorted.
    pub fn configs(
        &self,
    ) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<String, String>>)> {
        self.configs.iter()
    }

    /// The broker `id`.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// Every registered broker, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// Whether broker `id` is registered and not fenced.
    #[must_use]
    pub fn is_alive(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|b| !b.fenced)
    }

    /// The cluster-wide levels of features, by name.
    #[must_use]
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The ACLs.
    #[must_use]
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The client quotas, by entity. Images share the allocation until a quota changes.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// The next unallocated producer id.
    #[must_use]
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// The lowest id that a starting producer may get. Partitions may know later epochs of lower
    /// ids than the transaction log does.
    #[must_use]
    pub fn min_unrotated_producer_id(&self) -> ProducerId {
        self.min_unrotated_producer_id
    }

    /// The lowest producer id that is not retired. A retired id is also rotated.
    #[must_use]
    pub fn min_producer_id(&self) -> ProducerId {
        self.min_producer_id
    }
}

/// Returns `name` with `.` replaced by `_`: topics with equal results have colliding metric names.
/// `None` if `name` has neither character (`Topic.hasCollisionChars`).
pub(super) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}
