//! The topic settings of tiered storage (KIP-405), and the rules for changing them (KIP-950).

use std::collections::BTreeMap;

use crate::error::SettingError;
use crate::settings::Settings;
use crate::topic::{read, topic_config};

const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";

/// The local retention that stands for the total one.
const AS_TOTAL: i64 = -2;
/// The copy lag that stands for the local retention.
const AS_LOCAL: i64 = -1;

/// The effective tiering settings of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TieringConfig {
    /// Whether closed segments are copied to the bucket.
    pub copies: bool,
    /// How long copied records stay on the brokers; -1 means no limit.
    pub local_retention_ms: i64,
    /// How many bytes of a partition stay on each broker; -1 means no limit.
    pub local_retention_bytes: i64,
    /// The age at which a closed segment is due for copying (KIP-1241); -1 means none.
    pub copy_lag_ms: i64,
    /// How many newer bytes make a closed segment due for copying; -1 means that none do.
    pub copy_lag_bytes: i64,
}

impl TieringConfig {
    /// Resolves the settings of a topic with these overrides.
    #[must_use]
    pub fn of(settings: &Settings, overrides: &BTreeMap<String, String>) -> Self {
        let is_on = |key| read::<bool>(settings, overrides, key);
        let retention = |local, total| match read::<i64>(settings, overrides, local) {
            AS_TOTAL => read::<i64>(settings, overrides, total),
            limit => limit,
        };
        let local_retention_ms = retention("local.retention.ms", "retention.ms");
        let local_retention_bytes = retention("local.retention.bytes", "retention.bytes");
        let lag = |key, local| match read::<i64>(settings, overrides, key) {
            AS_LOCAL => local,
            lag => lag,
        };
        Self {
            copies: settings.is_tiering_enabled() && is_on(ENABLE) && !is_on(COPY_DISABLE),
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms: lag("remote.copy.lag.ms", local_retention_ms),
            copy_lag_bytes: lag("remote.copy.lag.bytes", local_retention_bytes),
        }
    }
}

/// Validates the tiering settings among a topic's `wanted` overrides, which replace `existing`.
///
/// # Errors
/// [`SettingError::Conflict`] if the broker has no bucket, or the values contradict each other.
pub fn validate_tiering(
    settings: &Settings,
    wanted: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
) -> Result<(), SettingError> {
    if !read::<bool>(settings, wanted, ENABLE) {
        return Ok(());
    }
    if !settings.is_tiering_enabled() {
        // Early releases stored the setting without effect, and such a topic must stay alterable.
        if read::<bool>(settings, existing, ENABLE) {
            return Ok(());
        }
        let reason = "tiered storage is off on the broker: it needs ottla.remote.url, and \
                      remote.log.storage.system.enable must not be false";
        return Err(SettingError::conflict(ENABLE, "true", reason));
    }
    let topic = topic_config(settings, wanted);
    if topic.cleanup_policy.compact {
        return Err(SettingError::conflict(ENABLE, "true", "a compacted topic cannot be tiered"));
    }
    let tiering = TieringConfig::of(settings, wanted);
    let limits = [
        ("retention.ms", tiering.local_retention_ms, topic.retention_ms),
        ("retention.bytes", tiering.local_retention_bytes, topic.retention_bytes),
    ];
    for (key, local, total) in limits {
        let reason = if total >= 0 && !(0..=total).contains(&local) {
            format!("local.{key} exceeds {key}, which is {total} and covers both tiers")
        } else if !tiering.copies && local != total {
            format!("with {COPY_DISABLE}, local.{key} must be -2 or equal to {key}")
        } else {
            continue;
        };
        let local_key = format!("local.{key}");
        return Err(SettingError::conflict(local_key.as_str(), local.to_string(), reason));
    }
    let lags = [
        ("ms", tiering.copy_lag_ms, tiering.local_retention_ms),
        ("bytes", tiering.copy_lag_bytes, tiering.local_retention_bytes),
    ];
    for (unit, lag, local) in lags {
        if (0..lag).contains(&local) {
            let key = format!("remote.copy.lag.{unit}");
            let reason = format!("{key} exceeds local.retention.{unit}, which is {local}");
            return Err(SettingError::conflict(key.as_str(), lag.to_string(), reason));
        }
    }
    Ok(())
}

/// Validates the `wanted` overrides of a topic that may have records in the bucket.
///
/// # Errors
/// [`SettingError::Conflict`] if they would delete those records without saying so.
pub fn validate_tiered_topic(
    settings: &Settings,
    wanted: &BTreeMap<String, String>,
) -> Result<(), SettingError> {
    let is_on = |key| read::<bool>(settings, wanted, key);
    if is_on(ENABLE) || is_on("remote.log.delete.on.disable") {
        return Ok(());
    }
    let reason = "turning tiered storage off deletes the records that are only in the bucket: \
                  confirm that with remote.log.delete.on.disable=true, or keep them readable with \
                  remote.log.copy.disable=true";
    Err(SettingError::conflict(ENABLE, "false", reason))
}
