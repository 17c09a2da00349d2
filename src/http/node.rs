//! Connects the HTTP crate, which knows no broker, to an engine.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla_broker::access::Attempt;
use ottla_broker::broker::{Gateway, InProcess};
use ottla_client::ClientConfig;
use ottla_http::{
    Identity, Node, OidcOptions, Operation, Options, Proof, Resource, Secret, Verified,
};
use ottla_metadata::acl::Subject;
use ottla_wire::base::host_and_port;

use crate::Engine;

pub(super) struct EngineNode {
    gateway: Gateway,
    cluster_id: Arc<str>,
    /// The URL and the name of each listener.
    listeners: Vec<(String, String)>,
    transport: InProcess,
    config: ClientConfig,
}

impl EngineNode {
    pub(super) fn new(engine: &Engine, gateway: Gateway) -> Self {
        let (transport, config) = engine.client_parts();
        let config = ClientConfig { client_id: "ottla-http".to_owned(), ..config };
        let cluster_id = Arc::clone(&engine.broker_node().cluster_id);
        let listeners = engine.listeners().iter().map(|it| {
            let address = host_and_port(&it.advertised_host, it.advertised_port);
            (format!("{}://{address}", it.protocol.name()), it.name.clone())
        });
        Self { gateway, cluster_id, listeners: listeners.collect(), transport, config }
    }
}

impl Node for EngineNode {
    fn cluster_id(&self) -> Option<&str> {
        Some(&self.cluster_id)
    }

    fn client_config(&self, who: &Identity) -> ClientConfig {
        let transport = self.transport.acting_as(who.principal.clone()).at_host(who.address);
        ClientConfig { transport: Arc::new(transport), ..self.config.clone() }
    }

    fn listeners(&self) -> Vec<String> {
        self.listeners.iter().map(|(url, _)| url.clone()).collect()
    }

    fn authority(&self, listener: &str) -> Option<String> {
        // The caller may know a listener by another address, such as that of another node.
        let with_tls = self.listeners.iter().filter(|(url, _)| url.starts_with("SASL_SSL:"));
        let (_, name) = with_tls.min_by_key(|(url, _)| url != listener)?;
        self.gateway.authority(name)
    }

    fn requires_login(&self) -> bool {
        self.gateway.requires_login()
    }

    fn login_methods(&self) -> Vec<&'static str> {
        self.gateway.login_methods()
    }

    fn verify(&self, proof: &Proof, peer: SocketAddr) -> Option<Verified> {
        self.gateway.verify(proof, peer)
    }

    fn log_failed_login(&self, peer: SocketAddr, reason: &str) {
        self.gateway.log_failed_login(peer, reason);
    }

    fn node_with_other_groups_claim(&self) -> Option<i32> {
        self.gateway.node_with_other_groups_claim()
    }

    fn session_secret(&self) -> Option<Secret> {
        self.gateway.session_secret()
    }

    fn create_session_secret(&self) -> LocalBoxFuture<'_, Result<Secret, String>> {
        Box::pin(self.gateway.create_session_secret())
    }

    fn allows(&self, who: &Identity, operation: Operation, resource: Resource<'_>) -> bool {
        self.gateway.allows(Attempt { subject: subject(who), operation, resource })
    }

    fn log_denial(&self, who: &Identity, operation: Operation, resource: Resource<'_>) {
        self.gateway.log_denial(Attempt { subject: subject(who), operation, resource });
    }
}

fn subject(who: &Identity) -> Subject<'_> {
    Subject { principal: &who.principal, host: who.address }
}

pub(super) fn options(engine: &Engine) -> Options {
    let settings = &engine.broker_node().settings;
    let listed = settings.ottla_http_allowed_hosts.iter().flat_map(|it| it.split(','));
    let advertised = engine.listeners().iter().map(|it| it.advertised_host.as_str());
    let own = settings.http_listener.iter().map(|it| it.host.as_str());
    let url = settings.ottla_http_advertised_url.as_deref().filter(|it| !it.is_empty());
    let own = own.chain(url.and_then(|it| it.split('/').nth(2)));
    Options {
        advertised_url: url.map(|it| it.trim_end_matches('/').to_owned()),
        oidc: OidcOptions::read(|key| settings.get(key)),
        read_only: settings.ottla_http_read_only,
        export: settings.ottla_http_export_enable,
        max_body_bytes: settings.ottla_http_max_body_bytes.unsigned_abs() as usize,
        allowed_hosts: listed.chain(advertised).chain(own).map(|it| it.trim().into()).collect(),
    }
}
