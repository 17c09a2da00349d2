//! The inputs and outputs of a group coordinator: requests, responses and actions.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, SyncGroupRequest, SyncGroupResponse,
};
use ottla_wire::base::{Offset, TopicId, TopicName};
use uuid::Uuid;

use super::{EncodedRecord, GroupId};

/// Identifies a request that waits for its response from the coordinator. The sender of the request
/// chooses the number; 0 means that no response is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter(pub u64);

impl Waiter {
    /// No waiter: the response is discarded.
    pub(crate) const NONE: Self = Self(0);
}

/// The client that sent a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's `client.id`.
    pub client_id: Arc<str>,
    /// The client's address in Java's format: `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// The request version, on which some responses depend.
    pub version: i16,
    /// A random UUID, used to generate a member id if one is needed.
    pub fresh_id: Uuid,
}

/// One request to a coordinator; each but `List` concerns one group.
#[derive(Clone, Debug)]
pub enum Request {
    /// JoinGroup.
    Join(JoinGroupRequest),
    /// SyncGroup.
    Sync(SyncGroupRequest),
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup. The leaving members are always in `members`, even for request versions that have
    /// no such list.
    Leave(LeaveGroupRequest),
    /// OffsetCommit, for existing partitions only.
    Commit(OffsetCommitRequest),
    /// OffsetFetch for one group; with `stable`, it runs after all queued writes.
    Fetch {
        /// The group and its topics; none means all.
        group: OffsetFetchRequestGroup,
        /// Whether to wait for pending writes (`require.stable`).
        stable: bool,
    },
    /// DescribeGroups of one group.
    Describe(GroupId),
    /// ListGroups.
    List {
        /// Only groups in these states; empty means all.
        states: Vec<String>,
        /// Only groups of these types; empty means all.
        types: Vec<String>,
    },
    /// DeleteGroups of one group.
    Delete(GroupId),
    /// OffsetDelete, for existing partitions only.
    DeleteOffsets(OffsetDeleteRequest),
    /// Removes the group's offsets for these deleted topics.
    PurgeTopics(GroupId, Arc<[TopicName]>),
    /// Removes the group's offsets that were committed for these topic ids.
    PurgeTopicIds(GroupId, Arc<[TopicId]>),
}

impl Request {
    /// The group that the request is for.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::Join(request) => Some(&request.group_id.0),
            Self::Sync(request) => Some(&request.group_id.0),
            Self::Heartbeat(request) => Some(&request.group_id.0),
            Self::Leave(request) => Some(&request.group_id.0),
            Self::Commit(request) => Some(&request.group_id.0),
            Self::Fetch { group, .. } => Some(&group.group_id.0),
            Self::DeleteOffsets(request) => Some(&request.group_id.0),
            Self::Describe(group)
            | Self::Delete(group)
            | Self::PurgeTopics(group, _)
            | Self::PurgeTopicIds(group, _) => Some(group),
            Self::List { .. } => None,
        }
    }

    /// Whether the request must wait for the group's pending writes.
    pub(super) fn waits_for_pending_writes(&self) -> bool {
        match self {
            Self::Fetch { stable, .. } => *stable,
            Self::Delete(_)
            | Self::DeleteOffsets(_)
            | Self::PurgeTopics(..)
            | Self::PurgeTopicIds(..) => true,
            Self::Join(_)
            | Self::Sync(_)
            | Self::Heartbeat(_)
            | Self::Leave(_)
            | Self::Commit(_)
            | Self::Describe(_)
            | Self::List { .. } => false,
        }
    }

    /// Builds the response that rejects the request with `error`.
    #[must_use]
    pub fn error_response(&self, error: ResponseError) -> Response {
        let code = error.code();
        match self {
            Self::Join(request) => {
                Response::Join(super::membership::join_error(&request.member_id, error))
            }
            Self::Sync(_) => Response::Sync(SyncGroupResponse::default().with_error_code(code)),
            Self::Heartbeat(_) => {
                Response::Heartbeat(HeartbeatResponse::default().with_error_code(code))
            }
            Self::Leave(_) => Response::Leave(LeaveGroupResponse::default().with_error_code(code)),
            Self::Commit(request) => Response::Commit(super::offsets::commit_error(request, error)),
            Self::Fetch { group, .. } => Response::Fetch(
                OffsetFetchResponseGroup::default()
                    .with_group_id(group.group_id.clone())
                    .with_error_code(code),
            ),
            Self::Describe(group) => Response::Describe(
                DescribedGroup::default()
                    .with_group_id(super::coordinator::wire_string(group).into())
                    .with_error_code(code),
            ),
            Self::List { .. } => Response::List(Err(error)),
            Self::Delete(_) => Response::Delete(Err(error)),
            Self::DeleteOffsets(_) => {
                Response::DeleteOffsets(OffsetDeleteResponse::default().with_error_code(code))
            }
            Self::PurgeTopics(..) | Self::PurgeTopicIds(..) => Response::Done,
        }
    }
}

/// A request together with its caller and its waiter.
#[derive(Clone, Debug)]
pub struct Call {
    /// The client that sent the request.
    pub caller: Caller,
    /// The request.
    pub request: Request,
    /// The waiter that receives the response.
    pub waiter: Waiter,
}

/// A coordinator's response; the variant matches the request.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The JoinGroup response.
    Join(JoinGroupResponse),
    /// The SyncGroup response.
    Sync(SyncGroupResponse),
    /// The Heartbeat response.
    Heartbeat(HeartbeatResponse),
    /// The LeaveGroup response.
    Leave(LeaveGroupResponse),
    /// The OffsetCommit response.
    Commit(OffsetCommitResponse),
    /// The OffsetFetch response for one group.
    Fetch(OffsetFetchResponseGroup),
    /// The DescribeGroups response for one group.
    Describe(DescribedGroup),
    /// The ListGroups response: the groups of this coordinator.
    List(Result<Vec<ListedGroup>, ResponseError>),
    /// The DeleteGroups result for one group.
    Delete(Result<(), ResponseError>),
    /// The OffsetDelete response.
    DeleteOffsets(OffsetDeleteResponse),
    /// The response to an internal request, which has no waiter.
    Done,
}

/// An action for the code that drives the coordinator to perform, since the coordinator does no
/// I/O.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a response to a waiter.
    Reply(Waiter, Response),
    /// Append these records as one batch with `acks=all`, and report the result.
    Append(Vec<EncodedRecord>),
    /// Every record that is still the latest for its key is at or above this offset, so the log
    /// start offset may advance to it.
    TrimLog(Offset),
}

/// The actions to perform, in order.
pub type Outputs = Vec<Output>;

/// Sends a response to the waiter, if there is one.
pub(super) fn reply(out: &mut Outputs, waiter: Waiter, response: Response) {
    if waiter != Waiter::NONE {
        out.push(Output::Reply(waiter, response));
    }
}

impl Call {
    /// A call the coordinator makes itself.
    pub(super) fn internal(request: Request) -> Self {
        let caller = Caller {
            client_id: Arc::from(""),
            client_host: Arc::from(""),
            version: 0,
            fresh_id: Uuid::nil(),
        };
        Self { caller, request, waiter: Waiter::NONE }
    }
}
