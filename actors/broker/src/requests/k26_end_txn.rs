//! EndTxn (key 26), versions 0–5: commits or aborts a transaction (KIP-98).
//!
//! | version | added |
//! |---|---|
//! | 2 | PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH |
//! | 3 | flexible |
//! | 4 | TRANSACTION_ABORTABLE |
//! | 5 | bumps the epoch, and returns the producer's new id and epoch (KIP-890) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse};
use ottla_coordinator::transaction::{EndTransaction, Producer, TransactionVersion};
use ottla_metadata::acl::Resource;

use super::{Request, transaction_errors};

/// The first version with `PRODUCER_FENCED`.
const FENCED: i16 = 2;

/// The first version that bumps the epoch.
const BUMPS_EPOCH: i16 = 5;

/// Responds once the decision is committed; the markers follow.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<EndTxnRequest>() else { return };
    if let Err(denied) = request.authorize(Resource::transactional_id(&body.transactional_id)) {
        return request.respond(&EndTxnResponse::default().with_error_code(denied.code()));
    }
    let bumps_epoch = request.header.version >= BUMPS_EPOCH;
    let end = EndTransaction {
        transactional_id: body.transactional_id.as_str().into(),
        producer: Producer::new(body.producer_id.0, body.producer_epoch),
        commit: body.committed,
        version: if bumps_epoch { TransactionVersion::V2 } else { TransactionVersion::V1 },
    };
    ottla_runtime::spawn(async move {
        let mut response = EndTxnResponse::default();
        match request.node.transactions.end(end, Some(request.session.id.0)).await {
            Ok(next) if bumps_epoch => {
                response.producer_id = next.id.0.into();
                response.producer_epoch = next.epoch.0;
            }
            Ok(_) => {}
            Err(ResponseError::NetworkException) => {
                return tracing::info!(
                    peer = %request.peer,
                    transactional_id = ?body.transactional_id.as_str(),
                    "closing connection: its EndTxn may belong to an earlier transaction"
                );
            }
            Err(error) => response.error_code = transaction_errors::code(&request, FENCED, error),
        }
        request.respond(&response);
    });
}
