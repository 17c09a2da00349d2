//! Carries a transaction's requests to their coordinator: as a message if it is on this node, and
//! otherwise through the client between brokers.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest};
use ottla_broker::node::Node;
use ottla_client::ClientError;
use ottla_client::machine::transactor::{ProducerIdAndEpoch, Request, Response};
use ottla_coordinator::group::Caller;
use ottla_coordinator::transaction::{EndTransaction, InitProducer, Producer, TransactionVersion};
use ottla_wire::base::{BrokerId, ProducerEpoch, ProducerId};
use tokio::sync::oneshot;

use crate::engine::group::{COORDINATOR_TIMEOUT, caller};
use crate::engine::shared::Shared;

/// Every node that serves transactions has this `transaction.version`.
const TRANSACTION_VERSION: i16 = 2;

/// Sends a request once.
pub(super) async fn send(
    shared: &Shared,
    id: &str,
    request: Request,
) -> Result<Response, ClientError> {
    let (node, versions) = (shared.node_until_shutdown(), request.versions(true));
    let timeout = COORDINATOR_TIMEOUT;
    match request {
        Request::Init(request) => match remote_coordinator(node, id).await? {
            Some(broker) => {
                let response = node.brokers.call(broker, versions, request, timeout).await?;
                Response::of_init(&response, TRANSACTION_VERSION)
            }
            None => init(node, id, &request).await.map_err(ClientError::Refused),
        },
        Request::End(request) => match remote_coordinator(node, id).await? {
            Some(broker) => {
                Response::of_end(&node.brokers.call(broker, versions, request, timeout).await?)
            }
            None => end(node, id, &request).await.map_err(ClientError::Refused),
        },
        Request::CommitOffsets(request) => {
            match shared.router().and_then(|it| it.remote_coordinator(&request.group_id)) {
                Some(target) => {
                    let call = node.brokers.call(target.broker(), versions, request, timeout);
                    Response::of_offsets(&call.await?)
                }
                None => {
                    let caller = Caller { version: *versions.end(), ..caller(shared) };
                    commit_offsets(node, caller, request).await
                }
            }
        }
        Request::AddPartitions(_) | Request::AddOffsets(_) => {
            unreachable!("in transaction version 2, writes add their partitions")
        }
    }
}

/// The broker that coordinates a transactional id; `None` if it is this one.
async fn remote_coordinator(node: &Node, id: &str) -> Result<Option<BrokerId>, ClientError> {
    // A message bypasses the request handler, which checks this.
    if id.is_empty() || i16::try_from(id.len()).is_err() {
        return Err(ClientError::Refused(ResponseError::InvalidRequest));
    }
    let found = node.transaction_coordinator(id).await;
    let broker = found.map_err(|error| ClientError::Refused(error.code))?;
    Ok((broker != node.broker_id).then_some(broker))
}

async fn init(
    node: &Node,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<Response, ResponseError> {
    let current = (request.producer_id.0 >= 0).then_some(Producer {
        id: ProducerId(request.producer_id.0),
        epoch: ProducerEpoch(request.producer_epoch),
    });
    let timeout_ms = request.transaction_timeout_ms;
    let init = InitProducer { transactional_id: id.into(), timeout_ms, current };
    let Producer { id, epoch } = node.init_transactional_producer(init).await?;
    let producer = ProducerIdAndEpoch { id, epoch };
    Ok(Response::Initialized { producer, transaction_version: TRANSACTION_VERSION })
}

async fn end(node: &Node, id: &str, request: &EndTxnRequest) -> Result<Response, ResponseError> {
    let end = EndTransaction {
        transactional_id: id.into(),
        producer: Producer {
            id: ProducerId(request.producer_id.0),
            epoch: ProducerEpoch(request.producer_epoch),
        },
        commit: request.committed,
        version: TransactionVersion::V2,
    };
    let Producer { id, epoch } = node.end_transaction(end).await?;
    Ok(Response::Ended(Some(ProducerIdAndEpoch { id, epoch })))
}

async fn commit_offsets(
    node: &Arc<Node>,
    caller: Caller,
    request: TxnOffsetCommitRequest,
) -> Result<Response, ClientError> {
    let (reply, response) = oneshot::channel();
    // The caller may be gone; the request took effect regardless.
    node.commit_offsets_in_transaction(caller, request, move |it| drop(reply.send(it)));
    Response::of_offsets(&response.await.map_err(|_| ClientError::Disconnected)?)
}
