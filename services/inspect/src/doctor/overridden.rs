//! Reports a broker whose own `min.insync.replicas` has no effect because a different cluster-wide
//! value overrides it.

use ottla_client::admin::{ConfigEntry, ConfigSource};
use ottla_log::storage::check::Severity;

use super::report::Section;

/// The setting to check. All brokers use one value: a dynamic one, or the highest in their files.
const KEY: &str = "min.insync.replicas";

/// Warns if a broker's static `min.insync.replicas` differs from the effective value. `settings` is
/// its DescribeConfigs result with synonyms, and `place` names the broker in the warning.
pub(super) fn check(place: &str, settings: &[ConfigEntry], section: &mut Section) {
    let Some(entry) = settings.iter().find(|entry| entry.name == KEY) else { return };
    let own = entry.synonyms.iter().find(|it| it.source == ConfigSource::STATIC_BROKER);
    let values = own.and_then(|own| own.value.as_ref()).zip(entry.value.as_ref());
    if let Some((given, in_force)) = values.filter(|(given, in_force)| given != in_force) {
        let what = format!("{KEY}={given} has no effect: the cluster-wide value is {in_force}");
        let advice =
            format!("`ottla configs --alter --broker-defaults --add-config {KEY}={given}`");
        section.add(Severity::Warning, place, what, &advice);
    }
}
