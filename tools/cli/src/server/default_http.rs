//! Decides whether `ottla start` opens the HTTP listener without being asked to.

use std::net::IpAddr;

use ottla_config::{Layer, SecurityProtocol, Settings, definition_of};

pub(super) const KEY: &str = "ottla.http.listener";
const LOOPBACK: &str = "http://127.0.0.1:8081";
const ALL_INTERFACES: &str = "http://:8081";

/// The prefixes of the keys that restrict who may connect, or what they may do.
const SECURITY_KEYS: [&str; 8] = [
    "allow.everyone.",
    "authorizer.",
    "max.connections.per.ip",
    "ottla.jaas.",
    "ottla.scram.",
    "sasl.",
    "ssl.",
    "super.users",
];

/// The address to listen on, if any. Whoever wrote a property file or secured the broker has
/// chosen its ports, and gets no further one.
pub(super) fn address(settings: &Settings, is_in_image: bool) -> Option<&'static str> {
    let has_file = settings.values().fixed().any(|(_, given)| given.layer == Layer::File);
    let is_name_taken = settings.listeners.iter().any(|it| it.name == "HTTP");
    if !is_left_unset(settings) || has_file || is_name_taken || is_secured(settings) {
        return None;
    }
    // A published port does not reach a container's loopback interface.
    let is_open_to_all = settings.listeners.iter().any(|it| {
        it.host.is_empty() || it.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    });
    Some(if is_in_image && is_open_to_all { ALL_INTERFACES } else { LOOPBACK })
}

/// Says how to turn the listener on, unless it is on or was turned off on purpose.
pub(super) fn log_if_off(settings: &Settings) {
    if is_left_unset(settings) {
        tracing::info!(
            "the console, schema registry and connectors are off: set {KEY}={LOOPBACK} to turn \
             them on"
        );
    }
}

/// Whether the key is unset on a broker. A node that is only a controller serves no HTTP.
fn is_left_unset(settings: &Settings) -> bool {
    settings.values().given(KEY).is_none() && !settings.listeners.is_empty()
}

fn is_secured(settings: &Settings) -> bool {
    let mut known = settings.values().fixed().filter_map(|(key, _)| definition_of(key));
    known.any(|(_, key)| SECURITY_KEYS.iter().any(|prefix| key.name.starts_with(prefix)))
        || settings.listeners.iter().any(|it| it.protocol != SecurityProtocol::Plaintext)
}

#[cfg(test)]
mod tests {
    use ottla_config::Sources;

    use super::*;

    fn address_with(setting: &str, is_in_image: bool) -> Option<&'static str> {
        let environment = vec![("OTTLA_IN_IMAGE".to_owned(), is_in_image.to_string())];
        let sources = Sources { file: None, environment, overrides: vec![setting.to_owned()] };
        address(&Settings::load(&sources).unwrap().settings, is_in_image)
    }

    #[test]
    fn only_an_open_broker_in_the_image_serves_http_beyond_loopback() {
        assert_eq!(address_with("ottla.connect.allowed.paths=/srv", false), Some(LOOPBACK));
        assert_eq!(address_with("listeners=PLAINTEXT://127.0.0.1:1", true), Some(LOOPBACK));
        assert_eq!(address_with("listeners=PLAINTEXT://0.0.0.0:1", true), Some(ALL_INTERFACES));
        assert_eq!(address_with("num.partitions=3", true), Some(ALL_INTERFACES));
    }

    #[test]
    fn security_settings_and_a_mounted_file_get_no_listener() {
        for setting in [
            "ottla.http.listener=",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "ssl.keystore.location=node.pem",
            "max.connections.per.ip.overrides=10.0.0.1:0",
        ] {
            assert_eq!(address_with(setting, true), None, "{setting}");
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "num.partitions=3").unwrap();
        let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        assert_eq!(address(&Settings::load(&sources).unwrap().settings, true), None);
    }
}
