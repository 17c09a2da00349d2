//! Binds the configured listeners to sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use ottla_config::{Layer, Listener as Configured, QuorumSettings, SettingError, Settings};
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_runtime::listen_on_loopback;
use ottla_wire::base::BrokerId;

use super::StartError;
use crate::protocol::{ConnectionRules, Listener, SocketOptions, bind};

/// The maximum number of in-flight requests per connection; beyond it, reading pauses.
const MAX_IN_FLIGHT: usize = 128;
/// The setting that holds the metrics address.
const METRICS_KEY: &str = "ottla.metrics.listener";
/// The timeout for resolving this machine's host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The listener sockets and their descriptions, in the same order. A listener may have several.
#[derive(Default)]
pub(super) struct Bound {
    pub(super) sockets: Vec<TcpListener>,
    pub(super) listeners: Vec<Arc<Listener>>,
}

/// Binds every configured client listener.
///
/// # Errors
/// The first listener that cannot be bound.
pub(super) async fn bind_all(settings: &Settings) -> Result<Bound, StartError> {
    let Bound { mut sockets, mut listeners } = open(&settings.listeners, settings, true).await?;
    // Spare listeners, which serve a configured listener on an additional port, are optional:
    // another broker may already be using that port.
    if let Ok(Bound { sockets: spare, listeners: known }) =
        open(&settings.spare_listeners, settings, true).await
    {
        for listener in &known {
            tracing::info!("also listening on port {}", listener.bound.port());
        }
        sockets.extend(spare);
        listeners.extend(known);
    }
    Ok(Bound { sockets, listeners })
}

/// Closes the listeners that a stored dynamic `listeners` has removed. Such a change is refused,
/// but Kafka and earlier releases accepted it.
pub(super) fn without_removed(
    mut bound: Bound,
    settings: &Settings,
    image: &MetadataImage,
) -> Bound {
    let own = image.config(&ConfigResource::broker(BrokerId(settings.node_id)));
    let stored = own.and_then(|it| it.get("listeners"));
    let Some(stored) = stored.filter(|_| !settings.values().is_pinned("listeners")) else {
        return bound;
    };
    let is_kept = |listener: &Arc<Listener>| {
        let mut items = stored.split(',').filter_map(|item| item.split_once("://"));
        items.any(|(name, _)| name.trim().eq_ignore_ascii_case(&listener.name))
    };
    let mut removed = Vec::from_iter(bound.listeners.iter().filter(|it| !is_kept(it)));
    removed.dedup();
    for listener in removed {
        tracing::warn!(
            "listener {} stays closed, because the dynamic setting listeners lacks it; to open it, \
             start with --override listeners=... and delete that setting",
            listener.name
        );
    }
    let mut kept = bound.listeners.iter().map(is_kept);
    bound.sockets.retain(|_| kept.next() == Some(true));
    bound.listeners.retain(is_kept);
    bound
}

/// Binds each client listener for a moment, and returns the errors.
pub(super) async fn probe(settings: &Settings) -> Vec<StartError> {
    let mut errors = Vec::new();
    for listener in &settings.listeners {
        errors.extend(bind_listener(listener, &socket_options(settings, true)).await.err());
    }
    errors
}

/// Binds the metrics listener, if one is configured.
///
/// # Errors
/// The listener cannot be bound.
pub(super) async fn bind_metrics(settings: &Settings) -> Result<Option<TcpListener>, StartError> {
    let Some(configured) = &settings.metrics_listener else { return Ok(None) };
    bind_web(configured, METRICS_KEY).await.map(Some)
}

/// Binds a listener for HTTP, whose errors name the setting `key`.
pub(super) async fn bind_web(
    configured: &Configured,
    key: &str,
) -> Result<TcpListener, StartError> {
    let options = SocketOptions {
        send_buffer: None,
        receive_buffer: None,
        backlog: 0,
        resets_unserved: false,
    };
    let bound = bind_one(configured, &options).await;
    let by = |listener: String| {
        let address = listener.split_once("://").map_or(listener.as_str(), |(_, address)| address);
        format!("{key}={address}")
    };
    bound.map_err(|error| match error {
        StartError::Listen { listener, source } => {
            StartError::Listen { listener: by(listener), source }
        }
        StartError::UnknownHost { listener, source } => {
            StartError::UnknownHost { listener: by(listener), source }
        }
        other => other,
    })
}

/// Turns a port-in-use error into a settings conflict if the metrics listener, which is bound
/// first, has the same port.
fn explain_metrics_conflict(
    error: StartError,
    listener: &Configured,
    settings: &Settings,
) -> StartError {
    let metrics = settings.metrics_listener.as_ref();
    let has_it = metrics.is_some_and(|it| it.port != 0 && it.port == listener.port);
    match &error {
        StartError::Listen { source, .. }
            if has_it && source.kind() == io::ErrorKind::AddrInUse =>
        {
            StartError::Setting(SettingError::Conflict {
                key: METRICS_KEY.to_owned(),
                value: settings.get(METRICS_KEY).unwrap_or_default().to_owned(),
                reason: format!("listener {} uses this port: choose another one", listener.name),
            })
        }
        _ => error,
    }
}

async fn open(
    all: &[Configured],
    settings: &Settings,
    for_clients: bool,
) -> Result<Bound, StartError> {
    let options = socket_options(settings, for_clients);
    let (mut sockets, mut listeners) = (Vec::new(), Vec::new());
    for configured in all {
        let own = bind_listener(configured, &options).await;
        let own = own.map_err(|error| explain_metrics_conflict(error, configured, settings))?;
        let Some(first) = own.first() else { continue };
        let address = first.local_addr().map_err(|source| failed(configured, source))?;
        let listener = Arc::new(describe(configured, address, settings, host_name()).await);
        listeners.extend(std::iter::repeat_n(listener, own.len()));
        sockets.extend(own);
    }
    Ok(Bound { sockets, listeners })
}

/// Binds the controller listener, if this node has one.
///
/// # Errors
/// The listener cannot be bound and the quorum has more than one node.
pub(super) async fn bind_controllers(settings: &Settings) -> Result<Option<Bound>, StartError> {
    let Some(quorum) = &settings.quorum else { return Ok(None) };
    let Some(listener) = &quorum.listener else { return Ok(None) };
    match open(std::slice::from_ref(listener), settings, false).await {
        Ok(bound) => Ok(Some(with_advertised_address(bound, quorum))),
        Err(error) if quorum.voters.len().max(quorum.bootstrap.len()) == 1 => {
            tracing::warn!(%error, "controller listener not bound: no other node can join");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Binds a controller listener that may have any port to the one that the other nodes remember.
/// Returns `None` if that port is taken.
pub(super) async fn rebind_controllers(settings: &Settings, port: u16) -> Option<Bound> {
    let quorum = settings.quorum.as_ref()?;
    let mut listener = quorum.listener.clone().filter(|listener| listener.port == 0)?;
    listener.port = port;
    Some(with_advertised_address(open(&[listener], settings, false).await.ok()?, quorum))
}

/// Sets the advertised address of the controller listener.
pub(super) fn with_advertised_address(mut bound: Bound, quorum: &QuorumSettings) -> Bound {
    let advertise = |listener: Arc<Listener>| {
        let mut advertised = Listener::clone(&listener);
        let own = quorum.listener.as_ref().map(|own| own.host.as_str());
        match (&quorum.advertised, own) {
            (Some((host, port)), _) if !host.is_empty() => {
                let port = if *port == 0 { advertised.bound.port() } else { *port };
                (advertised.advertised_host, advertised.advertised_port) = (host.clone(), port);
            }
            (_, Some(host)) if !matches!(host, "" | "0.0.0.0" | "::") => {
                advertised.advertised_host = host.to_owned();
            }
            _ => {}
        }
        Arc::new(advertised)
    };
    bound.listeners = bound.listeners.into_iter().map(advertise).collect();
    bound
}

/// Describes listeners that have no sockets, for a simulated network.
pub(super) async fn without_sockets(all: &[Configured], settings: &Settings) -> Bound {
    let mut listeners = Vec::new();
    for configured in all {
        let host = configured.host.parse().unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
        let address = SocketAddr::new(host, configured.port);
        // A simulation resolves no names: that would take real time on another thread.
        let name = async { configured.host.clone() };
        listeners.push(Arc::new(describe(configured, address, settings, name).await));
    }
    Bound { sockets: Vec::new(), listeners }
}

/// Returns the limits that apply to each connection.
pub(super) fn rules(settings: &Settings) -> ConnectionRules {
    ConnectionRules {
        max_frame: usize::try_from(settings.socket_request_max_bytes).unwrap_or(0),
        max_in_flight: MAX_IN_FLIGHT,
        max_idle_ms: u64::try_from(settings.connections_max_idle_ms).ok(),
        fit_send_buffer: settings.layer("socket.send.buffer.bytes") == Layer::Default,
    }
}

/// Returns the options for listener sockets. Buffer sizes that are not configured are left to the
/// kernel's auto-tuning; Kafka's default of 100 KiB would throttle distant consumers.
fn socket_options(settings: &Settings, for_clients: bool) -> SocketOptions {
    let buffer = |key: &str, bytes: i32| match settings.layer(key) {
        Layer::Default => None,
        _ => usize::try_from(bytes).ok(),
    };
    SocketOptions {
        send_buffer: buffer("socket.send.buffer.bytes", settings.socket_send_buffer_bytes),
        receive_buffer: buffer("socket.receive.buffer.bytes", settings.socket_receive_buffer_bytes),
        backlog: settings.socket_listen_backlog_size,
        resets_unserved: for_clients,
    }
}

/// Binds the sockets of a Kafka listener. Its clients may resolve `localhost` to either address.
async fn bind_listener(
    configured: &Configured,
    options: &SocketOptions,
) -> Result<Vec<TcpListener>, StartError> {
    if configured.host != Configured::LOCALHOST {
        return Ok(vec![bind_one(configured, options).await?]);
    }
    listen_on_loopback(configured.port, &|address| bind(address, options))
        .map_err(|source| failed(configured, source))
}

async fn bind_one(
    configured: &Configured,
    options: &SocketOptions,
) -> Result<TcpListener, StartError> {
    let port = configured.port;
    if configured.host.is_empty() {
        let every = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        return match bind(every, options) {
            // Assume that this machine has no IPv6, and fall back to IPv4.
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)), options)
            }
            bound => bound,
        }
        .map_err(|source| failed(configured, source));
    }
    let resolved = tokio::net::lookup_host((configured.host.as_str(), port)).await;
    let resolved = resolved.and_then(|mut addresses| {
        addresses.next().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    });
    let address = resolved
        .map_err(|source| StartError::UnknownHost { listener: configured.to_string(), source })?;
    bind(address, options).map_err(|source| failed(configured, source))
}

fn failed(configured: &Configured, source: io::Error) -> StartError {
    StartError::Listen { listener: configured.to_string(), source }
}

/// Describes a bound listener; `name` is the host to advertise if none is configured.
async fn describe(
    configured: &Configured,
    bound: SocketAddr,
    settings: &Settings,
    name: impl Future<Output = String>,
) -> Listener {
    let advertised = settings.advertised_listeners.iter().find(|a| a.name == configured.name);
    let host = advertised.map_or("", |advertised| advertised.host.as_str());
    let port = advertised.map_or(0, |advertised| advertised.port);
    Listener {
        name: configured.name.clone(),
        protocol: configured.protocol,
        bound,
        advertised_host: if host.is_empty() { name.await } else { host.to_owned() },
        advertised_port: if port == 0 { bound.port() } else { port },
        max_connections: usize::try_from(configured.max_connections).unwrap_or(usize::MAX),
    }
}

/// Returns this machine's host name if it resolves, otherwise `localhost`, which local clients can
/// always use.
async fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let lookup = tokio::net::lookup_host((name.as_str(), 0));
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await;
    if found.is_ok_and(|found| found.is_ok_and(|mut addresses| addresses.next().is_some())) {
        return name;
    }
    "localhost".to_owned()
}
