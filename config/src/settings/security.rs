//! Rejects security settings that Ottla cannot honour, so that a broker never runs with less
//! protection than its configuration asks for.
//!
//! A setting is rejected if Kafka would encrypt, authenticate or restrict something because of it.
//! The `ssl.*`, `sasl.*` and delegation token keys only configure secured listeners, and
//! `super.users` only configures an authorizer. Without a secured listener or an authorizer, these
//! keys protect nothing in Kafka either, so they are accepted.

use super::secured_listeners;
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

#[cfg(test)]
#[path = "../security_tests.rs"]
mod tests;
