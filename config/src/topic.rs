//! A topic's effective settings: its overrides, then the broker's settings, then the defaults.

use std::collections::BTreeMap;

use crate::definition::Definition;
use crate::error::SettingError;
use crate::settings::Settings;
use crate::stored::Holder;
use crate::table;
use crate::value::Value;
use crate::values::FromValue;

/// The cleanup policy for old segments (`cleanup.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Whether segments are deleted by age and size.
    pub delete: bool,
    /// Whether the log is compacted, which keeps only the last record of each key.
    pub compact: bool,
}

/// The compression of stored batches (`compression.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CompressionType {
    /// Keeps what the producer sent.
    Producer,
    /// Stores batches uncompressed.
    Uncompressed,
    /// Stores batches compressed with gzip.
    Gzip,
    /// Stores batches compressed with snappy.
    Snappy,
    /// Stores batches compressed with lz4.
    Lz4,
    /// Stores batches compressed with zstd.
    Zstd,
}

/// The source of record timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The producer's timestamp.
    CreateTime,
    /// The broker's clock at the time of the append.
    LogAppendTime,
}

impl FromValue for CleanupPolicy {
    fn from_value(value: Value) -> Option<Self> {
        let Value::List(list) = value else { return None };
        let has = |word: &str| list.iter().any(|member| member == word);
        Some(Self { delete: has("delete"), compact: has("compact") })
    }
}

impl FromValue for CompressionType {
    fn from_value(value: Value) -> Option<Self> {
        let Value::Text(word) = value else { return None };
        Some(match word.as_str() {
            "producer" => Self::Producer,
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }
}

impl FromValue for TimestampType {
    fn from_value(value: Value) -> Option<Self> {
        let Value::Text(word) = value else { return None };
        match word.as_str() {
            "CreateTime" => Some(Self::CreateTime),
            "LogAppendTime" => Some(Self::LogAppendTime),
            _ => None,
        }
    }
}

macro_rules! topic_config {
    ($($field:ident: $type:ty = $key:literal,)*) => {
        /// The effective settings of one topic. Fields are named after Kafka's keys.
        #[derive(Clone, Debug, PartialEq)]
        pub struct TopicConfig {
            $(#[doc = concat!("`", $key, "`")] pub $field: $type,)*
        }

        /// Resolves the effective settings of a topic with these overrides.
        ///
        /// [`validate_topic`] checked the overrides when they were stored. An override that is no
        /// longer valid falls back to the broker's value.
        #[must_use]
        pub fn topic_config(
            settings: &Settings,
            overrides: &BTreeMap<String, String>,
        ) -> TopicConfig {
            let mut config = TopicConfig { $($field: read(settings, overrides, $key),)* };
            if let Some(bytes) = Holder::Topic.value(overrides, "internal.segment.bytes") {
                config.segment_bytes = bytes;
            }
            config
        }
    };
}

topic_config! {
    cleanup_policy: CleanupPolicy = "cleanup.policy",
    compression_gzip_level: i32 = "compression.gzip.level",
    compression_lz4_level: i32 = "compression.lz4.level",
    compression_type: CompressionType = "compression.type",
    compression_zstd_level: i32 = "compression.zstd.level",
    delete_retention_ms: i64 = "delete.retention.ms",
    file_delete_delay_ms: i64 = "file.delete.delay.ms",
    flush_messages: i64 = "flush.messages",
    flush_ms: i64 = "flush.ms",
    index_interval_bytes: i32 = "index.interval.bytes",
    max_compaction_lag_ms: i64 = "max.compaction.lag.ms",
    max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes",
    max_message_bytes: i32 = "max.message.bytes",
    message_timestamp_after_max_ms: i64 = "message.timestamp.after.max.ms",
    message_timestamp_before_max_ms: i64 = "message.timestamp.before.max.ms",
    message_timestamp_type: TimestampType = "message.timestamp.type",
    min_cleanable_dirty_ratio: f64 = "min.cleanable.dirty.ratio",
    min_compaction_lag_ms: i64 = "min.compaction.lag.ms",
    min_insync_replicas: i32 = "min.insync.replicas",
    preallocate: bool = "preallocate",
    retention_bytes: i64 = "retention.bytes",
    retention_ms: i64 = "retention.ms",
    segment_bytes: i32 = "segment.bytes",
    segment_index_bytes: i32 = "segment.index.bytes",
    segment_jitter_ms: i64 = "segment.jitter.ms",
    segment_ms: i64 = "segment.ms",
    unclean_leader_election_enable: bool = "unclean.leader.election.enable",
}

/// The key that makes the high watermark wait for the leader's fsync.
pub const FSYNC_ENABLE: &str = "ottla.fsync.enable";

/// The value of [`FSYNC_ENABLE`] for a topic with these overrides.
#[must_use]
pub fn is_fsync_enabled(settings: &Settings, overrides: &BTreeMap<String, String>) -> bool {
    read(settings, overrides, FSYNC_ENABLE)
}

/// Resolves one key: the topic's override, then the broker's value, then the default.
pub(crate) fn read<T: FromValue>(
    settings: &Settings,
    overrides: &BTreeMap<String, String>,
    key: &str,
) -> T {
    Holder::Topic.value(overrides, key).unwrap_or_else(|| {
        let definition = table::topic(key);
        let text = definition.and_then(|it| inherited_value(settings, it));
        #[expect(clippy::expect_used, reason = "a test passes each broker key on to its topic key")]
        T::from_text(key, definition, text.as_deref()).expect("a topic inherits a valid value")
    })
}

/// The value that a topic or group key inherits from the broker's settings, or else its default.
#[must_use]
pub fn inherited_value(settings: &Settings, definition: &Definition) -> Option<String> {
    inherited_text(settings, definition).or_else(|| definition.default.map(str::to_owned))
}

/// The value that a key inherits from the broker's settings, in its own unit and range. `None` if
/// none of the broker keys that it falls back on is set.
pub(crate) fn inherited_text(settings: &Settings, definition: &Definition) -> Option<String> {
    let (text, _) = definition.synonyms.iter().find_map(|it| settings.values().given(it.name))?;
    let milliseconds = match definition.name {
        "retention.ms" => settings.log_retention_ms,
        "segment.ms" => settings.log_roll_ms,
        "segment.jitter.ms" => settings.log_roll_jitter_ms,
        // A topic has no negative interval, which for a broker means that it never flushes.
        "flush.ms" if settings.log_flush_interval_ms < 0 => i64::MAX,
        "flush.ms" => settings.log_flush_interval_ms,
        _ => return Some(text.to_owned()),
    };
    Some(milliseconds.to_string())
}

/// Validates a topic's proposed overrides, like Kafka's `LogConfig.validate`.
///
/// # Errors
/// [`SettingError`] for an unknown key, an invalid value, or conflicting values.
pub fn validate_topic(
    settings: &Settings,
    overrides: &BTreeMap<String, String>,
) -> Result<(), SettingError> {
    for (key, text) in overrides {
        let Some(definition) = table::topic(key) else {
            return Err(SettingError::Unknown { scope: "topic", key: key.clone() });
        };
        definition.parse(text)?;
    }
    let config = topic_config(settings, overrides);
    let (least, most) = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
    if least > most {
        let reason = format!("it exceeds max.compaction.lag.ms, which is {most}");
        return Err(SettingError::conflict("min.compaction.lag.ms", least.to_string(), reason));
    }
    Ok(())
}

#[cfg(test)]
#[path = "topic_tests.rs"]
mod tests;
