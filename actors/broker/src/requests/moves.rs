//! What the requests about single partitions' places share.

use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::Refusal;

/// How long a client may wait at most.
const LONGEST: Duration = Duration::from_secs(60);

/// How long a client waits whose request does not say.
pub(super) const UNSAID_MS: i32 = 30_000;

/// How long a client waits that says `timeout_ms`.
pub(super) fn asked_within(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(LONGEST)
}

/// What is said of a refusal.
pub(super) fn message(refusal: Option<Refusal>) -> Option<StrBytes> {
    refusal.and_then(|refusal| refusal.message).map(StrBytes::from_string)
}

/// A topic's name for an answer.
pub(super) fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
