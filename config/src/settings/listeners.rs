//! Chooses the listeners when `listeners` is not set.
//!
//! The broker listens on loopback, unless its settings show that other machines must reach it.
//!
//! With only `advertised.listeners` set, Ottla listens on the advertised ports on all interfaces,
//! like Kafka's container image: `PLAINTEXT://broker:29092,HOST://localhost:9092` opens ports 29092
//! and 9092. If a single PLAINTEXT address with a port other than 9092 is advertised, 9092 is
//! opened as well, because a proxy or container runtime may forward to that port.

use std::net::IpAddr;

use super::Settings;
use super::quorum::{SERVERS, VOTERS};
use crate::listener::{Listener, parse_address};
use crate::values::Values;

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// The default broker port.
const PORT: u16 = 9092;
/// The default of `listeners` for a broker that other machines must reach.
const OPEN: &str = "PLAINTEXT://:9092";

/// Makes the listeners that have no configured host serve other machines.
pub(crate) fn open_by_default(values: &mut Values) {
    values.set_default(LISTENERS, OPEN);
}

/// The host of a listener for which only a port is configured.
pub(crate) fn default_host(values: &Values) -> &'static str {
    let advertised = [ADVERTISED, "advertised.host.name", "advertised.port"];
    let peers = [VOTERS, SERVERS, "zookeeper.connect"];
    let is_open = values.default_of(LISTENERS) == Some(OPEN)
        || advertised.into_iter().any(|key| values.given(key).is_some())
        || peers.into_iter().filter_map(|key| values.text(key)).any(names_another_machine);
    if is_open { "" } else { Listener::LOCALHOST }
}

/// Reads a list of `[id@]host[:port]`, which a chroot may follow.
fn names_another_machine(text: &str) -> bool {
    let list = text.split('/').next().unwrap_or_default();
    list.split(',').filter_map(|item| item.rsplit('@').next()).any(|address| {
        let host = parse_address(address).map_or_else(|| address.trim().to_owned(), |it| it.0);
        !(host.is_empty()
            || host.eq_ignore_ascii_case(Listener::LOCALHOST)
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
    })
}

impl Settings {
    /// Whether the broker listens on loopback because its settings name no host.
    #[doc(hidden)]
    #[must_use]
    pub fn is_local_by_default(&self) -> bool {
        let values = &self.values;
        (values.given(LISTENERS).is_none() || values.causes(LISTENERS) == ["port"])
            && default_host(values) == Listener::LOCALHOST
    }
}

/// Chooses the default of `listeners`, and derives its value from `advertised.listeners` if only
/// that is set. Unparsable values are left for validation to report.
pub(crate) fn derive_listeners(values: &mut Values) {
    if values.given(LISTENERS).is_some() {
        return;
    }
    if default_host(values).is_empty() {
        open_by_default(values);
    }
    let fixed = values.fixed().find(|(key, _)| *key == ADVERTISED);
    let Some(text) = fixed.map(|(_, given)| given.text.clone()) else { return };
    let names = values.read::<Option<Vec<String>>>("controller.listener.names");
    let controllers = names.ok().flatten().unwrap_or_default();
    let is_for_clients =
        |one: &(&str, u16)| !controllers.iter().any(|name| name.eq_ignore_ascii_case(one.0));
    let Some(all) = text.split(',').map(name_and_port).collect::<Option<Vec<_>>>() else { return };
    let open: Vec<String> = all
        .into_iter()
        .filter(is_for_clients)
        .map(|(name, port)| format!("{name}://:{port}"))
        .collect();
    if !open.is_empty() {
        values.set_derived(LISTENERS, &open.join(","), &[ADVERTISED]);
    }
}

/// The name and port of `NAME://host:port`. Port 0 maps to the default port.
fn name_and_port(text: &str) -> Option<(&str, u16)> {
    let (name, address) = text.trim().split_once("://")?;
    let port = address.rsplit_once(':')?.1.trim().parse().ok()?;
    Some((name.trim(), if port == 0 { PORT } else { port }))
}

/// An additional listener on port 9092, if the only listener is a PLAINTEXT one on another port
/// that was derived from `advertised.listeners`. A proxy or container runtime may forward to 9092.
/// It is opened only if that port is free.
pub(super) fn spare(values: &Values, listeners: &[Listener]) -> Option<Listener> {
    let [one] = listeners else { return None };
    let other = one.name == "PLAINTEXT" && one.port != PORT;
    (other && values.causes(LISTENERS) == [ADVERTISED])
        .then(|| Listener { port: PORT, ..one.clone() })
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    fn listeners(pairs: &[(&str, &str)]) -> (String, Vec<u16>) {
        let settings = Settings::with(pairs.iter().copied()).expect("valid");
        let open: Vec<String> = settings.listeners.iter().map(ToString::to_string).collect();
        (open.join(","), settings.spare_listeners.iter().map(|one| one.port).collect())
    }

    #[test]
    fn clients_find_a_port_open_where_they_are_sent() {
        let told = |text| listeners(&[("advertised.listeners", text)]);
        assert_eq!(told("PLAINTEXT://localhost:29092"), ("PLAINTEXT://:29092".into(), vec![9092]));
        assert_eq!(told("PLAINTEXT://broker:9092"), ("PLAINTEXT://:9092".into(), vec![]));
        assert_eq!(told("PLAINTEXT://[::1]:0"), ("PLAINTEXT://:9092".into(), vec![]));
        let map = "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
        let both = "PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092";
        let pairs = [("listener.security.protocol.map", map), ("advertised.listeners", both)];
        let open = "PLAINTEXT://:29092,PLAINTEXT_HOST://:9092";
        assert_eq!(listeners(&pairs), (open.into(), vec![]));
    }

    #[test]
    fn explicit_listener_settings_are_kept() {
        let told = ("advertised.listeners", "PLAINTEXT://localhost:29092");
        let own = ("listeners", "PLAINTEXT://:9192");
        assert_eq!(listeners(&[told, own]), ("PLAINTEXT://:9192".into(), vec![]));
        // A controller listener in `advertised.listeners` is not copied into the derived
        // `listeners`.
        let all = "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093";
        let names = ("controller.listener.names", "CONTROLLER");
        let pairs = [("advertised.listeners", all), names];
        assert_eq!(listeners(&pairs), ("PLAINTEXT://:9092".into(), vec![]));
    }

    #[test]
    fn dynamic_settings_change_nothing_about_it() {
        let told = ("advertised.listeners", "PLAINTEXT://localhost:29092");
        let settings = Settings::with([told]).expect("valid");
        let none = std::collections::BTreeMap::new();
        assert_eq!(settings.with_dynamic(&none, &none).expect("valid"), settings);
    }
}
