//! The messages that the controller actor receives and sends.

use std::sync::Arc;

use actix::Message;
use ottla_metadata::acl::Acl;
use ottla_metadata::{ApiError, DirectoryAssignment, ImageDelta, MetadataImage};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{ProducerId, TopicName};
use tokio::sync::oneshot;

use super::ControllerError;
use super::commands::Command;
use super::encoding::Encoded;

/// The port for one response.
pub(crate) type Reply = oneshot::Sender<Result<Encoded, ControllerError>>;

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

/// Sent by any part of a broker to its controller.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) enum ControllerRequest {
    /// Decide this command. Replies when it is committed and applied on this broker.
    Decide(Command, Reply),
    /// Replies when this broker has applied all metadata that is committed now.
    CatchUp(Reply),
    /// Close the metadata log, because the broker stops. Replies when it is closed.
    Shutdown(Reply),
}

/// The ACLs that each filter of a request has deleted.
pub(crate) type DeletedAcls = Vec<Vec<Arc<Acl>>>;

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
