//! The settings of a share consumer.

use std::time::Duration;

use crate::ClientConfig;
use crate::machine::share::Options;

/// The settings of a [`ShareConsumer`](super::ShareConsumer). The start offset, the isolation level
/// and the locks are [settings of the group](crate::QueueSettings).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareConsumerConfig {
    /// The settings shared by all clients.
    pub client: ClientConfig,
    /// The share group (`group.id`).
    pub group: String,
    /// The member's rack (`client.rack`).
    pub rack: Option<String>,
    /// The most records that one poll returns (`max.poll.records`).
    pub max_poll_records: usize,
    /// After this long without a poll, the member leaves its group until it polls again
    /// (`max.poll.interval.ms`).
    pub max_poll_interval: Duration,
    /// Whether to acquire no more than `max_poll_records` from all brokers together, instead of
    /// whole batches from each (`share.acquire.mode=record_limit`).
    pub record_limit: bool,
    /// Whether a poll, a commit or a close accepts the records that were returned and not
    /// acknowledged (`share.acknowledgement.mode=implicit`). Unlike in Java, it is off by default.
    pub implicit_acknowledgement: bool,
    /// Whether the consumer renews the lock of each record until that is acknowledged.
    pub renew_locks: bool,
    /// The bytes that a fetch waits for (`fetch.min.bytes`).
    pub min_bytes: i32,
    /// The size limit of a response (`fetch.max.bytes`).
    pub max_bytes: i32,
    /// The longest wait of a fetch (`fetch.max.wait.ms`).
    pub max_wait: Duration,
    /// Whether to verify the checksum of each batch (`check.crcs`).
    pub check_crcs: bool,
}

impl ShareConsumerConfig {
    /// Returns the defaults for a member of `group`, with a comma-separated list of `host:port`.
    #[must_use]
    pub fn new(bootstrap: &str, group: &str) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            group: group.to_owned(),
            rack: None,
            max_poll_records: 500,
            max_poll_interval: Duration::from_secs(300),
            record_limit: false,
            implicit_acknowledgement: false,
            renew_locks: false,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_wait: Duration::from_millis(500),
            check_crcs: true,
        }
    }

    pub(super) fn options(&self) -> Options {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Options {
            record_limit: self.record_limit,
            implicit_acknowledgement: self.implicit_acknowledgement,
            renew_locks: self.renew_locks,
            check_crcs: self.check_crcs,
            max_wait_ms: millis(self.max_wait),
            retry_backoff_ms: millis(self.client.retry_backoff),
        }
    }
}
