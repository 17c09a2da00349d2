//! The messages of the consumer actor.

use std::rc::Rc;

use actix::Message;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, FetchResponse, JoinGroupResponse, ListOffsetsResponse,
    OffsetForLeaderEpochResponse, SyncGroupResponse,
};
use ottla_wire::base::TopicName;
use tokio::sync::oneshot;

use super::ConsumerError;
use super::commit::Offsets;
use super::commit::TopicIds;
use super::listener::RebalanceListener;
use crate::ClientError;
use crate::cluster::Cluster;
use crate::machine::membership::Partitions;

/// Tells the `ConsumerActor` that the `Consumer` handle has changed the state that they share. One
/// message covers any number of changes, and there is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StateChanged;

pub(super) type Work = Box<dyn FnOnce(Rc<Cluster>) -> LocalBoxFuture<'static, ()> + Send>;

/// Makes the `ConsumerActor` run an offset or metadata lookup for the `Consumer` handle. The
/// message has no reply; the result returns through the lookup's own oneshot channel. At most 64
/// lookups are in flight.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunLookup(pub(super) Work);

/// Tells the `ConsumerActor` to stop immediately, because the `Consumer` handle was dropped. Sent
/// once, with no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Stop;

/// The callback that receives the result of a commit.
pub(super) type Committed = Box<dyn FnOnce(Result<(), ConsumerError>) + Send>;

/// Makes the `ConsumerActor` commit `offsets`. Sent by the `Consumer` handle, with no reply; `done`
/// is called when the coordinator has responded.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Commit {
    pub(super) offsets: Offsets,
    /// The topics that the offsets belong to.
    pub(super) topic_ids: TopicIds,
    /// Whether retriable errors are retried.
    pub(super) retry: bool,
    pub(super) done: Committed,
}

/// Makes the `ConsumerActor` close the consumer. Sent once by the `Consumer` handle, with no reply;
/// the oneshot channel is notified when the consumer is closed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct End(pub(super) oneshot::Sender<()>);

/// Tells the `ConsumerActor` that a request has completed. Sent by the task that the actor spawned
/// for the request, with no reply.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Answered(pub(super) Completion);

/// The rebalance listener, if any, as passed to the actor and back from a callback.
pub(super) type Listener = Option<Box<dyn RebalanceListener>>;

/// The result of a task that the actor spawned.
pub(super) enum Completion {
    Fetched {
        id: u64,
        response: Result<FetchResponse, ClientError>,
    },
    Offsets {
        id: u64,
        response: Result<ListOffsetsResponse, ClientError>,
    },
    EpochEnds {
        id: u64,
        response: Result<OffsetForLeaderEpochResponse, ClientError>,
    },
    /// The group's committed offsets.
    Committed {
        id: u64,
        response: Result<Offsets, ClientError>,
    },
    Joined {
        id: u64,
        response: Result<JoinGroupResponse, ClientError>,
    },
    Synced {
        id: u64,
        response: Result<SyncGroupResponse, ClientError>,
    },
    /// The result of a heartbeat, with the group generation in which it was sent.
    Heartbeat {
        generation: i32,
        response: Result<i16, ClientError>,
    },
    ConsumerHeartbeat {
        id: u64,
        response: Result<ConsumerGroupHeartbeatResponse, ResponseError>,
    },
    /// The group leader's metadata refresh is done. Holds the topics that could not be described.
    GroupDescribed(Vec<(TopicName, i16)>),
    /// The listener's callback for revoked or lost partitions has returned.
    Revoked {
        partitions: Partitions,
        listener: Listener,
    },
    Assigned {
        listener: Listener,
    },
    AutoCommitted {
        generation: i32,
        result: Result<(), ClientError>,
    },
    /// The result of a commit that the application requested.
    CommitDone {
        generation: i32,
        result: Result<(), ConsumerError>,
        done: Committed,
    },
    /// A metadata refresh is done. Holds the topics that could not be described.
    Described {
        all: bool,
        response: Result<Vec<(TopicName, i16)>, ClientError>,
    },
}
