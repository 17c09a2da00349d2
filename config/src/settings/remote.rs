//! The settings of the bucket, which backup and tiered storage share.

use std::path::PathBuf;

use super::Settings;
use crate::error::SettingError;
use crate::values::Values;

const URL: &str = "ottla.remote.url";
const BACKUP: &str = "ottla.backup.enable";
const TIERING: &str = "remote.log.storage.system.enable";

/// A parsed `ottla.remote.url`.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteUrl {
    /// An absolute directory.
    File(PathBuf),
    /// A bucket of S3 or a compatible store.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// The prefix of all keys, without a slash at either end. It may be empty.
        prefix: String,
    },
}

impl RemoteUrl {
    /// Describes the valid URLs.
    pub const FORMS: &'static str =
        "s3://bucket/prefix or file:///directory, without credentials or a query";

    /// Parses a URL; `None` if it has none of the [`Self::FORMS`].
    #[must_use]
    pub fn parse(url: &str) -> Option<Self> {
        if let Some(path) = url.strip_prefix("file://") {
            return path.starts_with('/').then(|| Self::File(path.into()));
        }
        let path = url.strip_prefix("s3://")?.trim_end_matches('/');
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_valid = bucket.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
            && !prefix.chars().any(|it| it.is_control() || "?#".contains(it))
            && !path.split('/').any(|part| matches!(part, "" | "." | ".."));
        is_valid.then(|| Self::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl Settings {
    /// `ottla.remote.url`, unless it is empty.
    #[must_use]
    pub fn remote_url(&self) -> Option<&str> {
        self.ottla_remote_url.as_deref().filter(|url| !url.is_empty())
    }

    /// `ottla.backup.enable`.
    #[must_use]
    pub fn is_backup_enabled(&self) -> bool {
        self.ottla_backup_enable
    }

    /// Whether there is a bucket, and the backup is off only because its setting is missing.
    #[doc(hidden)]
    #[must_use]
    pub fn omits_backup(&self) -> bool {
        self.remote_url().is_some() && self.values.given(BACKUP).is_none()
    }

    /// `ottla.backup.interval.ms`.
    #[must_use]
    pub fn backup_interval_ms(&self) -> i64 {
        self.ottla_backup_interval_ms
    }

    /// `ottla.backup.retention.ms`.
    #[must_use]
    pub fn backup_retention_ms(&self) -> i64 {
        self.ottla_backup_retention_ms
    }

    /// `remote.log.manager.task.interval.ms`.
    #[must_use]
    pub fn remote_task_interval_ms(&self) -> i64 {
        self.remote_log_manager_task_interval_ms
    }

    /// Whether topics can be tiered: there is a store, and Kafka's switch is not set to false.
    #[must_use]
    pub fn is_tiering_enabled(&self) -> bool {
        self.remote_url().is_some()
            && (self.remote_log_storage_system_enable || self.values.given(TIERING).is_none())
    }
}

pub(super) fn check(values: &Values) -> Result<(), SettingError> {
    let url = values.read::<Option<String>>(URL)?.unwrap_or_default();
    if url.is_empty() && values.read::<bool>(BACKUP)? {
        let reason =
            format!("a backup needs a store: set {URL}, for example to s3://bucket/prefix");
        return Err(SettingError::conflict(BACKUP, "true", reason));
    }
    if !url.is_empty() && RemoteUrl::parse(&url).is_none() {
        let shown = if url.contains(['@', '?']) { "[hidden]" } else { &url };
        return Err(SettingError::invalid(URL, shown, RemoteUrl::FORMS));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_needs_a_valid_url_and_errors_show_no_secret() {
        let with = |url| Settings::with([(URL, url), (BACKUP, "true")]);
        for url in ["s3://b", "s3://b/p/q/", "file:///d"] {
            assert!(with(url).unwrap().is_tiering_enabled());
        }
        for url in ["", "/d", "file://d", "s3://", "s3://b//p", "s3://k:sesame@b", "s3://b/?sesame"]
        {
            let text = with(url).unwrap_err().to_string();
            assert!(text.contains(URL) && !text.contains("sesame"), "{text}");
        }
    }
}
