//! Rejects security settings that Ottla cannot honour, so that a broker never runs with less
//! protection than its configuration asks for.
//!
//! A setting is rejected if Kafka would encrypt, authenticate or restrict something because of it.
//! The `ssl.*`, `sasl.*` and delegation token keys only configure secured listeners, and
//! `super.users` only configures an authorizer. Without a secured listener or an authorizer, these
//! keys protect nothing in Kafka either, so they are accepted.
//!
//! The checks read raw text and skip what they cannot parse, because they also run on variables
//! that are not otherwise validated (`KAFKA_CFG_*`).

use super::secured_listeners::{self, INTER_BROKER_PROTOCOL};
use crate::definition::Definition;
use crate::error::SettingError;
use crate::values::Values;

/// A key that turns on a security feature that Ottla lacks, such as a topic policy.
struct Protection {
    key: &'static str,
    /// The values that leave the security feature off. An empty value always does.
    off: &'static [&'static str],
    /// The text after "expected" in the error.
    expected: &'static str,
}

const PROTECTIONS: [Protection; 4] = [
    Protection {
        key: "alter.config.policy.class.name",
        off: &[],
        expected: "no value: Ottla runs no Java classes, so every configuration change would be \
                   allowed",
    },
    Protection {
        key: "create.topic.policy.class.name",
        off: &[],
        expected: "no value: Ottla runs no Java classes, so every new topic would be allowed",
    },
    Protection {
        key: "principal.builder.class",
        off: &[
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
            // The default before Kafka 1.0.
            "org.apache.kafka.common.security.auth.DefaultPrincipalBuilder",
        ],
        expected: "the default: Ottla runs no Java classes, so every client would be anonymous",
    },
    Protection {
        key: "ssl.engine.factory.class",
        off: &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
        expected: "no value: Ottla runs no Java classes, so the checks of that class would not \
                   be made",
    },
];

impl Definition {
    /// Whether the key turns on a security feature that Ottla lacks, so that a value other than its
    /// default is rejected.
    #[must_use]
    pub fn is_unsupported_protection(&self) -> bool {
        protection(self).is_some()
    }
}

fn protection(definition: &Definition) -> Option<&'static Protection> {
    PROTECTIONS.iter().find(|protection| protection.key == definition.name)
}

/// An error for each key that turns on a security feature that Ottla lacks, and for listeners that
/// cannot be secured as the settings ask.
pub(crate) fn unsupported_security(values: &Values) -> impl Iterator<Item = SettingError> {
    let protections = values.every().filter_map(|(key, text)| {
        let protection = protection(super::definition_of(key)?.1)?;
        let is_off = text.trim().is_empty() || protection.off.contains(&text.trim());
        (!is_off).then(|| SettingError::invalid(key, text, protection.expected))
    });
    protections.chain(secured_listeners::errors(values)).chain(super::listener_keys::errors(values))
}

/// An error for each security setting that `wanted` has and the effective `values` lack. `wanted`
/// includes the `KAFKA_CFG_*` variables, which Ottla does not apply.
pub(crate) fn unapplied_security(values: &Values, wanted: &Values) -> Vec<SettingError> {
    const WHY: &str = "but Ottla does not apply KAFKA_CFG_ variables: remove CFG_ from their names";
    let is_secured = secured_listeners::any(values);
    let keys = wanted.every().filter(|(key, text)| {
        let Some((_, definition)) = super::definition_of(key) else { return false };
        let matters = match definition.name {
            INTER_BROKER_PROTOCOL => text.trim() != "PLAINTEXT",
            name => is_secured && (name.starts_with("ssl.") || name.starts_with("sasl.")),
        };
        matters && values.text(key) != Some(*text)
    });
    // The value is left out, because it may be a password.
    let reason = format!("this is a security setting, {WHY}");
    let keys = keys.map(|(key, _)| SettingError::conflict(key, "[hidden]", reason.clone()));
    let listener = secured_listeners::unapplied(values, wanted, WHY);
    keys.chain(listener).chain(unsupported_security(wanted)).collect()
}

#[cfg(test)]
#[path = "../security_tests.rs"]
mod tests;
