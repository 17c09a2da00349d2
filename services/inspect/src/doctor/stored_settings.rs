//! Reports the settings that are inactive, have no effect, or have gained one in an upgrade.

use ottla_client::{Admin, Route};
use ottla_log::storage::check::Severity;
use ottla_metadata::reports::{SettingNotice, SettingsReport};
use ottla_wire::base::BrokerId;

use super::report::Section;

/// Adds the notices of one broker, and if `is_first` those of the cluster. Kafka and earlier
/// releases have none.
pub(super) async fn check(admin: &Admin, broker: BrokerId, is_first: bool, section: &mut Section) {
    let asked = admin.operation(Route::Broker(broker), SettingsReport::TAG, &is_first);
    let Ok(Ok(report)) = asked.await else { return };
    let SettingsReport { notices, omitted } = report;
    for SettingNotice { place, what, advice, is_warning } in notices {
        let severity = if is_warning { Severity::Warning } else { Severity::Note };
        section.add(severity, place, what, advice);
    }
    if omitted > 0 {
        let what = format!("{omitted} more notices about settings are not listed");
        section.add(Severity::Note, "cluster", what, "");
    }
}
