//! The messages that the controller actor receives and sends.

use std::sync::Arc;

use actix::Message;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_metadata::acl::{Acl, AclFilter};
use ottla_metadata::mirror::{MirrorChange, MirrorOutcome};
use ottla_metadata::{
    ApiError, ClientQuotaRecord, DirectoryAssignment, FeatureUpdates, ImageDelta, KafkaCluster,
    LossReport, MetadataImage, MetadataImport, PartitionAlteration, RegisterBrokerRecord,
    ResourceAlteration, ScramChange,
};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, ProducerId, TopicName};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{BrokerRequest, ControllerError};

/// The port for one response.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, ControllerError>>;

/// A block of producer ids reserved for the requester.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdBlock {
    /// The first id of the block.
    pub first: ProducerId,
    /// How many ids it has.
    pub count: i64,
}

/// How the automatic creation of one topic ended: `Ok` also when it exists already.
pub type AutoCreated = (TopicName, Result<(), ApiError>);

/// A request to the controller. Replies when it is committed and applied on this broker.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) enum Command {
    /// Create topics; with validate-only, only report the outcome.
    CreateTopics(CreateTopicsRequest, Reply<CreateTopicsResponse>),
    /// Create topics with the broker's defaults; one that exists is no error.
    AutoCreate(Vec<TopicName>, Reply<Vec<AutoCreated>>),
    /// Delete topics by name or id.
    DeleteTopics(DeleteTopicsRequest, Reply<DeleteTopicsResponse>),
    /// Add partitions to topics.
    CreatePartitions(CreatePartitionsRequest, Reply<CreatePartitionsResponse>),
    /// Change dynamic settings of resources.
    AlterConfigs(ConfigChange, Reply<Vec<Result<(), ApiError>>>),
    /// Elect leaders of partitions, or start or cancel their reassignment.
    AlterPartitions(Arc<[PartitionAlteration]>, Reply<Vec<Result<(), ApiError>>>),
    /// Set and remove SCRAM credentials.
    AlterScram(Arc<[ScramChange]>, Reply<Vec<Result<(), ApiError>>>),
    /// Change the finalized levels of features.
    UpdateFeatures(FeatureUpdates, Reply<Result<(), ApiError>>),
    /// Create the ACLs that do not exist.
    CreateAcls(Arc<[Acl]>, Reply<Result<(), ApiError>>),
    /// Delete the ACLs that the filters select.
    DeleteAcls(Arc<[AclFilter]>, Reply<Result<DeletedAcls, ApiError>>),
    /// Set or remove client quotas.
    AlterQuotas(QuotaChange, Reply<Result<(), ApiError>>),
    /// Remove the registration of a decommissioned broker.
    UnregisterBroker(BrokerId, Reply<Result<(), ApiError>>),
    /// Change a mirror or its topics.
    Mirror(Arc<MirrorChange>, Reply<Result<MirrorOutcome, ApiError>>),
    /// Execute what a tool has written to ZooKeeper.
    Bridge(Box<ottla_bridge::Command>, Reply<Option<Vec<String>>>),
    /// Apply a request of this broker. It is attempted once: the sender retries.
    Broker(BrokerRequest, Reply<()>),
    /// Allocate a block of producer ids.
    AllocateProducerIds(Reply<ProducerIdBlock>),
    /// Register a broker.
    RegisterBroker(Registration, Reply<()>),
    /// Import topics that were found on disk without metadata.
    TakeIn(Box<MetadataImport>, Reply<()>),
    /// Initialize a new cluster with the metadata of a Kafka cluster.
    TakeOver(Box<KafkaCluster>, Reply<()>),
    /// Record that log directories of a broker have failed; the listed ones remain.
    LogDirsFailed(BrokerId, Vec<Uuid>, Reply<()>),
    /// Close the metadata log, because the broker stops. Replies when it is closed.
    Shutdown(Reply<()>),
}

/// The setting changes of one request.
#[derive(Debug)]
pub(crate) struct ConfigChange {
    /// The resources, in the order of the request.
    pub resources: Vec<ResourceAlteration>,
    /// Whether to validate without writing.
    pub validate_only: bool,
}

/// The ACLs that each filter of a request has deleted.
pub(crate) type DeletedAcls = Vec<Vec<Arc<Acl>>>;

/// The quota changes of one request.
#[derive(Clone, Debug)]
pub(crate) struct QuotaChange {
    /// The validated changes.
    pub changes: Arc<[ClientQuotaRecord]>,
    /// Whether to validate without writing.
    pub validate_only: bool,
}

/// A broker that has started.
#[derive(Debug)]
pub(crate) struct Registration {
    /// Its registration record.
    pub record: RegisterBrokerRecord,
    /// The condition of its logs.
    pub losses: LossReport,
}

/// Sent by the controller to the replica manager, in log order: apply this image.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ApplyImage {
    /// The image to apply.
    pub image: Arc<MetadataImage>,
    /// The changes since the previous image; `None` if anything may have changed.
    pub delta: Option<ImageDelta>,
    /// Replies when the partitions exist and the settings are in effect; `None` if the manager
    /// died first.
    pub done: ReplyPort<Option<ImageApplied>>,
}

/// The result of applying an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImageApplied {
    /// Log directories chosen for new replicas.
    pub directories: Vec<DirectoryAssignment>,
}

/// Sent by the quorum to the controller: an entry is committed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Next(pub(super) ottla_quorum::Committed);
