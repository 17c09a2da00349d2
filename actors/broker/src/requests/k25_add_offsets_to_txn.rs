//! AddOffsetsToTxn (key 25), versions 0–4: makes a group's partition of `__consumer_offsets` part
//! of a transaction (KIP-98).
//!
//! | version | added |
//! |---|---|
//! | 2 | PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH |
//! | 3 | flexible |
//! | 4 | TRANSACTION_ABORTABLE |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_coordinator::runtime::partition_for;
use ottla_coordinator::transaction::{AddMode, AddPartitions, Producer, TransactionVersion};
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicPartition;

use super::{Request, transaction_errors};
use crate::node::Node;

/// The first version with `PRODUCER_FENCED`.
const FENCED: i16 = 2;

/// Responds once the coordinator has committed the partition.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AddOffsetsToTxnRequest>() else { return };
    let used =
        [Resource::transactional_id(&body.transactional_id), Resource::group(&body.group_id)];
    if let Err(denied) = used.into_iter().try_for_each(|it| request.authorize(it)) {
        return request.respond(&AddOffsetsToTxnResponse::default().with_error_code(denied.code()));
    }
    ottla_runtime::spawn(async move {
        let error = add(&request.node, request.session.id.0, body).await.err();
        let code = error.map_or(0, |error| transaction_errors::code(&request, FENCED, error));
        request.respond(&AddOffsetsToTxnResponse::default().with_error_code(code));
    });
}

async fn add(
    node: &Node,
    connection: u64,
    body: AddOffsetsToTxnRequest,
) -> Result<(), ResponseError> {
    const UNAVAILABLE: ResponseError = ResponseError::CoordinatorNotAvailable;
    // A producer may get here before any client has looked for a group coordinator.
    if node.image.load().topic(CONSUMER_OFFSETS).is_none() {
        node.controller
            .create_internal_topic(CONSUMER_OFFSETS)
            .await
            .map_err(|error| error.code)?;
    }
    let count = node.image.load().topic(CONSUMER_OFFSETS).ok_or(UNAVAILABLE)?.partitions.len();
    let index = partition_for(&body.group_id, i32::try_from(count).unwrap_or(i32::MAX));
    let add = AddPartitions {
        transactional_id: body.transactional_id.as_str().into(),
        producer: Producer::new(body.producer_id.0, body.producer_epoch),
        partitions: vec![TopicPartition::new(CONSUMER_OFFSETS, index)],
        mode: AddMode::Add(TransactionVersion::V1),
    };
    let (reply, result) = ReplyPort::oneshot();
    node.transactions.add(add, Some(connection), |mut results| reply.send(results.pop()));
    result.await.ok_or(UNAVAILABLE)?
}
