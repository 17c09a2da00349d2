//! InitProducerId (key 22), versions 0–5: an id for an idempotent or transactional producer
//! (KIP-98).
//!
//! | version | added |
//! |---|---|
//! | 2 | flexible |
//! | 3 | the producer's current id and epoch (KIP-360) |
//! | 4 | PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH |
//! | 5 | TRANSACTION_ABORTABLE |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_coordinator::transaction::{InitProducer, Producer};
use ottla_metadata::acl::Resource;

use super::{Request, transaction_errors};

/// The first version with `PRODUCER_FENCED`.
const FENCED: i16 = 4;

/// Responds with a producer id and an epoch.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<InitProducerIdRequest>() else { return };
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: InitProducerIdRequest) {
    let current = Producer::new(body.producer_id.0, body.producer_epoch);
    let transactions = &request.node.transactions;
    let allowed = match &body.transactional_id {
        Some(id) => request.authorize(Resource::transactional_id(id)),
        None if request.is_authorized(Resource::CLUSTER) || request.may_write_somewhere() => Ok(()),
        None => request.authorize(Resource::CLUSTER),
    };
    let result = match &body.transactional_id {
        _ if allowed.is_err() => allowed.map(|()| Producer::NONE),
        _ if (body.producer_id.0 == -1) != (body.producer_epoch == -1) => {
            Err(ResponseError::InvalidRequest)
        }
        // Without transactions the producer's current epoch is irrelevant: it gets a new id.
        None => transactions.new_producer_id().await.map(|id| Producer::new(id.0, 0)),
        Some(id) => {
            let init = InitProducer {
                transactional_id: id.as_str().into(),
                timeout_ms: body.transaction_timeout_ms,
                current: (current != Producer::NONE).then_some(current),
            };
            transactions.init(init).await
        }
    };
    match result {
        Err(ResponseError::InvalidTransactionTimeout) => request.warn_once(format_args!(
            "transaction.timeout.ms is {}, but must be from 1 to transaction.max.timeout.ms ({})",
            body.transaction_timeout_ms, request.node.settings.transaction_max_timeout_ms
        )),
        Err(ResponseError::PolicyViolation) => request.warn_once(format_args!(
            "no memory for another transactional id: reuse ids, lower \
             transactional.id.expiration.ms, or raise ottla.transactional.id.memory.bytes"
        )),
        _ => {}
    }
    let producer = result.unwrap_or(Producer::NONE);
    let code = result.err().map_or(0, |error| transaction_errors::code(&request, FENCED, error));
    let response = InitProducerIdResponse::default()
        .with_error_code(code)
        .with_producer_id(producer.id.0.into())
        .with_producer_epoch(producer.epoch.0);
    request.respond(&response);
}
