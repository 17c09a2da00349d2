//! The messages of the producer actor.

use actix::Message;
use kafka_protocol::messages::{InitProducerIdResponse, ProduceResponse};
use ottla_wire::base::TopicName;
use tokio::sync::oneshot;

use crate::ClientError;
use crate::machine::accumulator::ProduceError;

/// Producer → ProducerActor, tell: there are records in the inbox.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Wake;

/// Producer → ProducerActor, tell: the buffer is full, so stop lingering.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Hurry;

/// Producer → ProducerActor, tell: send all records. Completes when each has its result.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Flush(pub(super) oneshot::Sender<()>);

/// Producer → ProducerActor, tell: fail all pending records.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Abort(pub(super) ProduceError);

/// Producer → ProducerActor, tell: the producer was closed or its last handle dropped. Stop as soon
/// as every record has completed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Gone;

/// The actor's own task → ProducerActor, tell: a request has completed.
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
    /// The result of an InitProducerId request.
    ProducerIdInitialized(Result<InitProducerIdResponse, ClientError>),
}
