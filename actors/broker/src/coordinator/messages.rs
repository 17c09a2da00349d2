//! The messages that a coordinator handles.

use actix::Message;
use kafka_protocol::error::ResponseError;
use ottla_coordinator::runtime::{AppendResult, Chunk};
use ottla_runtime::ReplyPort;

use super::{Event, Image, Instance, Request, Response, Service};

/// The reply port of a call; receives `None` if the coordinator ended before responding.
pub(super) type ResponsePort<S> = ReplyPort<Option<Response<S>>>;

/// Sent by a request handler or the engine to a coordinator: a request. The state machine responds
/// immediately, when it stops waiting for other clients, or once the records are committed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Call<S: Service> {
    pub(super) request: Request<S>,
    pub(super) reply: ResponsePort<S>,
}

/// Sent by a coordinator to itself: a read of the log has completed or failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Loaded(pub(super) Result<Chunk, ResponseError>);

/// Sent by a coordinator to itself: an append has completed.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Appended {
    pub(super) id: u64,
    pub(super) result: AppendResult,
}

/// Sent to a coordinator by whatever executes its effects: the result of one. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Notify<S: Service> {
    /// The state machine whose effect it was.
    pub(super) to: Instance<S>,
    pub(super) event: Event<S>,
}

/// Sent by the set of coordinators to a coordinator: the metadata has changed. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ImageChanged<S: Service>(pub(super) Image<S>);

/// Sent by the set of coordinators to a coordinator: stop, because its leadership has ended or
/// the partition was deleted. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Resign;

/// Sent by the metrics thread to a coordinator: call this function with the state machine, or drop
/// it if the log is not loaded yet.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Inspect<S: Service>(pub(super) Inspector<S::Machine>);

type Inspector<M> = Box<dyn FnOnce(&M) + Send>;
