//! Batching and retry settings of the producer.

use ottla_wire::base::Backoff;
use ottla_wire::record::Compression;

use crate::machine::Strategy;

/// The settings of an `Accumulator`, with Kafka 4.4's defaults.
#[derive(Clone, Debug)]
pub struct AccumulatorConfig {
    /// The size in bytes at which a batch is sent (`batch.size`).
    pub batch_size: usize,
    /// How long a batch that is not full waits for more records (`linger.ms`).
    pub linger_ms: u64,
    /// The time limit for delivering a record (`delivery.timeout.ms`). If the record is in flight
    /// when the limit expires, the producer still waits for the response.
    pub delivery_timeout_ms: u64,
    /// The maximum number of retries per batch (`retries`).
    pub retries: u32,
    /// The initial backoff before a batch is retried (`retry.backoff.ms`).
    pub retry_backoff_ms: u64,
    /// The maximum retry backoff (`retry.backoff.max.ms`).
    pub retry_backoff_max_ms: u64,
    /// The limit on in-flight requests per broker (`max.in.flight.requests.per.connection`).
    pub max_in_flight: usize,
    /// The size limit in bytes for a request, and for a single record (`max.request.size`).
    pub max_request_size: usize,
    /// How long a record may wait for its topic's metadata (`max.block.ms`).
    pub max_block_ms: u64,
    /// The compression codec for batches (`compression.type`).
    pub compression: Compression,
    /// The codec's level (`compression.gzip.level` and so on).
    pub compression_level: Option<i32>,
    /// Whether the producer is idempotent, so that retries write no duplicates
    /// (`enable.idempotence`).
    pub idempotent: bool,
    /// How records without key are spread (`partitioner.class`).
    pub strategy: Strategy,
    /// Whether the partitioner ignores keys (`partitioner.ignore.keys`).
    pub ignore_keys: bool,
}

impl Default for AccumulatorConfig {
    fn default() -> Self {
        Self {
            batch_size: 16_384,
            linger_ms: 5,
            delivery_timeout_ms: 120_000,
            retries: i32::MAX.unsigned_abs(),
            retry_backoff_ms: 100,
            retry_backoff_max_ms: 1_000,
            max_in_flight: 5,
            max_request_size: 1_048_576,
            max_block_ms: 60_000,
            compression: Compression::None,
            compression_level: None,
            idempotent: true,
            strategy: Strategy::default(),
            ignore_keys: false,
        }
    }
}

impl AccumulatorConfig {
    /// The exponential backoff before attempt `attempt` + 1.
    pub(super) fn backoff_ms(&self, attempt: u32) -> u64 {
        Backoff::from_millis(self.retry_backoff_ms, self.retry_backoff_max_ms).delay_ms(attempt)
    }
}
