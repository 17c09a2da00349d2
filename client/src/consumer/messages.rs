//! The messages of the consumer actor.

use std::rc::Rc;

use actix::Message;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{
    FetchResponse, JoinGroupResponse, ListOffsetsResponse, OffsetForLeaderEpochResponse,
    SyncGroupResponse,
};
use ottla_wire::base::TopicName;
use tokio::sync::oneshot;

use super::ConsumerError;
use super::commit::Offsets;
use super::listener::RebalanceListener;
use crate::ClientError;
use crate::cluster::Cluster;
use crate::machine::membership::Partitions;

/// Consumer → ConsumerActor, tell, one for any number of changes: the shared state has changed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Look;

pub(super) type Work = Box<dyn FnOnce(Rc<Cluster>) -> LocalBoxFuture<'static, ()> + Send>;

/// Consumer → ConsumerActor, tell, at most 64 in flight: a lookup at the brokers. The result
/// returns through its own oneshot channel.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Question(pub(super) Work);

/// Consumer → ConsumerActor, tell, once: the handle was dropped, so stop immediately.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Gone;

/// The callback that receives the result of a commit.
pub(super) type Committed = Box<dyn FnOnce(Result<(), ConsumerError>) + Send>;

/// Consumer → ConsumerActor, tell: commit these offsets, or the current positions. Completes when
/// the coordinator has responded.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Commit {
    pub(super) offsets: Option<Offsets>,
    /// Whether retriable errors are retried.
    pub(super) retry: bool,
    pub(super) done: Committed,
}

/// Consumer → ConsumerActor, tell, once: close the consumer. Completes when it is closed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct End(pub(super) oneshot::Sender<()>);

/// The actor's own task → ConsumerActor, tell: a request has completed.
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
    /// The result of a heartbeat sent in this generation.
    Heartbeat {
        generation: i32,
        response: Result<i16, ClientError>,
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
    AutoCommitted(Result<(), ClientError>),
    /// The result of a commit that the application requested.
    CommitDone {
        result: Result<(), ConsumerError>,
        done: Committed,
    },
    /// A metadata refresh is done. Holds the topics that could not be described.
    Described {
        all: bool,
        response: Result<Vec<(TopicName, i16)>, ClientError>,
    },
}
