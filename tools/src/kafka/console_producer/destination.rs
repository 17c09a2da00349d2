//! What the producer and the topic would refuse or delete, so that a load can fail before it
//! begins.

use std::time::Duration;

use ottla_client::{Admin, ClientConfig, NewRecord, ProduceError, ProducerConfig};
use ottla_inspect::records::{Retention, TargetSettings};
use ottla_wire::record::Compression;

use crate::kit::{self, Stop};

/// A load goes on without the answers, and its producer reports an unreachable cluster.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The least that a batch of one record takes beside its key and value.
const MIN_BATCH_OVERHEAD: usize = 68;

pub(super) struct Destination {
    max_record_bytes: usize,
    /// `None` also with compression, which decides whether a record fits.
    max_batch_bytes: Option<usize>,
    partition_count: Option<i32>,
    is_compacted: bool,
    /// `None` if no record is too old.
    retention: Option<Retention>,
}

impl Destination {
    pub(super) async fn describe(
        config: &ProducerConfig,
        topic: &str,
        heeds_retention: bool,
    ) -> Self {
        let client = ClientConfig { api_timeout: LOOKUP_TIMEOUT, ..config.client.clone() };
        let mut partition_count = None;
        let mut settings = TargetSettings::default();
        if let Ok(admin) = Admin::start(client) {
            let partitions;
            (partitions, settings) = tokio::join!(
                kit::partitions(&admin, topic, None),
                TargetSettings::find(&admin, topic)
            );
            partition_count = partitions.ok().and_then(|it| i32::try_from(it.len()).ok());
        }
        let is_compressed = !matches!(config.batching.compression, Compression::None);
        let max_batch_bytes = settings.get("max.message.bytes").filter(|_| !is_compressed);
        Self {
            max_record_bytes: config.batching.max_request_size,
            max_batch_bytes: max_batch_bytes.and_then(|it| it.parse().ok()),
            partition_count,
            is_compacted: settings.get("cleanup.policy").is_some_and(|it| it.contains("compact")),
            retention: settings.retention(topic).filter(|_| heeds_retention),
        }
    }

    /// Fails if the record would be refused, or has already expired.
    pub(super) fn check(&self, record: &NewRecord) -> Result<(), String> {
        let size = record.weight();
        if size > self.max_record_bytes {
            return Err(ProduceError::TooLarge { size, limit: self.max_record_bytes }.to_string());
        }
        let payload: usize = record.key.iter().chain(&record.value).map(|it| it.len()).sum();
        if let Some(limit) = self.max_batch_bytes.filter(|it| payload + MIN_BATCH_OVERHEAD > *it) {
            return Err(format!("it exceeds the topic's max.message.bytes of {limit}"));
        }
        if self.is_compacted && record.key.is_none() {
            return Err("it has no key, which a compacted topic needs: see --key-field".to_owned());
        }
        if let (Some(partition), Some(count)) = (record.partition, self.partition_count)
            && !(0..count).contains(&partition)
        {
            return Err(format!("the topic has no partition {partition}"));
        }
        Ok(self.retention.as_ref().map_or(Ok(()), |it| it.check(record)).map_err(Stop::from)?)
    }
}
