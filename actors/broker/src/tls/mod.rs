//! The TLS state of a node's listeners: loaded at the start, and replaced when a store or a dynamic
//! setting changes. A connection keeps the keys of its handshake, so a reload closes none.
//!
//! | file | what it does |
//! |---|---|
//! | `listener` | one listener's stores, the checks on them, and their reload |
//! | `accept` | the server's side of a handshake, the peer's principal, and the log of failures |
//! | `slots` | the limits on handshakes in progress |
//! | `watcher` | the actor that looks for changes |

mod accept;
mod listener;
mod slots;
mod watcher;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

pub(crate) use accept::{Accepted, BoxedStream};
use arc_swap::ArcSwap;
pub(crate) use listener::ListenerTls;
pub use listener::TlsView;
use ottla_client::Security;
use ottla_config::{SecurityProtocol, SettingError, Settings};
use ottla_runtime::{blocking, monotonic_ms, now};
use ottla_tls::ConfigError;
pub(crate) use watcher::{start_watcher, watch_during_start};

use self::accept::FailureLog;
use self::listener::Usage;

/// The setting that lets a controller listener with TLS also use PLAINTEXT.
pub(crate) const FALLBACK: &str = "ottla.controller.plaintext.fallback";

/// The listeners with TLS that a node opens or connects to.
#[derive(Default)]
pub struct Tls {
    listeners: Vec<Arc<ListenerTls>>,
    /// The settings at the start, with the dynamic ones that the node had stored.
    first_settings: Option<Arc<Settings>>,
    /// The node's current settings, once it has registered.
    current_settings: OnceLock<Arc<ArcSwap<Settings>>>,
    /// The peers that have tried TLS on a listener without it.
    mismatches: FailureLog,
}

impl Tls {
    /// Whether a node with these settings uses TLS anywhere.
    pub(crate) fn is_used(settings: &Settings) -> bool {
        !usages(settings).is_empty()
    }

    /// Reads and checks the stores of all listeners. Blocks.
    ///
    /// # Errors
    /// The first setting or store that cannot be used.
    pub(crate) fn load(settings: &Arc<Settings>) -> Result<Self, SettingError> {
        let load = |usage| ListenerTls::load(usage, settings).map(Arc::new);
        let listeners = usages(settings).into_iter().map(load).collect::<Result<_, _>>();
        let listeners = listeners.map_err(|error| setting_error(error, settings))?;
        Ok(Self { listeners, first_settings: Some(Arc::clone(settings)), ..Self::default() })
    }

    /// The listener with this name, if it uses TLS.
    pub(crate) fn listener(&self, name: &str) -> Option<&Arc<ListenerTls>> {
        self.listeners.iter().find(|listener| listener.name() == name)
    }

    /// How this node connects to the listener with this name on other nodes; `None` unless that is
    /// a listener between nodes with TLS.
    #[must_use]
    pub fn node_security(&self, listener: &str) -> Option<Security> {
        Some(Security::default().with_tls(self.listener(listener)?.connector()?))
    }

    /// Whether to log that `host` has tried TLS on a listener without it.
    pub(crate) fn logs_mismatch(&self, host: IpAddr) -> bool {
        self.mismatches.admit(host, "", monotonic_ms())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listeners.is_empty()
    }

    /// Checks that a reload with these settings would succeed. Blocks.
    ///
    /// # Errors
    /// The first setting or store that cannot be used.
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), ConfigError> {
        self.listeners.iter().try_for_each(|listener| listener.successor(settings).map(drop))
    }

    /// Reloads the listeners whose files or settings have changed. One whose new stores cannot be
    /// used keeps the old ones, and logs why.
    pub(crate) async fn reload(self: &Arc<Self>) {
        if self.is_empty() {
            return;
        }
        let tls = Arc::clone(self);
        // A panic on the worker has been logged, and leaves the old stores in use.
        _ = blocking(move || tls.listeners.iter().for_each(|it| it.reload(|| tls.settings())))
            .await;
    }

    /// Makes reloads use `settings`, which must include the dynamic ones.
    pub(crate) fn follow(&self, settings: &Arc<ArcSwap<Settings>>) {
        self.current_settings.get_or_init(|| Arc::clone(settings));
    }

    fn settings(&self) -> Option<Arc<Settings>> {
        let current = self.current_settings.get().map(|settings| settings.load_full());
        current.or_else(|| self.first_settings.clone())
    }

    /// The state of each listener's certificate.
    #[must_use]
    pub fn views(&self) -> Vec<TlsView> {
        self.listeners.iter().map(|listener| listener.view()).collect()
    }
}

/// The wall clock in seconds since the Unix epoch.
fn now_seconds() -> i64 {
    now().wall_ms / 1000
}

fn setting_error(error: ConfigError, settings: &Settings) -> SettingError {
    let ConfigError { key, reason } = error;
    let is_secret = ottla_config::definition_of(&key).is_none_or(|(_, it)| it.sensitive());
    let value = if is_secret { "[hidden]" } else { settings.get(&key).unwrap_or("null") };
    SettingError::Conflict { value: value.to_owned(), key, reason }
}

/// How the node uses each listener with TLS.
fn usages(settings: &Settings) -> Vec<Usage> {
    let quorum = settings.quorum.as_ref();
    let is_inter_broker = |name| quorum.is_some() && name == &settings.inter_broker_listener_name;
    let clients = settings.listeners.iter().map(|listener| {
        let advertised = settings.advertised_listeners.iter().find(|it| it.name == listener.name);
        Usage {
            is_between_nodes: is_inter_broker(&listener.name),
            host: advertised.map(|it| it.host.clone()),
            ..Usage::served(&listener.name, listener.protocol)
        }
    });
    let controllers =
        settings.controller_protocol().zip(quorum).map(|((name, protocol), quorum)| {
            let listed = quorum.voters.iter().find(|voter| voter.id == settings.node_id);
            let advertised = quorum.advertised.as_ref().map(|(host, _)| host.clone());
            Usage {
                is_served: quorum.votes(),
                is_between_nodes: true,
                host: listed.map(|voter| voter.host.clone()).or(advertised),
                accepts_plaintext: protocol == SecurityProtocol::Ssl && falls_back(settings),
                ..Usage::served(name, protocol)
            }
        });
    let web = settings.metrics_listener.iter().chain(&settings.http_listener);
    let web = web.map(|it| Usage::served(&it.name, it.protocol));
    clients.chain(controllers).chain(web).filter(|usage| usage.protocol.uses_tls()).collect()
}

/// Whether [`FALLBACK`] is set.
pub(crate) fn falls_back(settings: &Settings) -> bool {
    settings.get(FALLBACK).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}
