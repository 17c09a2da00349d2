//! The messages that a group coordinator handles.

use std::sync::Arc;

use actix::Message;
use kafka_protocol::error::ResponseError;
use ottla_coordinator::group::{Caller, GroupId, GroupView, Request, Response};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Offset, TopicName};

use super::log::{BatchStored, LogBatch};

/// The reply port of a call; receives `None` if the coordinator died before responding.
pub(crate) type ResponsePort = ReplyPort<Option<Response>>;

/// Sent by a request handler to the group coordinator: a group request. The state machine responds
/// immediately, when a rebalance phase completes, or once the records are in the log.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct GroupCall {
    /// The calling client.
    pub caller: Caller,
    /// The group request.
    pub request: Request,
    /// The reply port.
    pub reply: ResponsePort,
}

/// Sent by the group coordinator to itself: a read of the log has completed or failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Loaded {
    /// The offset that the read started at.
    pub from: Offset,
    /// The chunk that was read, or the error.
    pub result: Result<LogBatch, ResponseError>,
}

/// Sent by the group coordinator to itself: the in-flight append has completed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Appended {
    /// The number of records in the append.
    pub records: i64,
    /// The base offset of the records, or the error.
    pub result: Result<BatchStored, ResponseError>,
}

/// Sent by the set of group coordinators to the group coordinator: delete the committed offsets of
/// these deleted topics.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(crate) struct TopicsDeleted(pub Arc<[TopicName]>);

/// Sent by the set of group coordinators to the group coordinator: delete the committed offsets of
/// all topics that no longer exist.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReconcileOffsets;

/// Sent by the set of group coordinators to the group coordinator: stop, because the partition has
/// a new leader or was deleted.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Resign;

/// Sent by the metrics thread to the group coordinator: replies immediately with the next page of
/// groups after `after`, ordered by name. An empty page marks the end.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ScanGroups {
    pub(crate) after: Option<GroupId>,
    pub(crate) reply: ReplyPort<Option<Vec<GroupView>>>,
}
