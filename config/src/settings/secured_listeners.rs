//! The listeners that use TLS or SASL: the settings that apply to each, and the checks that it can
//! be secured as asked.
//!
//! The checks read raw text and skip what they cannot parse, because they run before the listeners
//! are validated.

use std::collections::BTreeMap;

use super::{Settings, quorum};
use crate::error::SettingError;
use crate::listener::SecurityProtocol;
use crate::values::Values;

const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const MAP: &str = "listener.security.protocol.map";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";

/// The keys that name listeners that are actually in use. An entry in
/// `listener.security.protocol.map` alone does not count as use, because Kafka's stock file maps
/// all four protocols.
pub(super) const LISTENER_KEYS: [&str; 5] = [
    LISTENERS,
    ADVERTISED,
    CONTROLLER_NAMES,
    "inter.broker.listener.name",
    "control.plane.listener.name",
];

impl Settings {
    /// The value of `key` for one listener, and the key that supplies it:
    /// `listener.name.<listener>.<key>` if that is set, otherwise `key` or its default.
    #[must_use]
    pub fn for_listener(&self, listener: &str, key: &str) -> Option<(String, &str)> {
        for_listener(&self.values, self.settings_listener(listener), key)
    }

    /// The listener whose settings apply to `listener`. That is the listener itself, except that
    /// the controller listener that a broker with ZooKeeper opens by itself has the settings of the
    /// inter-broker listener.
    #[must_use]
    pub fn settings_listener<'a>(&'a self, listener: &'a str) -> &'a str {
        let is_implied = self.quorum.as_ref().is_some_and(|quorum| {
            quorum.uses_zookeeper()
                && quorum.name == listener
                && !items(&self.values, LISTENERS).any(|item| name_of(item) == listener)
        });
        if is_implied { &self.inter_broker_listener_name } else { listener }
    }

    /// The name and protocol of the listener on which this node reaches the controllers; `None` for
    /// a standalone node.
    #[must_use]
    pub fn controller_protocol(&self) -> Option<(&str, SecurityProtocol)> {
        let quorum = self.quorum.as_ref()?;
        let own = quorum.listener.as_ref().map(|listener| listener.protocol);
        Some((&quorum.name, own.unwrap_or_else(|| protocol_of(&self.values, &quorum.name))))
    }

    /// The protocol of the listener on which this node reaches other brokers.
    #[must_use]
    pub fn inter_broker_protocol(&self) -> SecurityProtocol {
        protocol_of(&self.values, &self.inter_broker_listener_name)
    }
}

pub(super) fn for_listener<'a>(
    values: &'a Values,
    listener: &str,
    key: &str,
) -> Option<(String, &'a str)> {
    let prefixed = format!("listener.name.{}.{key}", listener.to_ascii_lowercase());
    match values.text(&prefixed) {
        Some(text) => Some((prefixed, text)),
        None => Some((key.to_owned(), values.text(key)?)),
    }
}

pub(super) fn items<'a>(values: &'a Values, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    values.text(key).unwrap_or_default().split(',').map(str::trim)
}

/// The listener name of a list item, which is a name or `NAME://host:port`.
pub(super) fn name_of(item: &str) -> String {
    item.split_once("://").map_or(item, |(name, _)| name).trim().to_ascii_uppercase()
}

fn protocol_of(values: &Values, name: &str) -> SecurityProtocol {
    // The last entry for a name wins, as in the parsed map.
    let mapped = items(values, MAP)
        .filter_map(|pair| pair.rsplit_once(':'))
        .filter(|(listener, _)| listener.trim().eq_ignore_ascii_case(name))
        .last()
        .map(|(_, protocol)| protocol.trim());
    SecurityProtocol::from_name(mapped.unwrap_or(name)).unwrap_or(SecurityProtocol::Plaintext)
}

/// One place where the settings name a listener that is not PLAINTEXT.
struct Mention<'a> {
    key: &'static str,
    item: &'a str,
    name: String,
    protocol: SecurityProtocol,
}

impl Mention<'_> {
    /// An error that says what the listener uses, followed by `problem`.
    fn error(&self, values: &Values, problem: &str) -> SettingError {
        let (name, protocol) = (&self.name, self.protocol.name());
        let is_by_map = name != protocol;
        let source = if is_by_map { format!(" according to {MAP}") } else { String::new() };
        let reason = format!("listener {name} uses {protocol}{source}, {problem}");
        // Name the protocol map in the error if it secures the listener and was set in a
        // configuration layer of higher precedence than the list: the map is then the change that
        // caused the error.
        let layer = |key| values.given(key).map(|(_, layer)| layer);
        match is_by_map && layer(MAP) > layer(self.key) {
            true => SettingError::conflict(MAP, values.text(MAP).unwrap_or_default(), reason),
            false => SettingError::conflict(self.key, self.item, reason),
        }
    }
}

/// The listeners that this node would open, advertise or connect to, and that are not PLAINTEXT.
fn secured(values: &Values) -> impl Iterator<Item = Mention<'_>> {
    let named = LISTENER_KEYS
        .into_iter()
        .flat_map(move |key| items(values, key).map(move |item| (key, item)));
    // If `controller.listener.names` is not set, the nodes of a cluster use the listener name
    // `CONTROLLER`, so check that name too.
    let has = |key| values.text(key).is_some_and(|text| !text.trim().is_empty());
    let in_cluster = has(quorum::VOTERS) || has(quorum::SERVERS);
    let implied = (in_cluster && !has(CONTROLLER_NAMES))
        .then_some((CONTROLLER_NAMES, quorum::DEFAULT_LISTENER_NAME));
    named.chain(implied).filter_map(move |(key, item)| {
        let name = name_of(item);
        let protocol = protocol_of(values, &name);
        (protocol != SecurityProtocol::Plaintext).then_some(Mention { key, item, name, protocol })
    })
}

/// The protocol of each secured listener in use, by name.
pub(crate) fn secured_protocols(values: &Values) -> BTreeMap<String, SecurityProtocol> {
    secured(values).map(|one| (one.name, one.protocol)).collect()
}

/// Whether `key` configures TLS or SASL although no listener uses that.
pub(crate) fn is_unused_security_key(values: &Values, key: &str) -> bool {
    let name = super::definition_of(key).map_or(key, |(_, definition)| definition.name);
    let mut protocols = secured(values).map(|one| one.protocol);
    match name.split_once('.') {
        Some(("ssl", _)) => {
            let is_https = |key| name_of(values.text(key).unwrap_or_default()) == "HTTPS";
            !(protocols.any(SecurityProtocol::uses_tls)
                || is_https("ottla.metrics.listener")
                || is_https("ottla.http.listener"))
        }
        Some(("sasl", _)) => protocols.all(|protocol| protocol == SecurityProtocol::Ssl),
        _ => false,
    }
}

/// An error if `wanted` secures a listener that the effective `values` do not secure in the same
/// way. `why` says why `wanted` has no effect.
fn unapplied(values: &Values, wanted: &Values, why: &str) -> Option<SettingError> {
    let is_applied = |one: &Mention<'_>| {
        secured(values).any(|other| other.name == one.name && other.protocol == one.protocol)
    };
    Some(secured(wanted).find(|one| !is_applied(one))?.error(wanted, why))
}

/// The reasons why the listeners cannot be secured as the settings ask.
pub(super) fn errors(values: &Values) -> impl Iterator<Item = SettingError> + use<> {
    let listener = secured_while_running(values).or_else(|| without_certificate(values));
    listener.into_iter().chain(without_inter_broker_listener(values))
}

/// Listeners are opened from the static settings, so a dynamic setting cannot secure one.
fn secured_while_running(values: &Values) -> Option<SettingError> {
    secured(values).next()?;
    let at_start = values.with_dynamic(&BTreeMap::new(), &BTreeMap::new());
    unapplied(&at_start, values, "but listeners are read only from the settings of a start")
}

fn without_certificate(values: &Values) -> Option<SettingError> {
    let has = |listener: &str, key: &str| {
        for_listener(values, listener, key).is_some_and(|(_, text)| !text.trim().is_empty())
    };
    let bare = secured(values).find(|one| {
        one.protocol.uses_tls()
            && [LISTENERS, ADVERTISED].contains(&one.key)
            && !has(&one.name, "ssl.keystore.location")
            && !has(&one.name, "ssl.keystore.key")
    })?;
    let problem = "but has no certificate: set ssl.keystore.location, or create a configuration \
                   with `ottla init --secure`";
    Some(bare.error(values, problem))
}

/// Without this check, brokers would fall back to their first listener, which may be PLAINTEXT.
fn without_inter_broker_listener(values: &Values) -> Option<SettingError> {
    let text = values.text(INTER_BROKER_PROTOCOL)?.trim();
    let wanted = SecurityProtocol::from_name(text)?;
    let list = if values.given(ADVERTISED).is_some() { ADVERTISED } else { LISTENERS };
    let exists =
        secured(values).any(|one| one.key == list && one.name == text && one.protocol == wanted);
    let is_broker = values.text("process.roles").is_none_or(|roles| roles.trim() != "controller");
    let reason = format!(
        "{list} has no listener named {text} that uses this protocol: add one, or set \
         inter.broker.listener.name instead"
    );
    (wanted != SecurityProtocol::Plaintext && is_broker && !exists)
        .then(|| SettingError::conflict(INTER_BROKER_PROTOCOL, text, reason))
}
