//! What the controller can be asked, and what it tells others.

use std::sync::Arc;

use actix::Message;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use ottla_metadata::{
    ApiError, DirectoryAssignment, FeatureUpdates, ImageDelta, LossReport, MetadataImage,
    MetadataImport, PartitionAlteration, RegisterBrokerRecord, ResourceAlteration,
};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, ProducerId, TopicName};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{BrokerRequest, ControllerError};

/// The port of one answer.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, ControllerError>>;

/// A block of producer ids that only the asker may hand out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdBlock {
    /// The first id of the block.
    pub first: ProducerId,
    /// How many ids it has.
    pub count: i64,
}

/// How the automatic creation of one topic ended: `Ok` also when it exists already.
pub type AutoCreated = (TopicName, Result<(), ApiError>);

/// A request to the controller, answered when it is committed and applied on this broker.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) enum Command {
    /// Create topics; with validate-only, say what would happen.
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
    /// Change the finalized levels of features.
    UpdateFeatures(FeatureUpdates, Reply<Result<(), ApiError>>),
    /// Remove the registration of a decommissioned broker.
    UnregisterBroker(BrokerId, Reply<Result<(), ApiError>>),
    /// Carry out a request of this broker. It is decided once: the sender retries.
    Broker(BrokerRequest, Reply<()>),
    /// Hand out a block of producer ids.
    AllocateProducerIds(Reply<ProducerIdBlock>),
    /// A broker has started.
    RegisterBroker(Registration, Reply<()>),
    /// Topics were found whose metadata is lost.
    TakeIn(Box<MetadataImport>, Reply<()>),
    /// Log directories of a broker failed; these are left.
    LogDirsFailed(BrokerId, Vec<Uuid>, Reply<()>),
    /// The broker stops: close the metadata log. Answered when it is closed.
    Shutdown(Reply<()>),
}

/// Changes of settings that were asked for together.
#[derive(Debug)]
pub(crate) struct ConfigChange {
    /// The resources, in the order of the request.
    pub resources: Vec<ResourceAlteration>,
    /// Whether nothing shall be written.
    pub validate_only: bool,
}

/// A broker that has started.
#[derive(Debug)]
pub(crate) struct Registration {
    /// What is known of it.
    pub record: RegisterBrokerRecord,
    /// The condition of its logs.
    pub losses: LossReport,
}

/// Controller → replica manager; told, in the order of the log; answered when carried out.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ApplyImage {
    /// The state to carry out.
    pub image: Arc<MetadataImage>,
    /// What changed since the last; `None` when everything may have.
    pub delta: Option<ImageDelta>,
    /// Answered when partitions exist and settings are in force; none if the manager died over it.
    pub done: ReplyPort<Option<Carried>>,
}

/// What carrying out an image led to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Carried {
    /// Log directories chosen for new replicas.
    pub directories: Vec<DirectoryAssignment>,
}

/// Consensus → controller; told; an entry is committed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Next(pub(super) ottla_quorum::Committed);
