//! Keeps a restore drill away from what the original cluster uses.

use ottla_config::{SettingError, Settings};

/// Checks the settings of a node that is a drill.
pub(crate) fn check_drill(settings: &Settings) -> Result<(), SettingError> {
    let (key, harm) = if settings.is_backup_enabled() {
        ("ottla.backup.enable", "end the backups of")
    } else if settings.zookeeper.is_some() {
        ("zookeeper.connect", "change the znodes of")
    } else {
        return Ok(());
    };
    Err(SettingError::Conflict {
        key: key.to_owned(),
        value: settings.get(key).unwrap_or_default().to_owned(),
        reason: format!(
            "a node that is restored with ottla.backup.enable=false is a drill, and must not \
             {harm} the original cluster; remove this setting. To replace that cluster, restore \
             with ottla.backup.enable=true, or run `ottla backup promote` on the running drill"
        ),
    })
}
