//! What transactional clients are told: there are no transactions here, and that stays so. A code
//! that says "later" would make them ask until their time is over.

use kafka_protocol::error::ResponseError;

use super::Request;

/// The reason in words, for the clients that show them.
pub(super) const REASON: &str = "this broker has no transactions: leave transactional.id unset \
    (in Kafka Streams set processing.guarantee to at_least_once)";

/// Logs the reason; the code that makes this client give up at once.
pub(super) fn refuse(request: &Request) -> ResponseError {
    request.warn_once(format_args!("{REASON}"));
    // librdkafka and what is built on it take no other code for an end; they show the reason too
    if request.session.is_librdkafka() {
        ResponseError::TransactionalIdAuthorizationFailed
    } else {
        ResponseError::UnsupportedVersion
    }
}
