//! Reports brokers at which the same person gets another name or other groups by single sign-on.
//! All brokers trust the one that has signed the person in, so a Deny can be evaded there.

use std::collections::BTreeMap;

use ottla_client::admin::ConfigEntry;
use ottla_config::Settings;
use ottla_log::storage::check::Severity;

use super::report::Section;

/// The settings that turn a token into a principal.
const KEYS: [&str; 3] =
    ["ottla.http.oidc.groups.claim", "ottla.http.oidc.user.claim", "ottla.http.oidc.user.prefix"];

/// For each of [`KEYS`], the first broker with single sign-on that has each value.
#[derive(Default)]
pub(super) struct SignOnSettings([BTreeMap<String, i32>; KEYS.len()]);

impl SignOnSettings {
    /// Notes the `settings` that a broker has described.
    pub(super) fn add(&mut self, broker: i32, settings: &[ConfigEntry]) {
        let given = |key: &str| settings.iter().find(|it| it.name == key)?.value.as_deref();
        if given("ottla.http.oidc.issuer").is_none_or(str::is_empty) {
            return;
        }
        let defaults = Settings::defaults();
        for (key, values) in KEYS.into_iter().zip(&mut self.0) {
            let value = given(key).or_else(|| defaults.get(key)).unwrap_or_default();
            values.entry(value.trim().to_owned()).or_insert(broker);
        }
    }

    /// Warns of each setting that has several values.
    pub(super) fn check(&self, section: &mut Section) {
        for (key, values) in KEYS.into_iter().zip(&self.0).filter(|(_, it)| it.len() > 1) {
            let each = values.iter().map(|(value, broker)| match value.as_str() {
                "" => format!("not set on broker {broker}"),
                _ => format!("{value:?} on broker {broker}"),
            });
            let what = format!(
                "{key} is {}: which Allow and Deny ACLs apply depends on where a person signs in",
                Vec::from_iter(each).join(" and ")
            );
            let advice = "give all brokers the same value, and restart those that change";
            section.add(Severity::Warning, "single sign-on", what, advice);
        }
    }
}
