//! The topic-level settings that apply to a log, under Kafka's names.

use ottla_metadata::TieredRange;

/// Settings of one log; each field is the topic configuration of that name.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: the size at which a new segment is rolled.
    pub segment_bytes: u32,
    /// `segment.ms`: the age at which a new segment is rolled; negative means never.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum per-segment jitter subtracted from `segment.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: the index size at which a new segment is rolled.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the approximate number of log bytes between index entries.
    pub index_interval_bytes: u32,
    /// `retention.ms`: how long records are retained; -1 means no limit.
    pub retention_ms: i64,
    /// `retention.bytes`: how many bytes are retained; -1 means no limit.
    pub retention_bytes: i64,
    /// `ottla.queue.max.expired.bytes`; `None` if deletion by age does not wait for queues.
    pub max_expired_bytes: Option<u64>,
    /// When the log came back from a backup. Its records count as no older than that.
    pub restored_ms: Option<i64>,
    /// The tiered range. With one, the two retention settings are the local ones, and delete
    /// nothing beyond its end.
    pub tiered: Option<TieredRange>,
    /// The age at which a closed segment of a tiered log is due for copying; -1 means none.
    pub copy_lag_ms: i64,
    /// How many newer bytes make such a segment due; -1 means that none do.
    pub copy_lag_bytes: i64,
    /// `file.delete.delay.ms`: how long a deleted segment's files remain.
    pub file_delete_delay_ms: u64,
    /// `flush.messages`: the number of records after which a flush is due.
    pub flush_messages: u64,
    /// `flush.ms`: the milliseconds after which a flush is due.
    pub flush_ms: u64,
    /// `ottla.fsync.enable`: whether a leader flushes after every write.
    pub fsync: bool,
    /// Whether `cleanup.policy` includes `delete`.
    pub delete: bool,
    /// Whether `cleanup.policy` includes `compact`.
    pub compact: bool,
    /// Whether the partition has other replicas, from which damage can be repaired.
    pub replicated: bool,
    /// Whether the cluster can still go back to 0.4.0, which must then be able to read the files.
    pub may_roll_back: bool,
    /// `delete.retention.ms`: how long a tombstone stays after the cleaner has first seen it.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`: the age below which records are not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: the age at which records are compacted whatever the dirty ratio.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`: the dirty share of the log above which it is compacted.
    pub min_cleanable_dirty_ratio: f64,
}

/// The limit by age that applies at `now_ms` to a log that came back from a backup at
/// `restored_ms`: none for the first `retention_ms`, because getting expired records back is a
/// purpose of backups.
#[must_use]
pub fn age_limit(retention_ms: i64, restored_ms: Option<i64>, now_ms: i64) -> i64 {
    let is_held = restored_ms.is_some_and(|it| now_ms.saturating_sub(retention_ms) <= it);
    if is_held { -1 } else { retention_ms }
}

impl LogConfig {
    /// Whether the log is fsynced without a request: by `ottla.fsync.enable`, `flush.messages` or
    /// `flush.ms`. Kafka's default for the last two is `i64::MAX`.
    #[must_use]
    pub fn has_flush_policy(&self) -> bool {
        self.fsync || self.flush_messages.min(self.flush_ms) < i64::MAX as u64
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 604_800_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: 604_800_000,
            retention_bytes: -1,
            max_expired_bytes: None,
            restored_ms: None,
            tiered: None,
            copy_lag_ms: 0,
            copy_lag_bytes: 0,
            file_delete_delay_ms: 60_000,
            flush_messages: u64::MAX,
            flush_ms: u64::MAX,
            fsync: false,
            delete: true,
            compact: false,
            replicated: false,
            may_roll_back: false,
            delete_retention_ms: 86_400_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_dirty_ratio: 0.5,
        }
    }
}
