//! The inputs and outputs of a group coordinator: requests and responses.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, SyncGroupRequest,
    SyncGroupResponse, consumer_group_describe_response, streams_group_describe_response,
};
use ottla_wire::base::{TopicId, TopicName};
use ottla_wire::record::Marker;
use uuid::Uuid;

use super::{EngineRun, GroupId, ShareRequest, ShareResponse, TopicFilter};
use crate::runtime::Transaction;
use crate::share_state::{ShareKey, StateChange};

/// A client library, as far as the coordinator relies on its behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientLibrary {
    /// Kafka's own client.
    Java,
    /// franz-go.
    FranzGo,
    /// Ottla's client, or the broker itself.
    Ottla,
    /// Any other. This includes librdkafka, whose bindings report names of their own.
    Other,
}

impl ClientLibrary {
    /// Recognises the software name of an ApiVersions request.
    #[must_use]
    pub fn named(name: &str) -> Self {
        match name {
            "apache-kafka-java" => Self::Java,
            "kgo" => Self::FranzGo,
            "ottla" => Self::Ottla,
            _ => Self::Other,
        }
    }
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
    /// A random UUID, used to generate a member id or a guard if one is needed.
    pub fresh_id: Uuid,
    /// The embedded engine in whose process the client runs, if any.
    pub engine: Option<EngineRun>,
    /// The client's library.
    pub library: ClientLibrary,
}

/// One request to a coordinator; each but `List` and `Marker` concerns one group.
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
    /// ConsumerGroupHeartbeat. Without a filter, a pattern may match every topic.
    ConsumerHeartbeat(Box<ConsumerGroupHeartbeatRequest>, Option<TopicFilter>),
    /// ConsumerGroupDescribe of one group.
    ConsumerDescribe(GroupId),
    /// StreamsGroupHeartbeat.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// StreamsGroupDescribe of one group.
    StreamsDescribe(GroupId),
    /// OffsetCommit, for existing partitions only.
    Commit(OffsetCommitRequest),
    /// TxnOffsetCommit, in the form of an OffsetCommit for existing partitions only. The response
    /// is [`Response::Commit`] or [`Response::Unverified`].
    TxnCommit {
        /// The member and its offsets.
        request: OffsetCommitRequest,
        /// The transaction that the offsets belong to.
        transaction: Transaction,
        /// The guard under which the transaction coordinator has confirmed the transaction.
        guard: Option<Uuid>,
    },
    /// WriteTxnMarkers for this coordinator's partition.
    Marker {
        /// The marker.
        marker: Marker,
        /// Whether the marker's epoch is one above that of its transaction (KIP-890).
        bumps_epoch: bool,
    },
    /// OffsetFetch for one group; with `stable`, it runs after all queued writes.
    Fetch {
        /// The group and its topics; none means all.
        group: OffsetFetchRequestGroup,
        /// Whether to wait for pending writes, and to withhold offsets that an open transaction may
        /// replace (`require_stable`).
        stable: bool,
    },
    /// A request about a share group.
    Share(GroupId, ShareRequest),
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
    PurgeTopics(GroupId, Arc<[DeletedTopic]>),
    /// Removes the group's offsets that were committed for these topic ids.
    PurgeTopicIds(GroupId, Arc<[TopicId]>),
    /// Gives the group its position in a topic that is being recovered, whatever members it has.
    Recover(GroupId, TopicId, super::SavedPosition),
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
            Self::Commit(request) | Self::TxnCommit { request, .. } => Some(&request.group_id.0),
            Self::Fetch { group, .. } => Some(&group.group_id.0),
            Self::DeleteOffsets(request) => Some(&request.group_id.0),
            Self::ConsumerHeartbeat(request, _) => Some(&request.group_id.0),
            Self::StreamsHeartbeat(request) => Some(&request.group_id.0),
            Self::Describe(group)
            | Self::StreamsDescribe(group)
            | Self::ConsumerDescribe(group)
            | Self::Delete(group)
            | Self::Share(group, _)
            | Self::Recover(group, ..)
            | Self::PurgeTopics(group, _)
            | Self::PurgeTopicIds(group, _) => Some(group),
            Self::List { .. } | Self::Marker { .. } => None,
        }
    }

    /// Whether the request must wait for the group's pending writes.
    pub(super) fn waits_for_pending_writes(&self) -> bool {
        match self {
            Self::Fetch { stable, .. } => *stable,
            Self::Delete(_)
            | Self::DeleteOffsets(_)
            | Self::Recover(..)
            | Self::PurgeTopics(..)
            | Self::PurgeTopicIds(..) => true,
            _ => false,
        }
    }

    /// Whether the request may create a group that is not a classic one.
    pub(super) fn creates_group(&self) -> bool {
        match self {
            Self::ConsumerHeartbeat(request, _) => request.member_epoch == 0,
            Self::StreamsHeartbeat(request) => request.member_epoch == 0,
            Self::Share(_, request) => request.creates_group(),
            _ => false,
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
            Self::StreamsHeartbeat(_) => Response::StreamsHeartbeat(
                Box::new(StreamsGroupHeartbeatResponse::default().with_error_code(code)),
                Vec::new(),
            ),
            Self::StreamsDescribe(group) => Response::StreamsDescribe(
                streams_group_describe_response::DescribedGroup::default()
                    .with_group_id(super::coordinator::wire_string(group).into())
                    .with_error_code(code),
            ),
            Self::ConsumerHeartbeat(..) => Response::ConsumerHeartbeat(
                ConsumerGroupHeartbeatResponse::default().with_error_code(code),
            ),
            Self::ConsumerDescribe(group) => Response::ConsumerDescribe(
                consumer_group_describe_response::DescribedGroup::default()
                    .with_group_id(super::coordinator::wire_string(group).into())
                    .with_error_code(code),
            ),
            Self::Marker { .. } => Response::Marker(Err(error)),
            Self::Commit(request) | Self::TxnCommit { request, .. } => {
                Response::Commit(super::offsets::commit_error(request, error))
            }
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
            Self::Share(group, request) => {
                Response::Share(request.error_response(group, error, None))
            }
            Self::List { .. } => Response::List(Err(error)),
            Self::Recover(..) => Response::Recovered(Err(error)),
            Self::Delete(_) => Response::Delete(Err(error)),
            Self::DeleteOffsets(_) => {
                Response::DeleteOffsets(OffsetDeleteResponse::default().with_error_code(code))
            }
            Self::PurgeTopics(..) | Self::PurgeTopicIds(..) => Response::Done,
        }
    }
}

/// A request together with its caller.
#[derive(Clone, Debug)]
pub struct Call {
    /// The client that sent the request.
    pub caller: Caller,
    /// The request.
    pub request: Request,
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
    /// The ConsumerGroupHeartbeat response.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// The ConsumerGroupDescribe response for one group.
    ConsumerDescribe(consumer_group_describe_response::DescribedGroup),
    /// The StreamsGroupHeartbeat response, and the internal topics that the broker should create.
    /// If there are any, the response's last status is about them.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatResponse>, Vec<TopicInfo>),
    /// The StreamsGroupDescribe response for one group.
    StreamsDescribe(streams_group_describe_response::DescribedGroup),
    /// The OffsetCommit response.
    Commit(OffsetCommitResponse),
    /// Nothing was written: confirm the transaction with its coordinator, then repeat the request
    /// with this guard.
    Unverified(Uuid),
    /// The result of a marker: the coordinator's error, or the partition's.
    Marker(Result<(), ResponseError>),
    /// The OffsetFetch response for one group.
    Fetch(OffsetFetchResponseGroup),
    /// The response about a share group.
    Share(ShareResponse),
    /// The DescribeGroups response for one group.
    Describe(DescribedGroup),
    /// The ListGroups response: the groups of this coordinator.
    List(Result<Vec<ListedGroup>, ResponseError>),
    /// The DeleteGroups result for one group.
    Delete(Result<(), ResponseError>),
    /// The OffsetDelete response.
    DeleteOffsets(OffsetDeleteResponse),
    /// Whether the position in a recovered topic is stored.
    Recovered(Result<(), ResponseError>),
    /// The response to an internal request, which has no waiter.
    Done,
}

/// An action outside the coordinator.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Have the share coordinators change the state of a group.
    ChangeShareState(GroupId, Vec<(ShareKey, StateChange)>),
}

/// The result of an [`Effect`].
#[derive(Clone, Debug)]
pub enum Event {
    /// Whether all changes were made.
    ShareStateChanged(GroupId, Result<(), ResponseError>),
}

/// A topic that was deleted. Its name may be another topic's by the time a coordinator hears of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its id.
    pub id: TopicId,
    /// Its name, which alone identifies the offsets that were stored without an id.
    pub name: TopicName,
}

/// News of the topics, whose offsets are removed when they are deleted.
#[derive(Clone)]
pub enum TopicChange {
    /// These topics were deleted.
    Deleted(Arc<[DeletedTopic]>),
    /// Partitions may have been added to existing topics.
    PartitionsAdded,
    /// Deletions may have been missed. The function tells whether a topic exists in the newest
    /// metadata, which is never older than what a commit was validated against.
    Unknown(Arc<dyn Fn(TopicId) -> bool + Send + Sync>),
}

impl Call {
    /// A call that comes from the broker, not from a client.
    #[must_use]
    pub fn internal(request: Request) -> Self {
        let caller = Caller {
            client_id: Arc::from(""),
            client_host: Arc::from(""),
            version: 0,
            fresh_id: Uuid::nil(),
            engine: None,
            library: ClientLibrary::Ottla,
        };
        Self { caller, request }
    }
}
