//! The records of the metadata log (KIP-631).
//!
//! Every change of cluster state is one of these records; [`super::MetadataImage::apply`] is the
//! only code that applies them. The byte layout is in `record_codec.rs`.

use std::sync::Arc;

use ottla_wire::base::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::acl::Acl;
use super::log_bound::LogBound;
use super::mirror::MirrorRecord;
use super::recovery::ReplicaRecovery;
use super::scram::ScramChange;
use super::tiered::TieredRange;

/// A record of the metadata log. The numbers are Kafka's record types.
#[derive(Clone, Debug, PartialEq)]
pub enum MetadataRecord {
    /// A broker has joined the cluster (0).
    RegisterBroker(RegisterBrokerRecord),
    /// A broker was removed from the cluster (1).
    UnregisterBroker {
        /// The broker's id.
        broker_id: BrokerId,
        /// The epoch of the registration that is removed.
        broker_epoch: i64,
    },
    /// A topic was created (2).
    Topic(TopicRecord),
    /// A partition was created (3).
    Partition(PartitionRecord),
    /// A setting of a resource was set or deleted (4).
    Config(ConfigRecord),
    /// A partition changed (5).
    PartitionChange(PartitionChangeRecord),
    /// The balancer has started a partition's reassignment (10400, an Ottla extension).
    MoveMark(super::MoveMark),
    /// The tiered range of a partition was set (10200, an Ottla extension).
    TieredRange {
        /// The topic's id.
        topic_id: TopicId,
        /// The partition's index.
        partition: i32,
        /// The new range.
        range: TieredRange,
    },
    /// The replicas of a partition that await a repair were set (10500, an Ottla extension).
    DamagedReplicas {
        /// The topic's id.
        topic_id: TopicId,
        /// The partition's index.
        partition: i32,
        /// All such replicas.
        replicas: Vec<BrokerId>,
    },
    /// A topic and all its partitions were deleted (9).
    RemoveTopic {
        /// The topic's id.
        topic_id: TopicId,
    },
    /// A user's SCRAM credential was set (11) or removed (22).
    Scram(ScramChange),
    /// A feature's level for the whole cluster (12).
    FeatureLevel {
        /// The feature name, such as `metadata.version`.
        name: String,
        /// The feature level; 0 means not supported.
        level: i16,
    },
    /// A client quota was set or removed (14).
    ClientQuota(ClientQuotaRecord),
    /// A block of producer ids was allocated (15).
    ProducerIds {
        /// The broker that got the block.
        broker_id: BrokerId,
        /// The broker's epoch at the time of the allocation.
        broker_epoch: i64,
        /// The first id of the next block.
        next_producer_id: ProducerId,
    },
    /// The transaction log may have lost records that were not fsynced (15, with tagged fields of
    /// Ottla).
    RotateProducerIds {
        /// The first id of the next block. Lower ids get no further epoch.
        below: ProducerId,
    },
    /// The transaction log may have lost any records (15, with a tagged field of Ottla).
    RetireProducerIds {
        /// The first id of the next block. No starting producer may get a lower one.
        below: ProducerId,
    },
    /// The cluster was restored, or has chosen its timeline id (10300, a record of Ottla).
    Timeline(super::Timeline),
    /// Replaces the cluster's state as a writer of its bucket, an Ottla extension.
    BucketWriter(Arc<super::BucketWriter>),
    /// A broker's state changed (17).
    BrokerRegistrationChange(BrokerRegistrationChangeRecord),
    /// An ACL was created (18).
    Acl {
        /// The id by which it is removed.
        id: Uuid,
        /// The ACL.
        acl: Arc<Acl>,
    },
    /// An ACL was deleted (19).
    RemoveAcl {
        /// The ACL's id.
        id: Uuid,
    },
    /// Nothing changed (20).
    NoOp,
    /// A mirror or one of its topics changed (10100 to 10103, types of Ottla).
    Mirror(MirrorRecord),
    /// The entry carries out commands that a node has forwarded (10600, an Ottla extension).
    Receipt(super::Receipt),
}

/// A broker's registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBrokerRecord {
    /// The broker's id.
    pub broker_id: BrokerId,
    /// A unique id for each start of the broker process.
    pub incarnation_id: Uuid,
    /// The broker epoch, which increases with each registration.
    pub broker_epoch: i64,
    /// The broker's listeners.
    pub endpoints: Vec<BrokerEndpoint>,
    /// The supported feature ranges: name, min version, max version.
    pub features: Vec<(String, i16, i16)>,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker is fenced and so cannot lead yet.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// The ids of the broker's usable log directories.
    pub log_dirs: Vec<Uuid>,
}

/// The feature by which a node without the broker role is recognized. Such a node registers to
/// publish the address of its controller listener.
pub(super) const CONTROLLER_ONLY: &str = "ottla.controller.only";

impl RegisterBrokerRecord {
    /// Turns this into the registration of a node that is only a controller: it stays fenced and
    /// gets no replicas.
    #[must_use]
    pub fn controller_only(mut self) -> Self {
        self.fenced = true;
        self.features.push((CONTROLLER_ONLY.to_owned(), 1, 1));
        self
    }
}

/// One listener of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerEndpoint {
    /// The listener's name.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Kafka's id of the security protocol: 0 is PLAINTEXT.
    pub security_protocol: i16,
}

/// A topic's name and id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRecord {
    /// The topic name.
    pub name: TopicName,
    /// The topic id, which is never reused.
    pub topic_id: TopicId,
}

/// The full state of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRecord {
    /// The partition's index.
    pub partition_id: i32,
    /// The topic id.
    pub topic_id: TopicId,
    /// The assigned replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas (ISR).
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas (ELR).
    pub elr: Vec<BrokerId>,
    /// When each former ISR member left the ISR. Only set in snapshots: when the log is replayed,
    /// this is derived from the ISR changes.
    pub isr_exits: Vec<IsrExit>,
    /// How far the logs of fenced replicas can reach. Only set in snapshots.
    pub log_bounds: Vec<LogBound>,
    /// The replicas that an ongoing reassignment removes.
    pub removing_replicas: Vec<BrokerId>,
    /// The replicas that an ongoing reassignment adds.
    pub adding_replicas: Vec<BrokerId>,
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// 1 while recovering from an unclean election.
    pub leader_recovery_state: i8,
    /// The leader epoch, incremented on each leader change.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, incremented on every change.
    pub partition_epoch: i32,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The recovery state of a leaderless or merging partition. Only set in snapshots.
    pub recovery: Option<ReplicaRecovery>,
}

impl PartitionRecord {
    /// A new partition with all `replicas` in the ISR, the first as its leader, and no directories.
    #[must_use]
    pub fn new(topic_id: TopicId, partition_id: i32, replicas: Vec<BrokerId>) -> Self {
        Self {
            partition_id,
            topic_id,
            leader: replicas.first().copied().unwrap_or(BrokerId(-1)),
            isr: replicas.clone(),
            replicas,
            elr: Vec::new(),
            isr_exits: Vec::new(),
            log_bounds: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            leader_recovery_state: 0,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            directories: Vec::new(),
            recovery: None,
        }
    }
}

/// When a replica that is now outside the ISR left it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrExit {
    /// The replica's broker.
    pub replica: BrokerId,
    /// The last partition epoch in which the replica was in the ISR.
    pub partition_epoch: i32,
    /// The log directory that held the replica then.
    pub directory: Uuid,
    /// Set if the log may have been replaced with an older copy, or may lack records that were
    /// committed under a lower `min.insync.replicas`: [`Suspect::after`].
    pub suspect_after: Option<i32>,
}

/// A replica whose log may be an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// The replica's broker.
    pub replica: BrokerId,
    /// The last partition epoch that is known to have begun before the copy was made.
    pub after: i32,
}

impl Suspect {
    /// The epoch of a copy that may be of any age.
    pub(crate) const UNDATED: i32 = -1;
}

/// A change to a partition; `None` means unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionChangeRecord {
    /// The partition's index.
    pub partition_id: i32,
    /// The topic id.
    pub topic_id: TopicId,
    /// The new ISR.
    pub isr: Option<Vec<BrokerId>>,
    /// The ELR that goes with the new ISR. A record replaces both or, without `isr`, neither.
    pub elr: Vec<BrokerId>,
    /// The new leader, -1 for none. Setting it, even to the same broker, starts a new leader epoch.
    pub leader: Option<BrokerId>,
    /// The new replicas.
    pub replicas: Option<Vec<BrokerId>>,
    /// The new list of replicas that a reassignment removes.
    pub removing_replicas: Option<Vec<BrokerId>>,
    /// The new list of replicas that a reassignment adds.
    pub adding_replicas: Option<Vec<BrokerId>>,
    /// The new recovery state.
    pub leader_recovery_state: Option<i8>,
    /// The new log directories.
    pub directories: Option<Vec<Uuid>>,
    /// The new recovery state, from metadata level 2 on. With a leader, any value clears it.
    pub recovery: Option<ReplicaRecovery>,
    /// A replica whose [`IsrExit`] becomes suspect, from metadata level 2 on.
    pub suspect: Option<Suspect>,
    /// The new bound of a fenced replica's log, from metadata level 6 on.
    pub log_bound: Option<LogBound>,
}

impl PartitionChangeRecord {
    /// Creates an empty change for the partition.
    #[must_use]
    pub(crate) fn new(topic_id: TopicId, partition_id: i32) -> Self {
        Self {
            partition_id,
            topic_id,
            isr: None,
            elr: Vec::new(),
            leader: None,
            replicas: None,
            removing_replicas: None,
            adding_replicas: None,
            leader_recovery_state: None,
            directories: None,
            recovery: None,
            suspect: None,
            log_bound: None,
        }
    }
}

/// A setting of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigRecord {
    /// Kafka's code for the resource type (`ConfigResource.Type`).
    pub resource_type: i8,
    /// The resource's name; empty is the cluster-wide default.
    pub resource_name: String,
    /// The setting's key.
    pub name: String,
    /// The setting's value; `None` deletes the setting.
    pub value: Option<String>,
}

/// A client quota.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientQuotaRecord {
    /// Pairs of entity type (`user`, `client-id`, `ip`) and name; no name is the default entity.
    pub entity: Vec<(String, Option<String>)>,
    /// The quota key, such as `producer_byte_rate`.
    pub key: String,
    /// The quota value.
    pub value: f64,
    /// Whether the quota is removed.
    pub remove: bool,
}

/// A change to a broker's registration; `None` means unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistrationChangeRecord {
    /// The broker's id.
    pub broker_id: BrokerId,
    /// The epoch of the registration that is changed.
    pub broker_epoch: i64,
    /// Whether the broker is now fenced.
    pub fenced: Option<bool>,
    /// Whether the broker enters controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// The broker's new list of usable log directories.
    pub log_dirs: Option<Vec<Uuid>>,
}
