//! The messages of the producer actor.

use actix::Message;
use kafka_protocol::messages::{InitProducerIdResponse, ProduceResponse};
use ottla_wire::base::{BrokerId, TopicName};
use tokio::sync::oneshot;

use crate::ClientError;
use crate::machine::accumulator::ProduceError;

/// Tells the `ProducerActor` that a `Producer` handle has queued records in the inbox that they
/// share. There is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Wake;

/// Tells the `ProducerActor` that `buffer.memory` is full, so that it sends its batches without
/// waiting for `linger.ms`. Sent by a `Producer` handle, with no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SkipLinger;

/// Makes the `ProducerActor` send all pending records. Sent by a `Producer` handle, with no reply;
/// the oneshot channel is notified when each of those records has its result.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Flush(pub(super) oneshot::Sender<()>);

/// Makes the `ProducerActor` fail all pending records with this error. Sent by a `Producer` handle,
/// with no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Abort(pub(super) ProduceError);

/// Tells the `ProducerActor` that the producer was closed or its last handle dropped, so that it
/// stops as soon as every record has completed. There is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Close;

/// Tells the `ProducerActor` that a request has completed. Sent by the task that the actor spawned
/// for the request, with no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Finished(pub(super) Completion);

/// The result of a request.
#[derive(Debug)]
pub(super) enum Completion {
    /// The result of a Produce request. There is no response with acks=0.
    Produced { request: u64, response: Result<Option<ProduceResponse>, ClientError> },
    /// A metadata refresh is done. Holds the topics that could not be described.
    Described(Result<Vec<(TopicName, i16)>, ClientError>),
    /// The watched connection to this broker has ended.
    Disconnected(BrokerId),
    /// The result of an InitProducerId request.
    ProducerIdInitialized(Result<InitProducerIdResponse, ClientError>),
}
