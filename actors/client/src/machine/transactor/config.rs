//! The settings of a transactional producer.

use std::time::Duration;

/// The settings that make a producer transactional.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionConfig {
    /// Identifies the producer across restarts (`transactional.id`). Starting a producer fences all
    /// earlier ones with the same id, and aborts the transaction that they left open.
    pub id: String,
    /// How long a transaction may stay open before the coordinator aborts it
    /// (`transaction.timeout.ms`). At most the broker's `transaction.max.timeout.ms`.
    pub timeout: Duration,
    /// The highest `transaction.version` to use, 2 by default. Version 2 (KIP-890) needs fewer
    /// requests, and is used if the cluster has enabled it.
    pub max_version: i16,
}

impl TransactionConfig {
    /// Returns Kafka's defaults with this transactional id.
    #[must_use]
    pub fn new(id: impl Into<String>) -> Self {
        Self { id: id.into(), timeout: Duration::from_secs(60), max_version: 2 }
    }
}
