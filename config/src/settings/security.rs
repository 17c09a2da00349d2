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

use crate::definition::Definition;
use crate::error::SettingError;
use crate::listener::SecurityProtocol;
use crate::values::Values;

const MAP: &str = "listener.security.protocol.map";
const CONTROLLER_NAMES: &str = "controller.listener.names";

/// The keys that name listeners that are actually in use. An entry in
/// `listener.security.protocol.map` alone does not count as use, because Kafka's stock file maps
/// all four protocols.
const LISTENER_KEYS: [&str; 5] = [
    "listeners",
    "advertised.listeners",
    CONTROLLER_NAMES,
    "inter.broker.listener.name",
    "control.plane.listener.name",
];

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
        key: "security.inter.broker.protocol",
        off: &["PLAINTEXT"],
        expected: "PLAINTEXT: Ottla supports neither TLS nor SASL yet, so traffic between brokers \
                   would be unprotected",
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

/// An error for each key that turns on a security feature that Ottla lacks, and one for the first
/// listener in use that needs TLS or SASL.
pub(crate) fn unsupported_security(values: &Values) -> impl Iterator<Item = SettingError> {
    let protections = values.every().filter_map(|(key, text)| {
        let protection = protection(super::definition_of(key)?.1)?;
        let is_off = text.trim().is_empty() || protection.off.contains(&text.trim());
        (!is_off).then(|| SettingError::invalid(key, text, protection.expected))
    });
    protections.chain(secured_listener(values))
}

/// Finds a listener that this node would open, advertise or connect to, and that is not PLAINTEXT.
fn secured_listener(values: &Values) -> Option<SettingError> {
    let named = LISTENER_KEYS.into_iter().flat_map(|key| {
        let items = values.text(key).unwrap_or_default().split(',');
        items.map(move |item| (key, item.trim()))
    });
    // If `controller.listener.names` is not set, the nodes of a cluster use the listener name
    // `CONTROLLER`, so check that name too.
    let has = |key| values.text(key).is_some_and(|text| !text.trim().is_empty());
    let in_cluster = has(super::quorum::VOTERS) || has(super::quorum::SERVERS);
    let implied = (in_cluster && !has(CONTROLLER_NAMES))
        .then_some((CONTROLLER_NAMES, super::quorum::DEFAULT_LISTENER_NAME));
    named.chain(implied).find_map(|(key, item)| check_listener(values, key, item).err())
}

/// Fails if one item of the list `key`, a listener name or `NAME://host:port`, refers to a listener
/// that uses TLS or SASL.
fn check_listener(values: &Values, key: &str, item: &str) -> Result<(), SettingError> {
    let name = item.split_once("://").map_or(item, |(name, _)| name).trim().to_ascii_uppercase();
    let map = values.text(MAP).unwrap_or_default();
    // The last entry for a name wins, as in the parsed map.
    let mapped = map
        .rsplit(',')
        .filter_map(|pair| pair.rsplit_once(':'))
        .find_map(|pair| pair.0.trim().eq_ignore_ascii_case(&name).then_some(pair.1.trim()));
    let protocol = match SecurityProtocol::from_name(mapped.unwrap_or(&name)) {
        None | Some(SecurityProtocol::Plaintext) => return Ok(()),
        Some(secured) => secured.name(),
    };
    let is_by_map = name != protocol;
    let source = if is_by_map { format!(" according to {MAP}") } else { String::new() };
    let reason = format!(
        "listener {name} uses {protocol}{source}, which Ottla does not support yet: only \
         PLAINTEXT listeners can be opened or connected to"
    );
    // Name the protocol map in the error if it secures the listener and was set in a configuration
    // layer of higher precedence than `key`: the map is then the change that caused the error.
    // Otherwise name `key`.
    let layer = |key| values.given(key).map(|(_, layer)| layer);
    Err(match is_by_map && layer(MAP) > layer(key) {
        true => SettingError::conflict(MAP, map, reason),
        false => SettingError::conflict(key, item, reason),
    })
}

#[cfg(test)]
#[path = "../security_tests.rs"]
mod tests;
