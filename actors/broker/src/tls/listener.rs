//! One listener's stores: the checks that they can serve it, and their replacement.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_config::{SecurityProtocol, Settings};
use ottla_tls::{Acceptor, ConfigError, Connector, Credentials, Inputs, TlsSettings, date};
use parking_lot::Mutex;

use super::accept::Handshakes;
use super::now_seconds;

const DAY_SECONDS: f64 = 86_400.0;
/// A certificate that expires within so many days is warned of.
const WARNING_DAYS: f64 = 30.0;

/// How a node uses a listener.
pub(super) struct Usage {
    pub(super) name: String,
    pub(super) protocol: SecurityProtocol,
    /// Whether this node accepts connections on it.
    pub(super) is_served: bool,
    /// Whether this node connects to it on other nodes.
    pub(super) is_between_nodes: bool,
    /// The host that peers are told to connect to; empty for this machine's name.
    pub(super) host: Option<String>,
    pub(super) accepts_plaintext: bool,
}

impl Usage {
    /// A listener that only accepts connections.
    pub(super) fn served(name: &str, protocol: SecurityProtocol) -> Self {
        Self {
            name: name.to_owned(),
            protocol,
            is_served: true,
            is_between_nodes: false,
            host: None,
            accepts_plaintext: false,
        }
    }

    fn read_inputs(&self, settings: &Settings) -> Result<Inputs, ConfigError> {
        let lookup = |name: &str| {
            let (key, value) = settings.for_listener(&self.name, name)?;
            // KIP-684: with SASL, only the listener's own setting asks for client certificates.
            let is_common_client_auth = key == "ssl.client.auth";
            let applies = self.protocol != SecurityProtocol::SaslSsl || !is_common_client_auth;
            applies.then_some((key, value))
        };
        TlsSettings::collect(lookup)
            .refreshed(|key| settings.values().read_again(key))?
            .read_files()
    }

    fn check_host(&self, credentials: &Credentials) -> Result<(), ConfigError> {
        match self.host.as_deref() {
            // Without a configured host, local clients are told `localhost`.
            Some("") if credentials.check_host("localhost").is_ok() => Ok(()),
            Some("") => {
                credentials.check_host(&rustix::system::uname().nodename().to_string_lossy())
            }
            Some(host) => credentials.check_host(host),
            None => Ok(()),
        }
    }

    fn decode(&self, inputs: Inputs) -> Result<Loaded, ConfigError> {
        let (mut credentials, now) = (inputs.decode()?, now_seconds());
        self.host.iter().for_each(|host| credentials.prefer_host(host));
        credentials.check_dates(now)?;
        let acceptor = self.is_served.then(|| credentials.acceptor()).transpose()?;
        // The settings say whether nodes compare host names, but not whether clients do.
        if self.is_between_nodes {
            self.check_host(&credentials)?;
        }
        if self.is_served && self.is_between_nodes {
            credentials.check_mutual(now)?;
        }
        let connector = self.is_between_nodes.then(|| credentials.connector()).transpose()?;
        Ok(Loaded { inputs, credentials, acceptor, connector })
    }
}

/// One generation of a listener's stores.
pub(super) struct Loaded {
    inputs: Inputs,
    credentials: Credentials,
    pub(super) acceptor: Option<Acceptor>,
    connector: Option<Connector>,
}

/// The TLS state of one listener.
pub(crate) struct ListenerTls {
    pub(super) usage: Usage,
    pub(super) current: ArcSwap<Loaded>,
    pub(super) handshakes: Handshakes,
    /// Held during a reload, so that an older one cannot overwrite a newer one.
    reloading: Mutex<()>,
    /// Why the latest reload failed, if it did.
    failure: Mutex<Option<ConfigError>>,
}

/// The state of a listener's certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsView {
    /// The listener's name.
    pub listener: String,
    /// The days until the first certificate of the chain expires; `None` without a certificate.
    pub days_left: Option<f64>,
    /// Whether the stores have changed in a way that cannot be loaded.
    pub has_failed_reload: bool,
    /// Why clients that compare host names reject the certificate, if they do.
    pub host_mismatch: Option<String>,
    /// The number of failed handshakes.
    pub failed_handshakes: u64,
}

impl TlsView {
    /// The days left, if they are few enough for a warning.
    #[must_use]
    pub fn expires_soon(&self) -> Option<f64> {
        self.days_left.filter(|days| *days < WARNING_DAYS)
    }
}

impl ListenerTls {
    pub(super) fn load(usage: Usage, settings: &Settings) -> Result<Self, ConfigError> {
        let current = ArcSwap::from_pointee(usage.decode(usage.read_inputs(settings)?)?);
        let (handshakes, reloading, failure) = Default::default();
        Ok(Self { usage, current, handshakes, reloading, failure })
    }

    pub(super) fn name(&self) -> &str {
        &self.usage.name
    }

    /// Returns a function that yields the current configuration for connections to other nodes;
    /// `None` if nodes do not use this listener.
    pub(super) fn connector(self: &Arc<Self>) -> Option<impl Fn() -> Connector + use<>> {
        let (listener, first) = (Arc::clone(self), self.current.load().connector.clone()?);
        Some(move || listener.current.load().connector.as_ref().unwrap_or(&first).clone())
    }

    /// The certificate in PEM that clients must trust, if the stores have it.
    pub(crate) fn authority(&self) -> Option<String> {
        self.current.load().credentials.authority()
    }

    /// Whether every peer must present a certificate.
    pub(crate) fn requires_certificate(&self) -> bool {
        self.current.load().credentials.requires_client_certificate()
            && !self.usage.accepts_plaintext
    }

    /// The next generation under `settings`; `None` if nothing has changed. Blocks.
    pub(super) fn successor(&self, settings: &Settings) -> Result<Option<Loaded>, ConfigError> {
        let (inputs, current) = (self.usage.read_inputs(settings)?, self.current.load_full());
        if inputs == current.inputs {
            return Ok(None);
        }
        let next = self.usage.decode(inputs)?;
        next.credentials.check_replaces(&current.credentials)?;
        Ok(Some(next))
    }

    /// Switches to the next generation, if there is a usable one. `settings` is called after any
    /// earlier reload has ended. Blocks.
    pub(super) fn reload(&self, settings: impl FnOnce() -> Option<Arc<Settings>>) {
        let (_reloading, listener) = (self.reloading.lock(), self.name());
        let next = settings().map_or(Ok(None), |settings| self.successor(&settings));
        let earlier = std::mem::replace(&mut *self.failure.lock(), next.as_ref().err().cloned());
        match next {
            Ok(Some(next)) => {
                let expires = next.credentials.expiry().map(date);
                self.current.store(Arc::new(next));
                tracing::info!(listener, expires, "TLS stores reloaded");
            }
            Err(error) if earlier.as_ref() != Some(&error) => {
                tracing::warn!(listener, %error, "cannot reload TLS stores, keeping the old");
            }
            Ok(None) | Err(_) => {}
        }
    }

    pub(super) fn view(&self) -> TlsView {
        let expiry = self.current.load().credentials.expiry();
        let mismatch = self.usage.check_host(&self.current.load().credentials).err();
        TlsView {
            listener: self.name().to_owned(),
            days_left: expiry.map(|expiry| (expiry - now_seconds()) as f64 / DAY_SECONDS),
            has_failed_reload: self.failure.lock().is_some(),
            host_mismatch: mismatch.map(|error| error.to_string()),
            failed_handshakes: self.handshakes.failed(),
        }
    }
}
