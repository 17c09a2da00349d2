//! Compares a starting broker's settings for the bucket with those of its cluster, and with those
//! of its own last run.

use ottla_config::{SettingError, Settings};
use ottla_metadata::{BucketUse, MetadataImage};
use ottla_wire::base::BrokerId;

use crate::node::Node;

const URL: &str = "ottla.remote.url";
const BACKUP: &str = "ottla.backup.enable";

/// The use of the bucket that `settings` ask for.
pub(super) fn configured_use(settings: &Settings) -> BucketUse {
    match settings.remote_url() {
        None => BucketUse::None,
        Some(_) if settings.is_backup_enabled() => BucketUse::Backup,
        Some(_) => BucketUse::Tiering,
    }
}

/// Why a broker that was backed up in its last run must not use the bucket without a backup.
pub(crate) fn lost_backup_setting(
    settings: &Settings,
    on_disk: &MetadataImage,
) -> Option<SettingError> {
    let last_run = on_disk.broker(BrokerId(settings.node_id)).filter(|it| it.has_broker_role())?;
    let is_lost = settings.omits_backup() && last_run.bucket_use() == Some(BucketUse::Backup);
    is_lost.then(|| SettingError::Conflict {
        key: BACKUP.to_owned(),
        value: "(not set)".to_owned(),
        reason: format!(
            "this broker had a backup in its last run: set {BACKUP}=true to continue it, or \
             {BACKUP}=false to end it and let all its restore points expire"
        ),
    })
}

/// Why a broker without data must not join its cluster: it would stop the backup, or be unable to
/// read tiered records. It cannot take the cluster's settings, because it lacks the store's keys.
pub(super) fn missing_bucket_setting(node: &Node) -> Option<SettingError> {
    let image = node.image.load();
    let is_new = node.lost_dirs.is_fresh_start || image.broker(node.broker_id).is_none();
    let joins =
        is_new && node.controller.cluster().is_some() && !node.settings.listeners.is_empty();
    missing_setting(&node.settings, joins.then(|| image.required_bucket_use(node.broker_id))?)
}

/// A value that is given wins, even if it turns the bucket off.
fn missing_setting(settings: &Settings, required: BucketUse) -> Option<SettingError> {
    let is_given = |key| settings.values().given(key).is_some();
    let (key, harm, off) = match required {
        BucketUse::Backup
            if !is_given(BACKUP) && (settings.remote_url().is_some() || !is_given(URL)) =>
        {
            (BACKUP, "the cluster has a backup, which this broker would stop", "false")
        }
        BucketUse::Tiering if !is_given(URL) => {
            (URL, "the cluster has tiered topics, which this broker could not read", "")
        }
        _ => return None,
    };
    Some(SettingError::Conflict {
        key: key.to_owned(),
        value: "(not set)".to_owned(),
        reason: format!(
            "{harm}. Give it the other brokers' {URL}, {BACKUP} and keys of the store. To join \
             without them all the same, set {key}={off}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_line_keeps_a_new_broker_out_but_a_given_value_does_not() {
        let missing = |lines: &[(&str, &str)], required| {
            let settings = Settings::with(lines.iter().copied()).unwrap();
            missing_setting(&settings, required).map(|error| error.key().unwrap().to_owned())
        };
        let url = (URL, "file:///bucket");
        assert_eq!(missing(&[], BucketUse::Backup).unwrap(), BACKUP);
        assert_eq!(missing(&[url], BucketUse::Backup).unwrap(), BACKUP);
        assert_eq!(missing(&[(BACKUP, "false")], BucketUse::Tiering).unwrap(), URL);
        assert_eq!(missing(&[url, (BACKUP, "true")], BucketUse::Backup), None);
        assert_eq!(missing(&[(BACKUP, "false")], BucketUse::Backup), None);
        assert_eq!(missing(&[(URL, "")], BucketUse::Backup), None);
        assert_eq!(missing(&[url], BucketUse::Tiering), None);
        assert_eq!(missing(&[], BucketUse::None), None);
    }
}
