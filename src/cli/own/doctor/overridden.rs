//! Settings of a broker that promise another durability than is in force.

use ottla_client::admin::{ConfigEntry, ConfigSource};
use ottla_log::storage::check::Severity;

use super::report::Section;

/// A cluster keeps the value with which it began, whatever its brokers' files say later.
const KEY: &str = "min.insync.replicas";

/// Looks at the settings of the broker at `place`, with their synonyms.
pub(super) fn check(place: &str, settings: &[ConfigEntry], section: &mut Section) {
    let Some(entry) = settings.iter().find(|entry| entry.name == KEY) else { return };
    let own = entry.synonyms.iter().find(|it| it.source == ConfigSource::STATIC_BROKER);
    let values = own.and_then(|own| own.value.as_ref()).zip(entry.value.as_ref());
    if let Some((given, in_force)) = values.filter(|(given, in_force)| given != in_force) {
        let what = format!("{KEY}={given} has no effect: the cluster's value is {in_force}");
        let advice =
            format!("`ottla configs --alter --broker-defaults --add-config {KEY}={given}`");
        section.add(Severity::Warning, place, what, &advice);
    }
}
