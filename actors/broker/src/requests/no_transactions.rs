//! The permanent error for transactional clients: transactions are not supported. A retriable error
//! would make them retry until they time out.

use kafka_protocol::error::ResponseError;

use super::Request;

/// The error message, for clients that display it.
pub(super) const REASON: &str = "this broker does not support transactions: leave \
     transactional.id unset (in Kafka Streams set processing.guarantee to at_least_once)";

/// Logs the reason and returns the error code that makes this client fail at once.
pub(super) fn reject(request: &Request) -> ResponseError {
    request.warn_once(format_args!("{REASON}"));
    // librdkafka and clients built on it treat no other code as fatal. They also display the
    // message.
    if request.session.is_librdkafka() {
        ResponseError::TransactionalIdAuthorizationFailed
    } else {
        ResponseError::UnsupportedVersion
    }
}
