//! Settings derived from several keys, and the cross-key validation that Kafka does at startup.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::authorizer::AuthorizerSettings;
use super::listeners;
use super::quorum::{ClientListeners, ControllerListeners, QuorumSettings};
use super::zookeeper::ZooKeeperSettings;
use crate::error::SettingError;
use crate::listener::{self, Listener, ProtocolMap, SecurityProtocol};
use crate::values::Values;

/// The fields of [`super::Settings`] that come from several keys.
pub(super) struct Derived {
    pub(super) node_id: i32,
    pub(super) log_dirs: Vec<PathBuf>,
    pub(super) cordoned_log_dirs: Vec<PathBuf>,
    pub(super) metadata_log_dir: PathBuf,
    pub(super) listeners: Vec<Listener>,
    pub(super) spare_listeners: Vec<Listener>,
    pub(super) controller_listeners: Vec<String>,
    pub(super) quorum: Option<QuorumSettings>,
    pub(super) authorizer: Option<AuthorizerSettings>,
    pub(super) zookeeper: Option<ZooKeeperSettings>,
    pub(super) advertised_listeners: Vec<Listener>,
    pub(super) metrics_listener: Option<Listener>,
    pub(super) http_listener: Option<Listener>,
    pub(super) listener_security_protocol_map: ProtocolMap,
    pub(super) inter_broker_listener_name: String,
    pub(super) log_retention_ms: i64,
    pub(super) log_roll_ms: i64,
    pub(super) log_roll_jitter_ms: i64,
    pub(super) log_flush_interval_ms: i64,
    pub(super) max_connections_per_ip_overrides: BTreeMap<String, i32>,
}

impl Derived {
    pub(super) fn of(values: &Values) -> Result<Self, SettingError> {
        let addresses = Addresses::of(values)?;
        let node_id = node_id(values)?;
        let controllers = ControllerListeners {
            configured: &addresses.controllers,
            advertised: addresses.advertised_controller.as_ref(),
        };
        let mut quorum = QuorumSettings::of(values, node_id, controllers)?;
        let zookeeper = ZooKeeperSettings::of(values)?;
        if quorum.is_none() && zookeeper.is_some() {
            quorum = QuorumSettings::in_zookeeper(values, controllers, addresses.clients())?;
        }
        let opens = quorum.as_ref().is_some_and(QuorumSettings::votes);
        let closed = addresses.controllers.iter().skip(usize::from(opens));
        let log_dirs = log_dirs(values)?;
        let metadata_log_dir = match values.read::<Option<String>>("metadata.log.dir")? {
            Some(dir) if !dir.is_empty() => PathBuf::from(dir),
            _ => log_dirs.first().cloned().unwrap_or_default(),
        };
        let log_roll_ms = milliseconds(values, "log.roll.ms", None, "log.roll.hours")?;
        let log_roll_jitter_ms =
            milliseconds(values, "log.roll.jitter.ms", None, "log.roll.jitter.hours")?;
        let derived = Self {
            node_id,
            cordoned_log_dirs: cordoned_log_dirs(values, &log_dirs)?,
            log_dirs,
            metadata_log_dir,
            spare_listeners: listeners::spare(values, &addresses.listeners).into_iter().collect(),
            listeners: addresses.listeners,
            controller_listeners: closed.map(ToString::to_string).collect(),
            quorum,
            authorizer: AuthorizerSettings::of(values)?,
            zookeeper,
            advertised_listeners: addresses.advertised,
            metrics_listener: web_listener(values, "ottla.metrics.listener", "METRICS")?,
            http_listener: web_listener(values, "ottla.http.listener", "HTTP")?,
            listener_security_protocol_map: addresses.map,
            inter_broker_listener_name: addresses.inter_broker,
            log_retention_ms: retention_ms(values)?,
            log_roll_ms,
            log_roll_jitter_ms,
            log_flush_interval_ms: flush_ms(values)?,
            max_connections_per_ip_overrides: per_ip_overrides(values)?,
        };
        derived.check(values)?;
        super::remote::check(values)?;
        Ok(derived)
    }

    fn check(&self, values: &Values) -> Result<(), SettingError> {
        at_least(values, "log.roll.ms", self.log_roll_ms, 1)?;
        at_least(values, "log.roll.jitter.ms", self.log_roll_jitter_ms, 0)?;
        let text = |key| values.read::<Option<String>>(key).map(Option::unwrap_or_default);
        let issuer = "ottla.http.oidc.issuer";
        for key in ["ottla.http.advertised.url", issuer] {
            let url = text(key)?;
            if !(url.is_empty() || url.starts_with("http://") || url.starts_with("https://")) {
                return Err(SettingError::invalid(key, &url, "a URL with http:// or https://"));
            }
        }
        // Half a configuration would leave the console open.
        let url = text(issuer)?;
        if url.is_empty() != text("ottla.http.oidc.client.id")?.is_empty() {
            let reason = "single sign-on needs both this and ottla.http.oidc.client.id";
            return Err(SettingError::conflict(issuer, &url, reason));
        }
        for key in ["ottla.http.oidc.audience", "ottla.http.oidc.groups.claim"] {
            let value = text(key)?;
            if url.is_empty() && !value.is_empty() {
                return Err(SettingError::conflict(key, &value, "it needs ottla.http.oidc.issuer"));
            }
        }
        let per_ip: i32 = values.read("max.connections.per.ip")?;
        if per_ip == 0 && self.max_connections_per_ip_overrides.is_empty() {
            let reason =
                "no client could connect; add exceptions to max.connections.per.ip.overrides";
            return Err(SettingError::conflict("max.connections.per.ip", "0", reason));
        }
        let queued: i64 = values.read("queued.max.request.bytes")?;
        let largest: i32 = values.read("socket.request.max.bytes")?;
        if queued > 0 && queued < i64::from(largest) {
            let reason = format!(
                "it is less than the maximum request size, {largest} (socket.request.max.bytes)"
            );
            return Err(SettingError::conflict(
                "queued.max.request.bytes",
                queued.to_string(),
                reason,
            ));
        }
        let codec: i32 = values.read("offsets.topic.compression.codec")?;
        if !(0..=4).contains(&codec) {
            let reason = "expected 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)";
            return Err(SettingError::conflict(
                "offsets.topic.compression.codec",
                codec.to_string(),
                reason,
            ));
        }
        Ok(())
    }
}

fn at_least(values: &Values, key: &str, found: i64, least: i64) -> Result<(), SettingError> {
    if found >= least {
        return Ok(());
    }
    let text = values.text(key).unwrap_or("null").to_owned();
    Err(SettingError::conflict(key, text, format!("expected a number of at least {least}")))
}

/// `node.id`, else `broker.id`; both must agree when both are given.
fn node_id(values: &Values) -> Result<i32, SettingError> {
    let node: i32 = values.read("node.id")?;
    let broker: i32 = values.read("broker.id")?;
    match (values.given("node.id"), values.given("broker.id")) {
        (Some(_), Some(_)) if broker >= 0 && node != broker => Err(SettingError::conflict(
            "node.id",
            node.to_string(),
            format!("conflicts with broker.id={broker}; set only one of them"),
        )),
        (None, Some(_)) if broker >= 0 => Ok(broker),
        _ => Ok(node),
    }
}

fn log_dirs(values: &Values) -> Result<Vec<PathBuf>, SettingError> {
    let dirs = match values.read::<Option<Vec<String>>>("log.dirs")? {
        Some(dirs) => dirs,
        None => values.read("log.dir")?,
    };
    Ok(dirs.into_iter().map(PathBuf::from).collect())
}

fn cordoned_log_dirs(values: &Values, log_dirs: &[PathBuf]) -> Result<Vec<PathBuf>, SettingError> {
    let named: Vec<String> = values.read("cordoned.log.dirs")?;
    let is_named =
        |dir: &&PathBuf| named.iter().any(|it| it == "*" || dir.as_path() == it.as_str());
    Ok(log_dirs.iter().filter(is_named).cloned().collect())
}

/// A duration in milliseconds, from the first of these keys that is set: `exact` (in milliseconds),
/// `minutes`, then `hours`.
fn milliseconds(
    values: &Values,
    exact: &str,
    minutes: Option<&str>,
    hours: &str,
) -> Result<i64, SettingError> {
    if let Some(ms) = values.read::<Option<i64>>(exact)? {
        return Ok(ms);
    }
    if let Some(minutes) = minutes.map(|key| values.read::<Option<i32>>(key)).transpose()?.flatten()
    {
        return Ok(i64::from(minutes).saturating_mul(60_000));
    }
    Ok(i64::from(values.read::<i32>(hours)?).saturating_mul(3_600_000))
}

fn retention_ms(values: &Values) -> Result<i64, SettingError> {
    let minutes = Some("log.retention.minutes");
    let ms = milliseconds(values, "log.retention.ms", minutes, "log.retention.hours")?;
    if ms == 0 {
        let keys = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
        let key = keys.into_iter().find(|key| values.given(key).is_some()).unwrap_or(keys[0]);
        let reason = "records would not be retained at all; -1 retains them forever";
        return Err(SettingError::conflict(key, "0", reason));
    }
    Ok(if ms < 0 { -1 } else { ms })
}

fn flush_ms(values: &Values) -> Result<i64, SettingError> {
    match values.read::<Option<i64>>("log.flush.interval.ms")? {
        Some(ms) => Ok(ms),
        None => values.read("log.flush.scheduler.interval.ms"),
    }
}

fn per_ip_overrides(values: &Values) -> Result<BTreeMap<String, i32>, SettingError> {
    let key = "max.connections.per.ip.overrides";
    let text: String = values.read(key)?;
    let mut overrides = BTreeMap::new();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let limit = pair.rsplit_once(':').and_then(|(address, limit)| {
            limit.trim().parse::<i32>().ok().map(|limit| (address.trim().to_owned(), limit))
        });
        let Some((address, limit)) = limit else {
            let allowed = "address:count pairs separated by commas";
            return Err(SettingError::invalid(key, &text, allowed));
        };
        overrides.insert(address, limit);
    }
    Ok(overrides)
}

/// A listener that speaks HTTP, from its address under `key`.
fn web_listener(
    values: &Values,
    key: &'static str,
    name: &str,
) -> Result<Option<Listener>, SettingError> {
    let text = values.read::<Option<String>>(key)?.unwrap_or_default();
    if text.trim().is_empty() {
        return Ok(None);
    }
    let (protocol, address) = match text.trim().strip_prefix("https://") {
        Some(address) => (SecurityProtocol::Ssl, address),
        None => (SecurityProtocol::Plaintext, text.trim().strip_prefix("http://").unwrap_or(&text)),
    };
    let (host, port) = listener::parse_address(address).ok_or_else(|| {
        let allowed = "host:port, or :port for all interfaces, after https:// for TLS";
        SettingError::invalid(key, &text, allowed)
    })?;
    Ok(Some(Listener {
        name: name.to_owned(),
        protocol,
        host,
        port,
        max_connections: i32::MAX,
        max_connection_creation_rate: i32::MAX,
    }))
}

/// The resolved listeners and advertised addresses.
struct Addresses {
    listeners: Vec<Listener>,
    controllers: Vec<Listener>,
    advertised: Vec<Listener>,
    advertised_controller: Option<Listener>,
    map: ProtocolMap,
    inter_broker: String,
}

impl Addresses {
    fn clients(&self) -> ClientListeners<'_> {
        let (configured, advertised) = (&self.listeners, &self.advertised);
        ClientListeners { configured, advertised, inter_broker: &self.inter_broker }
    }

    fn of(values: &Values) -> Result<Self, SettingError> {
        let controllers: Vec<String> = values
            .read::<Option<Vec<String>>>("controller.listener.names")?
            .unwrap_or_default()
            .into_iter()
            .map(|name| name.to_ascii_uppercase())
            .collect();
        let map = protocol_map(values, &controllers)?;
        let or_map = attribute_to(values, "listener.security.protocol.map");
        let all = read_listeners(values, "listeners", &map).map_err(&or_map)?.unwrap_or_default();
        listener::check_distinct("listeners", &all)?;
        let (closed, listeners): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| controllers.contains(&one.name));
        let roles: Vec<String> = values.read("process.roles")?;
        if listeners.is_empty() && (closed.is_empty() || roles != ["controller"]) {
            let reason = "there is no listener for clients, only for controllers: add \
                          PLAINTEXT://:9092 to listeners, or set process.roles=controller";
            let text = values.text("listeners").unwrap_or_default();
            let error = SettingError::conflict("listeners", text, reason);
            return Err(attribute_to(values, "controller.listener.names")(error));
        }
        let advertised = advertised(values, &map, &listeners, &controllers)?;
        let inter_broker = inter_broker(values, &map, &advertised)?;
        let named = read_listeners(values, "advertised.listeners", &map)?.unwrap_or_default();
        let advertised_controller = named.into_iter().find(|one| controllers.contains(&one.name));
        Ok(Self {
            listeners,
            controllers: closed,
            advertised,
            advertised_controller,
            map,
            inter_broker,
        })
    }
}

/// Returns a function that rewrites a conflict error about a key that the user did not set, so that
/// it names the key `other` instead, provided that the user set `other`.
fn attribute_to<'a>(
    values: &'a Values,
    other: &'static str,
) -> impl Fn(SettingError) -> SettingError + 'a {
    move |error| match (values.given(other), &error) {
        (Some((text, _)), SettingError::Conflict { key, reason, .. })
            if values.given(key).is_none() =>
        {
            SettingError::conflict(other, text, reason)
        }
        _ => error,
    }
}

/// Reads the protocol map. As in KRaft, controller listeners default to PLAINTEXT unless the map is
/// set explicitly (KIP-795). By default, each protocol name maps to itself.
fn protocol_map(values: &Values, controllers: &[String]) -> Result<ProtocolMap, SettingError> {
    let key = "listener.security.protocol.map";
    let text: String = values.read(key)?;
    let mut map = listener::parse_protocol_map(key, &text)?;
    if values.given(key).is_none() {
        for name in controllers {
            map.entry(name.clone()).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(map)
}

fn read_listeners(
    values: &Values,
    key: &str,
    map: &ProtocolMap,
) -> Result<Option<Vec<Listener>>, SettingError> {
    let Some(texts) = values.read::<Option<Vec<String>>>(key)? else {
        return Ok(None);
    };
    let limits = |name: &str| limits(values, name);
    texts
        .iter()
        .map(|text| listener::parse_listener(key, text, map, limits))
        .collect::<Result<Vec<_>, _>>()
        .map(Some)
}

/// One listener's limits on open connections and on the connection creation rate. A limit that is
/// not set for the listener is `i32::MAX`, so that only the broker-wide limit applies.
fn limits(values: &Values, name: &str) -> Result<(i32, i32), SettingError> {
    let read = |key: &str| {
        let prefixed = format!("listener.name.{}.{key}", name.to_ascii_lowercase());
        values.read_as::<i32>(&prefixed, key).map(|limit| limit.unwrap_or(i32::MAX))
    };
    Ok((read("max.connections")?, read("max.connection.creation.rate")?))
}

/// `advertised.listeners`, or else the listeners themselves. Never includes a controller listener
/// or 0.0.0.0.
fn advertised(
    values: &Values,
    map: &ProtocolMap,
    listeners: &[Listener],
    controllers: &[String],
) -> Result<Vec<Listener>, SettingError> {
    let key = "advertised.listeners";
    let Some(given) = read_listeners(values, key, map)? else {
        return Ok(listeners.iter().map(advertise_itself).collect());
    };
    let kept: Vec<_> = given.into_iter().filter(|one| !controllers.contains(&one.name)).collect();
    let text = || values.text(key).unwrap_or_default().to_owned();
    for (index, one) in kept.iter().enumerate() {
        if one.host == "0.0.0.0" {
            let reason =
                "clients cannot connect to 0.0.0.0: advertise an address that they can reach";
            return Err(SettingError::conflict(key, text(), reason));
        }
        if kept.iter().take(index).any(|other| other.name == one.name) {
            let reason = format!("duplicate listener name {}", one.name);
            return Err(SettingError::conflict(key, text(), reason));
        }
        if !listeners.iter().any(|listener| listener.name == one.name) {
            let names: Vec<_> = listeners.iter().map(|one| one.name.as_str()).collect();
            let reason = format!(
                "advertised.listeners may only use names from listeners: {}",
                names.join(",")
            );
            return Err(SettingError::conflict(key, text(), reason));
        }
    }
    if kept.is_empty() && !listeners.is_empty() {
        let reason = "it contains no listener for clients";
        return Err(SettingError::conflict(key, text(), reason));
    }
    Ok(kept)
}

/// A listener on every interface advertises this machine's name, as Kafka does.
fn advertise_itself(listener: &Listener) -> Listener {
    let everywhere = matches!(listener.host.as_str(), "0.0.0.0" | "::");
    let host = if everywhere { String::new() } else { listener.host.clone() };
    Listener { host, ..listener.clone() }
}

/// The inter-broker listener: by name, or the one whose protocol is
/// `security.inter.broker.protocol`.
fn inter_broker(
    values: &Values,
    map: &ProtocolMap,
    advertised: &[Listener],
) -> Result<String, SettingError> {
    let key = "inter.broker.listener.name";
    let protocol_key = "security.inter.broker.protocol";
    let Some(name) = values.read::<Option<String>>(key)? else {
        let name: String = values.read(protocol_key)?;
        let named = advertised.iter().find(|one| one.name == name);
        return Ok(named.or(advertised.first()).map_or(name, |one| one.name.clone()));
    };
    let name = name.to_ascii_uppercase();
    if values.given(protocol_key).is_some() {
        let reason = format!("{protocol_key} is also set; set only one of them");
        return Err(SettingError::conflict(key, name, reason));
    }
    // A node that is only a controller often shares this setting with the brokers.
    if advertised.is_empty() {
        return Ok(name);
    }
    if !map.contains_key(&name) {
        let reason = format!("listener.security.protocol.map has no protocol for {name}");
        return Err(SettingError::conflict(key, name, reason));
    }
    if advertised.iter().any(|one| one.name == name) {
        return Ok(name);
    }
    let names: Vec<_> = advertised.iter().map(|one| one.name.as_str()).collect();
    let reason = format!("advertised.listeners has only {}", names.join(", "));
    Err(SettingError::conflict(key, name, reason))
}
