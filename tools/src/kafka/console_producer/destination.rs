//! What the producer and the topic would refuse, so that a load can fail before it begins.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::admin::ResourceKind;
use ottla_client::{Admin, ClientConfig, NewRecord, ProduceError, ProducerConfig};
use ottla_wire::record::Compression;

use crate::clients::producing::now_ms;
use crate::kit;

/// A load goes on without the answers, and its producer reports an unreachable cluster.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Assumed for a topic that is new, or whose settings the user may not see.
const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;
/// The least that a batch of one record takes beside its key and value.
const MIN_BATCH_OVERHEAD: usize = 68;

pub(super) struct Destination {
    max_record_bytes: usize,
    /// `None` also with compression, which decides whether a record fits.
    max_batch_bytes: Option<usize>,
    partition_count: Option<i32>,
    is_compacted: bool,
    /// Retention deletes records with an earlier timestamp. `None` after the warning.
    retained_since: Option<i64>,
}

impl Destination {
    pub(super) async fn describe(config: &ProducerConfig, topic: &str) -> Self {
        let client = ClientConfig { api_timeout: LOOKUP_TIMEOUT, ..config.client.clone() };
        let mut partition_count = None;
        let mut settings = BTreeMap::new();
        if let Ok(admin) = Admin::start(client)
            && let Ok(partitions) = kit::partitions(&admin, topic, None).await
        {
            partition_count = i32::try_from(partitions.len()).ok();
            let found = admin.describe_configs(ResourceKind::Topic, &[topic.into()], false).await;
            let entries = found.unwrap_or_default().into_iter().flatten().flatten();
            settings.extend(entries.filter_map(|entry| Some((entry.name, entry.value?))));
        }
        let policy = settings.get("cleanup.policy").map_or("delete", String::as_str);
        let retention_ms = settings.get("retention.ms").and_then(|it| it.parse().ok());
        let retention_ms = retention_ms.unwrap_or(DEFAULT_RETENTION_MS);
        let expires = policy.contains("delete") && retention_ms >= 0;
        let is_compressed = !matches!(config.batching.compression, Compression::None);
        let max_batch_bytes = settings.get("max.message.bytes").filter(|_| !is_compressed);
        Self {
            max_record_bytes: config.batching.max_request_size,
            max_batch_bytes: max_batch_bytes.and_then(|it| it.parse().ok()),
            partition_count,
            is_compacted: policy.contains("compact"),
            retained_since: expires.then(|| now_ms() - retention_ms),
        }
    }

    /// Fails if the record would be refused, and warns once of a record that has already expired.
    pub(super) fn check(&mut self, record: &NewRecord) -> Result<(), String> {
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
        if let Some(timestamp) = record.timestamp
            && self.retained_since.take_if(|since| (0..*since).contains(&timestamp)).is_some()
        {
            eprintln!(
                "WARN records keep their old timestamps, so retention may delete them at once: \
                 check the topic's retention.ms, or add --new-timestamps"
            );
        }
        Ok(())
    }
}
