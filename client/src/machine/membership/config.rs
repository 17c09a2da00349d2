//! Group settings of the consumer.

use crate::machine::assignor::Assignor;

/// The settings of a `Membership`, with Kafka 4.3's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipConfig {
    /// The group id (`group.id`).
    pub group: String,
    /// The instance id, which makes this a static member (`group.instance.id`).
    pub instance_id: Option<String>,
    /// The supported assignors, in order of preference (`partition.assignment.strategy`).
    pub assignors: Vec<Assignor>,
    /// How long the coordinator waits for a heartbeat before it removes the member
    /// (`session.timeout.ms`).
    pub session_timeout_ms: u64,
    /// The interval between heartbeats (`heartbeat.interval.ms`).
    pub heartbeat_interval_ms: u64,
    /// The member leaves the group if the application does not poll for this long
    /// (`max.poll.interval.ms`).
    pub max_poll_interval_ms: u64,
    /// The backoff before a request is retried (`retry.backoff.ms`).
    pub retry_backoff_ms: u64,
    /// The member's rack (`client.rack`).
    pub rack: Option<String>,
}

impl MembershipConfig {
    /// Kafka's defaults for a member of this group.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            instance_id: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 3_000,
            max_poll_interval_ms: 300_000,
            retry_backoff_ms: 100,
            rack: None,
        }
    }
}
