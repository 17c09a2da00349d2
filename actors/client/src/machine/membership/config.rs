//! Group settings of the consumer.

use crate::machine::assignor::Assignor;

/// How the members of a consumer group get their partitions (`group.protocol`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// All members join again, and one of them assigns. Every broker has it.
    #[default]
    Classic,
    /// The broker assigns, and members do not wait for each other (KIP-848; Kafka 4.0 or later).
    /// The broker also sets the session timeout and the heartbeat interval.
    Consumer,
    /// Like `Consumer`, with the broker's assignor of this name: `uniform` or `range`
    /// (`group.remote.assignor`).
    ConsumerWithAssignor(String),
}

/// The settings of a `Membership`, with Kafka 4.4's defaults.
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
