//! Helpers shared by the administrative requests.

use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ApiError;
pub(super) use ottla_wire::codec::text;

/// The upper bound on a request's timeout.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for requests that do not specify one.
pub(super) const DEFAULT_TIMEOUT_MS: i32 = 30_000;

/// The shortest time that a request waits for the controller, whatever its own timeout. The
/// request's command stays in the controller's mailbox after a timeout, so a connection whose
/// requests time out at once could fill that mailbox.
const MIN_CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a request with this `timeout_ms` waits for the controller.
pub(super) fn request_timeout(timeout_ms: i32) -> Duration {
    bounded_timeout(timeout_ms).max(MIN_CONTROLLER_TIMEOUT)
}

/// Converts a request's `timeout_ms` to a bounded duration.
pub(super) fn bounded_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(MAX_TIMEOUT)
}

/// The error code of a rejection, or 0.
pub(super) fn code(refusal: Option<&ApiError>) -> i16 {
    refusal.map_or(0, |refusal| refusal.code.code())
}

/// The error message of a rejection, if any.
pub(super) fn message(refusal: Option<ApiError>) -> Option<StrBytes> {
    refusal.and_then(|refusal| refusal.message).map(StrBytes::from_string)
}

/// Converts a topic name for a response.
pub(super) fn name(topic: &str) -> TopicName {
    TopicName(text(topic))
}
