//! Consumer configuration.

use std::time::Duration;

use crate::ClientConfig;
use crate::machine::fetcher::FetcherConfig;
use crate::machine::membership::MembershipConfig;

/// The settings of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// The settings shared by all clients.
    pub client: ClientConfig,
    /// The fetch settings and the offset reset policy.
    pub fetching: FetcherConfig,
    /// The group settings. Required to subscribe to topics or to commit offsets.
    pub group: Option<MembershipConfig>,
    /// The auto-commit interval, or `None` to disable auto-commit (`enable.auto.commit`,
    /// `auto.commit.interval.ms`). Applies only with a group.
    pub auto_commit: Option<Duration>,
    /// Whether pattern subscriptions skip internal topics (`exclude.internal.topics`).
    pub exclude_internal_topics: bool,
    /// The maximum number of records that one poll returns (`max.poll.records`).
    pub max_poll_records: usize,
}

impl ConsumerConfig {
    /// Returns Kafka's defaults with these bootstrap servers: a comma-separated list of
    /// `host:port`.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            fetching: FetcherConfig::default(),
            group: None,
            auto_commit: Some(Duration::from_secs(5)),
            exclude_internal_topics: true,
            max_poll_records: 500,
        }
    }
}
