//! The error codes of transactional requests, by request version.

use kafka_protocol::error::ResponseError;

use super::Request;

/// The code for `error` in the response to `request`, whose API has `PRODUCER_FENCED` from version
/// `fenced_since` on (KIP-588).
pub(super) fn code(request: &Request, fenced_since: i16, error: ResponseError) -> i16 {
    match error {
        ResponseError::ProducerFenced if request.header.version < fenced_since => {
            ResponseError::InvalidProducerEpoch.code()
        }
        other => other.code(),
    }
}
