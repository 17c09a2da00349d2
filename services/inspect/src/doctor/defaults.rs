//! Reports brokers whose static settings have different topic defaults.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigEntry, ConfigSource};
use ottla_config::ClusterDefaults;
use ottla_log::storage::check::Severity;
use ottla_metadata::NodeDirectory;

use super::report::Section;

/// Compares the defaults that all nodes have registered. `settings` are those of one broker.
pub(super) fn check(directory: &NodeDirectory, settings: &[ConfigEntry], section: &mut Section) {
    let image = &directory.registrations;
    let brokers = image.defaults_of_brokers();
    let defaults =
        ClusterDefaults::new(brokers, image.defaults_of_controllers(), image.agreed_defaults());
    for key in defaults.keys() {
        let is_dynamic =
            |it: &ConfigEntry| it.name == key && it.source == ConfigSource::DEFAULT_BROKER;
        if !settings.iter().any(is_dynamic) {
            report(&defaults, &key, section);
        }
    }
}

fn report(defaults: &ClusterDefaults, key: &str, section: &mut Section) {
    let mut by_value: BTreeMap<Option<&str>, Vec<String>> = BTreeMap::new();
    for (id, declared) in &defaults.brokers {
        by_value.entry(declared.get(key).map(String::as_str)).or_default().push(id.to_string());
    }
    let is_declared = by_value.keys().any(Option::is_some)
        || defaults.controllers.values().any(|it| it.contains_key(key));
    if by_value.len() <= 1 && is_declared {
        return;
    }
    let files = by_value.iter().rev().map(|(value, ids)| {
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        format!("{} on {noun} {}", value.map_or("not set", shown), ids.join(", "))
    });
    let files = Vec::from_iter(files).join("; ");
    let inherited = defaults.inherited_retention(key);
    let overruling = defaults
        .retention(key)
        .filter(|applied| by_value.keys().any(|own| own.or(inherited) != Some(applied)));
    let (severity, effect) = match (overruling, defaults.agreed.get(key)) {
        (Some(value), _) => {
            (Severity::Warning, format!("all use {}, which keeps more", shown(&value)))
        }
        (None, Some(value)) if by_value.contains_key(&None) => {
            (Severity::Note, format!("where it is not set, {} applies", shown(value)))
        }
        (None, _) => (Severity::Note, "each uses its own value".to_owned()),
    };
    let advice = "set one value in the files of all brokers, and restart those that change";
    section.add(severity, key, format!("is {files}: {effect}"), advice);
}

fn shown(value: &str) -> &str {
    if value.is_empty() { "an empty list" } else { value }
}
