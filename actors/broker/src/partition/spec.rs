//! A partition's leadership and settings (`PartitionSpec`), kept outside its actor so that they
//! survive actor restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64};

use arc_swap::ArcSwap;
use ottla_config::{
    CompressionType, SchemaRules, Settings, TieringConfig, TopicConfig, delays_delivery,
    is_fsync_enabled, max_expired_bytes, max_letter_bytes,
};
use ottla_log::partition::{IsrProposal, Leadership, PartitionRules, Writers};
use ottla_log::storage::relocation::FutureLogSpec;
use ottla_log::storage::{LogConfig, PartitionLogRules};
use ottla_metadata::{InternalTopic, TieredRange};
use ottla_runtime::fit_memory_limit;
use ottla_wire::base::{BrokerId, TopicId, TopicPartition};
use ottla_wire::record::{
    Compression, MAX_DECOMPRESSED_BYTES, TargetCompression, TimestampType, ValidationRules,
};
use parking_lot::Mutex;

use super::gate::WriteGate;
use super::tail::Tail;
use super::tier_handle::TierHandle;
use super::traffic::Traffic;
use crate::storage::{HighWatermark, LogSpec, StorageDir};

/// The largest segment of an internal topic. The active segment is never compacted, so its size
/// bounds the obsolete records that a coordinator must read when it takes over.
pub(crate) const MAX_INTERNAL_SEGMENT_BYTES: u32 = 16 << 20;

/// A partition as the metadata describes it.
#[derive(Clone, Debug)]
pub struct PartitionSpec {
    /// The topic and partition index.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The leader, leader epoch, replicas and ISR.
    pub leadership: Leadership,
    /// The eligible leader replicas.
    pub elr: Vec<BrokerId>,
    /// Whether this replica was outside Kafka's ISR at a takeover, and still is.
    pub is_stale_from_kafka: bool,
    /// Whether a reassignment is adding this replica.
    pub is_adding: bool,
    /// The settings for the partition's state machine.
    pub rules: PartitionRules,
    /// The segment and retention settings.
    pub log: Arc<LogConfig>,
    /// The record validation and producer settings.
    pub records: PartitionLogRules,
    /// The checks against the schema registry.
    pub schemas: Option<SchemaRules>,
    /// The limit on waiting jobs where the cleaner does not measure them: on the expired ones of a
    /// tiered partition, or on the whole size of one with dead letters and no retention.
    pub max_waiting_bytes: Option<u64>,
}

/// The settings common to all partitions of a topic: built once and shared.
#[derive(Clone, Debug)]
pub(crate) struct TopicSpec {
    topic_id: TopicId,
    rules: PartitionRules,
    log: Arc<LogConfig>,
    /// `log` for the partitions that have several replicas.
    replicated_log: Arc<LogConfig>,
    records: PartitionLogRules,
    schemas: Option<SchemaRules>,
    max_waiting_bytes: Option<u64>,
}

impl TopicSpec {
    /// Builds the spec from the topic's and the broker's settings. Unless the disk `is_durable`,
    /// nothing waits for an fsync.
    #[must_use]
    pub(crate) fn new(
        name: &str,
        topic_id: TopicId,
        topic: &TopicConfig,
        overrides: &BTreeMap<String, String>,
        settings: &Settings,
        is_durable: bool,
    ) -> Self {
        let fsync = is_durable && is_fsync_enabled(settings, overrides);
        let schemas = SchemaRules::of(overrides);
        let internal = InternalTopic::find(name);
        let rules = PartitionRules {
            min_insync_replicas: usize::try_from(topic.min_insync_replicas).unwrap_or(1),
            deletes: topic.cleanup_policy.delete,
            tiered: None,
            internal: internal.is_some(),
            unclean_election: topic.unclean_leader_election_enable,
            writers: Writers::All,
            mirrored_end: None,
            fsync,
            is_removing_replicas: false,
        };
        let mut log = log_config(topic, fsync);
        if let Some(internal) = internal {
            // Retention would delete a coordinator's live state, whatever settings the topic has.
            (log.compact, log.delete) = (internal.is_compacted, false);
            log.segment_bytes = log.segment_bytes.min(MAX_INTERNAL_SEGMENT_BYTES);
        } else {
            log.max_expired_bytes = max_expired_bytes(settings, overrides, topic);
        }
        let records = PartitionLogRules {
            validation: Arc::new(validation_rules(topic, delays_delivery(overrides))),
            producer_expiration_ms: i64::from(settings.producer_id_expiration_ms),
        };
        let replicated_log = Arc::new(LogConfig { replicated: true, ..log.clone() });
        let (log, max_waiting_bytes) =
            (Arc::new(log), max_letter_bytes(settings, overrides, topic));
        Self { topic_id, rules, log, replicated_log, records, schemas, max_waiting_bytes }
    }

    /// Keeps the topic's files readable for the previous release.
    pub(crate) fn allow_rollback(&mut self) {
        for config in [&mut self.log, &mut self.replicated_log] {
            Arc::make_mut(config).may_roll_back = true;
        }
    }

    /// What it takes to open the log of one of the topic's partitions.
    pub(crate) fn log_spec(&self, partition: TopicPartition) -> LogSpec {
        let config = Arc::clone(&self.log);
        LogSpec { partition, topic_id: self.topic_id, config, rules: self.records.clone() }
    }

    /// Builds the spec of one of the topic's partitions.
    #[must_use]
    pub(crate) fn partition(
        &self,
        partition: TopicPartition,
        leadership: Leadership,
    ) -> PartitionSpec {
        let log = if leadership.is_replicated() { &self.replicated_log } else { &self.log };
        PartitionSpec {
            partition,
            topic_id: self.topic_id,
            leadership,
            elr: Vec::new(),
            is_stale_from_kafka: false,
            is_adding: false,
            rules: self.rules,
            log: Arc::clone(log),
            records: self.records.clone(),
            schemas: self.schemas,
            max_waiting_bytes: self.max_waiting_bytes,
        }
    }
}

impl PartitionSpec {
    /// Makes the partition a tiered one, whose log applies only the local retention.
    pub(crate) fn set_tiered(&mut self, range: TieredRange, config: TieringConfig) {
        self.rules.tiered = Some(range);
        let log = Arc::make_mut(&mut self.log);
        log.tiered = Some(range);
        log.retention_ms = config.local_retention_ms;
        log.retention_bytes = config.local_retention_bytes;
        (log.copy_lag_ms, log.copy_lag_bytes) = (config.copy_lag_ms, config.copy_lag_bytes);
        self.max_waiting_bytes = log.max_expired_bytes.take().or(self.max_waiting_bytes);
        log.restored_ms = None;
        // The brokers' default policy may have changed since the topic's settings were validated.
        log.compact = false;
    }

    pub(crate) fn future_log_spec(&self) -> FutureLogSpec<'_> {
        FutureLogSpec {
            partition: &self.partition,
            topic_id: self.topic_id,
            config: Arc::clone(&self.log),
            rules: self.records.clone(),
        }
    }

    pub(super) fn log_spec(&self) -> LogSpec {
        LogSpec {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
            config: Arc::clone(&self.log),
            rules: self.records.clone(),
        }
    }
}

fn log_config(topic: &TopicConfig, fsync: bool) -> LogConfig {
    let positive = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
    let size = |value: i32| u32::try_from(value).unwrap_or(0);
    LogConfig {
        segment_bytes: size(topic.segment_bytes),
        // Only closed segments are compacted, so the lag also limits the active segment's age.
        segment_ms: match topic.cleanup_policy.compact {
            true => topic.segment_ms.min(topic.max_compaction_lag_ms),
            false => topic.segment_ms,
        },
        segment_jitter_ms: topic.segment_jitter_ms,
        segment_index_bytes: size(topic.segment_index_bytes),
        index_interval_bytes: size(topic.index_interval_bytes),
        retention_ms: topic.retention_ms,
        retention_bytes: topic.retention_bytes,
        max_expired_bytes: None,
        restored_ms: None,
        tiered: None,
        copy_lag_ms: 0,
        copy_lag_bytes: 0,
        file_delete_delay_ms: positive(topic.file_delete_delay_ms),
        flush_messages: positive(topic.flush_messages),
        flush_ms: positive(topic.flush_ms),
        fsync,
        delete: topic.cleanup_policy.delete,
        compact: topic.cleanup_policy.compact,
        replicated: false,
        may_roll_back: false,
        delete_retention_ms: topic.delete_retention_ms,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
    }
}

fn validation_rules(topic: &TopicConfig, checks_delays: bool) -> ValidationRules {
    let codec = |codec, level| TargetCompression::Codec(codec, level);
    let compression = match topic.compression_type {
        CompressionType::Producer => TargetCompression::Producer,
        CompressionType::Uncompressed => codec(Compression::None, None),
        CompressionType::Gzip => codec(Compression::Gzip, Some(topic.compression_gzip_level)),
        CompressionType::Snappy => codec(Compression::Snappy, None),
        CompressionType::Lz4 => codec(Compression::Lz4, Some(topic.compression_lz4_level)),
        CompressionType::Zstd => codec(Compression::Zstd, Some(topic.compression_zstd_level)),
    };
    let timestamp_type = match topic.message_timestamp_type {
        ottla_config::TimestampType::CreateTime => TimestampType::CreateTime,
        ottla_config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
    };
    ValidationRules {
        checks_delays,
        max_message_bytes: usize::try_from(topic.max_message_bytes).unwrap_or(0),
        max_record_bytes: usize::try_from(topic.max_decompressed_message_bytes).unwrap_or(0),
        compacted: topic.cleanup_policy.compact,
        timestamp_type,
        timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
        timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
        compression,
        decompressed_limit: fit_memory_limit(MAX_DECOMPRESSED_BYTES, 8),
    }
}

/// The state of one partition that is kept across restarts of its actor.
pub(super) struct PartitionCell {
    pub(super) spec: ArcSwap<PartitionSpec>,
    /// The id in every `spec`: a new topic of the same name gets a new cell. Each request checks
    /// it for each of its partitions, and need not load `spec` for that.
    pub(super) topic_id: TopicId,
    /// The directory that holds the log.
    pub(super) dir: ArcSwap<StorageDir>,
    /// Whether the partition has failed permanently, for example after too many panics.
    pub(super) offline: AtomicBool,
    /// The high watermark, while the actor knows it.
    pub(super) high_watermark: Arc<HighWatermark>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) tail: Tail,
    pub(super) gate: Arc<WriteGate>,
    pub(super) tier: Arc<TierHandle>,
    /// What counts against the limit in both tiers, as of the tier manager's last round.
    pub(super) tiered_jobs_bytes: AtomicU64,
    /// The leader epoch in which the actor accepts appends; -1 while it accepts none.
    pub(super) writable_epoch: AtomicI32,
    /// The leader's last ISR proposal, until the controller has responded.
    pub(super) isr_proposal: Mutex<Option<IsrProposal>>,
    /// Whether the broker's metadata lease has expired; shared by all partitions.
    pub(super) is_lease_expired: Arc<AtomicBool>,
}

impl PartitionCell {
    pub(super) fn new(
        spec: PartitionSpec,
        dir: Arc<StorageDir>,
        gate: Arc<WriteGate>,
        tier: Arc<TierHandle>,
        is_lease_expired: Arc<AtomicBool>,
    ) -> Self {
        Self {
            topic_id: spec.topic_id,
            spec: ArcSwap::from_pointee(spec),
            dir: ArcSwap::new(dir),
            offline: AtomicBool::new(false),
            high_watermark: HighWatermark::unknown(),
            traffic: Arc::default(),
            tail: Tail::default(),
            gate,
            tier,
            tiered_jobs_bytes: AtomicU64::new(0),
            writable_epoch: AtomicI32::new(-1),
            isr_proposal: Mutex::default(),
            is_lease_expired,
        }
    }
}
