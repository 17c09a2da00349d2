//! The web console, the schema registry and the HTTP API, inside an actix-web application.
//! Needs the feature `http`.
//!
//! ```no_run
//! use actix_web::{App, HttpServer};
//!
//! # #[actix::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let engine = ottla::Engine::builder().start().await?;
//! let http = engine.http();
//! let server = HttpServer::new(move || App::new().service(http.scope("/kafka")));
//! server.bind("127.0.0.1:8080")?.run().await?;
//! # Ok(())
//! # }
//! ```
//!
//! An engine with the setting `ottla.http.listener` also serves them on a port of its own.

#[cfg(feature = "connect")]
mod connect;
mod history;
mod node;

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::OnceLock;

use ottla_broker::broker::{Broker, Gateway, HttpTls};
pub use ottla_http::User;
use ottla_http::{Api, Server, handshakes};

use self::node::EngineNode;
use crate::{Engine, StartError};

/// The HTTP routes of an engine. Clones share their state, and can be sent to a server's workers.
#[derive(Clone)]
pub struct Http(Api);

impl Http {
    /// The service for all paths below `prefix`, such as `/kafka`; the console is at the prefix
    /// itself. The engine's logins, ACLs and `ottla.http.*` settings apply. Without logins or an
    /// authorizer, whoever reaches the service has full access.
    #[must_use]
    pub fn scope(&self, prefix: &str) -> actix_web::Scope {
        self.0.scope(prefix)
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Http")
    }
}

/// The HTTP state of one engine.
pub(crate) struct Service {
    gateway: Gateway,
    api: OnceLock<Api>,
    server: Option<Server>,
}

impl Service {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self { gateway: Gateway::new(broker), api: OnceLock::new(), server: None }
    }

    pub(crate) async fn stop(&mut self) {
        if let Some(server) = self.server.take() {
            server.stop().await;
        }
    }
}

fn api(engine: &Engine) -> Api {
    let node = EngineNode::new(engine, engine.http.gateway.clone());
    let api = Api::builder(node, node::options(engine)).routes(ottla_http::all_routes());
    let api = api.part(history::recorder(engine));
    let api = api.part(engine.internal_registry());
    #[cfg(feature = "connect")]
    let api = connect::worker(engine).into_iter().fold(api, |api, worker| api.part(worker));
    api.build()
}

impl Engine {
    /// Returns the console, the schema registry and the HTTP API, for mounting in an application.
    #[must_use]
    pub fn http(&self) -> Http {
        Http(self.http.api.get_or_init(|| api(self)).clone())
    }

    /// The URL of `ottla.http.listener` for clients on this machine, if that listener is open.
    #[must_use]
    pub fn http_url(&self) -> Option<String> {
        let mut address = self.http.server.as_ref()?.address();
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Some(format!("{}://{address}", if self.uses_https() { "https" } else { "http" }))
    }

    fn uses_https(&self) -> bool {
        self.broker_node().settings.http_listener.as_ref().is_some_and(|it| it.protocol.uses_tls())
    }

    /// Opens `ottla.http.listener`, if it is set.
    pub(crate) async fn listen_for_http(&mut self) -> Result<(), StartError> {
        let Some(socket) = Gateway::bind(&self.broker_node().settings).await? else {
            return Ok(());
        };
        let tls = self.uses_https().then(|| HttpTls::of(self.broker_node()));
        let tls =
            tls.map(|it| handshakes(async move |stream, peer| it.handshake(stream, peer).await));
        let server = Server::start(self.http().0, socket, tls).map_err(StartError::Cores)?;
        server.list_under(&self.broker_node().supervisor);
        self.warn_of_exposure(server.address());
        self.http.gateway.advertise(server.address());
        self.http.server = Some(server);
        let url = self.http_url().unwrap_or_default();
        tracing::info!("console, schema registry and HTTP API at {url}");
        Ok(())
    }

    fn warn_of_exposure(&self, address: SocketAddr) {
        let (gateway, is_local) = (&self.http.gateway, address.ip().to_canonical().is_loopback());
        let warning = match gateway.requires_login() {
            true if gateway.login_methods().is_empty() => {
                "nobody can log in: add a SASL listener, or use https:// with ssl.client.auth"
            }
            true if !is_local && !self.uses_https() => "passwords are not encrypted: use https://",
            false if !is_local => "other machines have full access: listen on 127.0.0.1",
            _ => return,
        };
        tracing::warn!("ottla.http.listener: {warning}");
    }
}
