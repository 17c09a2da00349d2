//! Rejects a restriction that is meant for a listener but would not apply to it.

use super::definition_of;
use super::secured_listeners::{LISTENER_KEYS, for_listener, items, name_of};
use crate::error::SettingError;
use crate::values::Values;

const CLIENT_AUTH: &str = "ssl.client.auth";
/// The listeners whose address is in `ottla.NAME.listener`.
const WEB_LISTENERS: [&str; 2] = ["http", "metrics"];
/// The beginnings of the keys that restrict who may connect.
const RESTRICTIONS: [&str; 8] = [
    "connections.max.reauth.ms",
    "max.connection",
    "sasl.enabled.mechanisms",
    "ssl.cipher.suites",
    CLIENT_AUTH,
    "ssl.enabled.protocols",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// An error for each such key.
pub(super) fn errors(values: &Values) -> impl Iterator<Item = SettingError> {
    values.every().filter_map(|(key, text)| {
        Some(SettingError::conflict(key, text, problem(values, key, text.trim())?))
    })
}

fn problem(values: &Values, key: &str, text: &str) -> Option<String> {
    let (rest, name) = (key.strip_prefix("listener.name.")?, definition_of(key)?.1.name);
    let written = rest.strip_suffix(name)?.strip_suffix('.')?;
    let is_off = text.is_empty() || text.eq_ignore_ascii_case("none");
    if is_off || !RESTRICTIONS.iter().any(|it| name.starts_with(it)) {
        return None;
    }
    // The name of a variable turns the underscore of a listener's name into a dot.
    let folded = |name: &str| name.to_ascii_lowercase().replace(['.', '-'], "_");
    let all = LISTENER_KEYS.into_iter().flat_map(|key| items(values, key));
    let similar =
        all.map(|it| name_of(it).to_ascii_lowercase()).filter(|it| folded(it) == folded(written));
    let listener = match similar.max_by_key(|it| it == written) {
        Some(listener) => listener,
        None if WEB_LISTENERS.contains(&folded(written).as_str()) => {
            let listener = folded(written);
            let address_key = format!("ottla.{listener}.listener");
            let address = values.text(&address_key).filter(|it| !it.trim().is_empty())?;
            if !name.starts_with("ssl.") {
                return Some(format!("the {listener} listener has no such setting: remove it"));
            }
            if name == CLIENT_AUTH && name_of(address) != "HTTPS" {
                return Some(format!("it needs TLS: begin {address_key} with https://"));
            }
            listener
        }
        None => return None,
    };
    if name.starts_with("max.connections.per.ip") {
        return Some(format!("this limit exists only for the whole broker: set {name}"));
    }
    // With SASL, the broker-wide `ssl.client.auth` is no substitute for the listener's own.
    let is_applied = for_listener(values, &listener, name)
        .is_some_and(|(source, applied)| applied.trim() == text && source != CLIENT_AUTH);
    (listener != written && !is_applied)
        .then(|| format!("it has no effect in this spelling: set listener.name.{listener}.{name}"))
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn a_restriction_that_would_not_apply_is_rejected() {
        let load = |key: &str, value: &str| {
            Settings::with([
                ("listeners", "SSL://:1,SASL_SSL://:2"),
                ("ssl.keystore.location", "k"),
                ("ottla.metrics.listener", ":3"),
                ("ottla.http.listener", "http://:4"),
                (format!("listener.name.{key}").as_str(), value),
            ])
        };
        for (key, value, advice) in [
            ("SSL.ssl.client.auth", "required", "set listener.name.ssl.ssl.client.auth"),
            ("sasl.ssl.ssl.client.auth", "required", "set listener.name.sasl_ssl.ssl.client.auth"),
            ("Ssl.max.connections", "5", "set listener.name.ssl.max.connections"),
            ("ssl.max.connections.per.ip", "5", "whole broker"),
            ("metrics.ssl.client.auth", "required", "https://"),
            ("http.ssl.client.auth", "required", "begin ottla.http.listener with https://"),
            ("metrics.max.connections", "5", "no such setting"),
        ] {
            let error = load(key, value).unwrap_err().to_string();
            assert!(error.contains(advice), "{error}");
            if let Some(advised) = advice.strip_prefix("set listener.name.") {
                load(advised, value).unwrap();
            }
        }
        load("UNUSED.ssl.client.auth", "required").unwrap();
        load("metrics.ssl.client.auth", "none").unwrap();
    }
}
