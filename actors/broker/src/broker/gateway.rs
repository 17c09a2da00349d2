//! What the HTTP API needs from a broker: its socket and TLS, its users, and its authorizer.

use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak};

use ottla_client::ByteStream;
use ottla_config::{SettingError, Settings};
use ottla_metadata::{
    ConfigAlteration, ConfigOperation, ConfigResource, ResourceAlteration, ResourceType,
    SESSION_SECRET,
};
use ottla_runtime::new_id;
use ottla_sasl::{Mechanism, Proof, Secret, Verified};
use ottla_wire::base::Principal;
use tokio::net::TcpStream;

use super::{Broker, StartError, listen};
use crate::access::Attempt;
use crate::login::{ConnectionLogin, groups_claim, uses_sasl};
use crate::node::Node;
use crate::protocol::SecurityProtocol;
use crate::tls::{Tls, watch_during_start};

const LISTENER: &str = "HTTP";
const AUDIENCE: &str = "ottla.http.oidc.audience";

/// The TLS of `ottla.http.listener`, which a process without a broker can use too.
#[derive(Clone)]
pub struct HttpTls(Arc<Tls>);

impl HttpTls {
    /// Reads the stores. Blocks.
    ///
    /// # Errors
    /// A setting or a store cannot be used.
    pub fn load(settings: Settings) -> Result<Self, SettingError> {
        Ok(Self(Arc::new(Tls::load(&Arc::new(settings))?)))
    }

    /// The stores of a broker, which reloads them itself.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self(Arc::clone(&node.tls))
    }

    /// Reloads the stores whenever they change.
    pub async fn watch(&self) -> Infallible {
        watch_during_start(&self.0).await
    }

    /// Performs a handshake, and returns the stream and the certificate's user.
    pub async fn handshake(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<(Box<dyn ByteStream + Send>, Option<Principal>)> {
        let tls = self.0.listener(LISTENER)?;
        let accepted = tls.accept(Box::new(stream), peer, tokio::task::yield_now).await?;
        Some((accepted.stream, accepted.principal))
    }
}

/// A broker as the HTTP API sees it. Once the broker has stopped, it admits nobody.
#[derive(Clone)]
pub struct Gateway(Weak<Node>);

impl Gateway {
    /// The gateway to `broker`.
    #[must_use]
    pub fn new(broker: &Broker) -> Self {
        Self(Arc::downgrade(&broker.node))
    }

    /// Checks the `ottla.http.*` settings, and binds the listener if there is to be one.
    ///
    /// # Errors
    /// The settings conflict, or a required listener cannot be bound.
    pub async fn bind(settings: &Settings) -> Result<Option<TcpListener>, StartError> {
        let conflict = |key: &str, reason: &str| {
            let (value, reason) = (settings.get(key).unwrap_or_default().into(), reason.into());
            Err(StartError::Setting(SettingError::Conflict { key: key.into(), value, reason }))
        };
        let key = "ottla.http.listener";
        if settings.listeners.is_empty() {
            if settings.http_listener.is_some() {
                tracing::warn!("setting {key}: no effect on a node that is only a controller");
            }
            return Ok(None);
        }
        if settings.ottla_http_login_listener_name.is_some() && login_listener(settings).is_none() {
            return conflict("ottla.http.login.listener.name", "name a listener that uses SASL");
        }
        let Some(configured) = &settings.http_listener else { return Ok(None) };
        if settings.listeners.iter().any(|it| it.name == LISTENER) {
            return conflict(key, "its name is HTTP, so rename the Kafka listener of that name");
        }
        match listen::bind_web(configured, key).await {
            Err(error @ StartError::Listen { .. }) if !settings.ottla_http_listener_required => {
                tracing::warn!("running without the console and the HTTP API: {error}");
                Ok(None)
            }
            bound => bound.map(Some),
        }
    }

    /// Lets the broker tell its clients that the listener is open at `address`.
    pub fn advertise(&self, address: SocketAddr) {
        if let Some(node) = self.0.upgrade() {
            node.http_address.get_or_init(|| address);
        }
        if self.login_methods() == ["oidc"] {
            tracing::warn!(
                "with single sign-on, the schema registry and the HTTP API need a login, and \
                 programs have none: set {AUDIENCE}, or run `ottla configs --alter --user NAME \
                 --add-config 'SCRAM-SHA-512=[password=SECRET]'`"
            );
        }
    }

    /// Whether the broker has an authorizer, single sign-on, or a listener that authenticates.
    #[must_use]
    pub fn requires_login(&self) -> bool {
        let Some(node) = self.0.upgrade() else { return true };
        let mut listeners = node.settings.listeners.iter().chain(&node.settings.http_listener);
        node.access.is_some()
            || has_single_sign_on(&node.settings)
            || listeners.any(|it| {
                uses_sasl(it.protocol)
                    || node.tls.listener(&it.name).is_some_and(|tls| tls.requires_certificate())
            })
    }

    /// The certificate in PEM that the clients of a listener must trust, if its stores have it.
    #[must_use]
    pub fn authority(&self, listener: &str) -> Option<String> {
        self.0.upgrade()?.tls.listener(listener)?.authority()
    }

    /// Those of `oidc`, `password`, `token` and `certificate` that can be used.
    #[must_use]
    pub fn login_methods(&self) -> Vec<&'static str> {
        let Some(node) = self.0.upgrade() else { return Vec::new() };
        let (login, settings) = (begin_login(&node), node.dynamic.load());
        let mechanisms = login.iter().flat_map(|it| it.session.config().mechanisms());
        let name = |it| if it == Mechanism::OAuthBearer { "token" } else { "password" };
        let mut methods: Vec<_> = mechanisms.map(name).collect();
        methods.extend(is_set(&node.settings, AUDIENCE).then_some("token"));
        methods.sort_unstable();
        methods.dedup();
        let asks = settings.for_listener(LISTENER, "ssl.client.auth");
        let asks = asks.is_some_and(|(_, it)| !it.trim().eq_ignore_ascii_case("none"));
        methods.extend(node.tls.listener(LISTENER).filter(|_| asks).map(|_| "certificate"));
        methods.extend(has_single_sign_on(&node.settings).then_some("oidc"));
        methods
    }

    /// Checks a login, and logs a failure. Blocks for some milliseconds.
    #[must_use]
    pub fn verify(&self, proof: &Proof, peer: SocketAddr) -> Option<Verified> {
        let node = self.0.upgrade()?;
        let ticket_ms = node.settings.ottla_http_session_ms.unsigned_abs();
        let verified = begin_login(&node)?.verify(proof, peer, &node.cluster_id, ticket_ms)?;
        // Without SASL, the anonymous user has the rights of all Kafka clients and of the nodes.
        let has_sasl = login_listener(&node.settings).is_some();
        (has_sasl || !verified.principal().is_anonymous()).then_some(verified)
    }

    /// The id of a node that takes people's groups from a claim that this one does not read.
    #[must_use]
    pub fn node_with_other_groups_claim(&self) -> Option<i32> {
        let node = self.0.upgrade()?;
        groups_claim::node_with_another(&node.settings, &node.image.load()).map(|id| id.0)
    }

    /// The key that signs sessions of single sign-on, if the cluster has one.
    #[must_use]
    pub fn session_secret(&self) -> Option<Secret> {
        let node = self.0.upgrade()?;
        let (image, name) = (node.image.load(), String::new());
        let stored = image.config(&ConfigResource { kind: ResourceType::Broker, name });
        let stored = stored.and_then(|it| it.get(SESSION_SECRET)).map(String::as_str);
        let mut found = stored.into_iter().chain(node.settings.get(SESSION_SECRET));
        found.find(|it| !it.trim().is_empty()).map(Secret::new)
    }

    /// Stores a random [`Self::session_secret`], and returns once this node has one.
    ///
    /// # Errors
    /// Why the controller has not stored it.
    pub async fn create_session_secret(&self) -> Result<Secret, String> {
        const STOPPED: &str = "the broker has stopped";
        let secret = format!("{}{}", new_id().simple(), new_id().simple());
        let set = (SESSION_SECRET.to_owned(), ConfigOperation::Set(secret));
        let change = ResourceAlteration {
            kind: ResourceType::Broker.code(),
            name: String::new(),
            alteration: Ok(ConfigAlteration::Incremental(vec![set])),
        };
        let node = self.0.upgrade().ok_or(STOPPED)?;
        let mut changes = node.image_changes.subscribe();
        let results = node.controller.alter_configs(vec![change], false).await;
        drop(node);
        for result in results.map_err(|error| error.to_string())? {
            result.map_err(|error| error.to_string())?;
        }
        loop {
            if let Some(secret) = self.session_secret() {
                return Ok(secret);
            }
            changes.changed().await.map_err(|_| STOPPED)?;
        }
    }

    /// Logs a failed single sign-on, at a limited rate.
    pub fn log_failed_login(&self, peer: SocketAddr, reason: &str) {
        if let Some(node) = self.0.upgrade() {
            node.logins.sign_on_failures.log(peer, LISTENER, &reason);
        }
    }

    /// Whether the ACLs allow `attempt`.
    #[must_use]
    pub fn allows(&self, attempt: Attempt<'_>) -> bool {
        self.0.upgrade().is_some_and(|node| {
            node.access
                .as_ref()
                .is_none_or(|it| it.decide(&node.image.load(), attempt).is_allowed())
        })
    }

    /// Logs and counts that `attempt` is denied.
    pub fn log_denial(&self, attempt: Attempt<'_>) {
        if let Some(node) = self.0.upgrade()
            && let Some(control) = &node.access
        {
            control.deny(&node.image.load(), attempt, &LISTENER);
        }
    }
}

fn has_single_sign_on(settings: &Settings) -> bool {
    is_set(settings, "ottla.http.oidc.issuer")
}

fn is_set(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|it| !it.trim().is_empty())
}

/// The SASL listener whose users are valid over HTTP.
fn login_listener(settings: &Settings) -> Option<&str> {
    let wanted = settings.ottla_http_login_listener_name.as_deref();
    let names = settings.listeners.iter().filter(|it| uses_sasl(it.protocol)).map(|it| &*it.name);
    names
        .filter(|name| wanted.is_none_or(|it| it.trim().eq_ignore_ascii_case(name)))
        .min_by_key(|name| *name == settings.inter_broker_listener_name)
}

/// Single sign-on makes programs log in too, so without SASL it admits the stored SCRAM users.
fn begin_login(node: &Node) -> Option<Box<ConnectionLogin>> {
    if let Some(listener) = login_listener(&node.settings) {
        return node.logins.begin(listener, SecurityProtocol::SaslSsl, &node.image);
    }
    let has_users = node.image.load().scram_users().next().is_some();
    (has_single_sign_on(&node.settings) && has_users).then(|| node.logins.begin_scram(&node.image))
}
