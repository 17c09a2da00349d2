//! The transport of the clients that run in a broker's own process.
//!
//! Requests to this broker pass through channels to the ordinary handlers, so ACLs, quotas and the
//! memory budget apply. Other brokers are reached over the node's connections, after a delegation.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, ready};
use kafka_protocol::error::ResponseError;
use ottla_client::{ByteStream, ClientError, Connection, LocalNode, Transport};
use ottla_coordinator::group::EngineRun;
use ottla_runtime::watch;
use ottla_wire::base::{BrokerId, Principal};

use super::Broker;
use crate::changes::EMBEDDED;
use crate::interbroker::{ConnectError, Connector};
use crate::node::Node;
use crate::protocol::{ConnectionInfo, EmbeddedClient, Listener, SecurityProtocol, Server};
use crate::requests::delegation;

/// Connects a client to the broker in its process, and through it to the cluster. It does not keep
/// a stopped broker's resources alive.
#[derive(Clone)]
pub struct InProcess {
    node: Weak<Node>,
    server: Weak<Server>,
    /// Has the name of the listener whose addresses the client is shown.
    listener: Arc<Listener>,
    client: EmbeddedClient,
    has_ended: watch::Receiver<bool>,
    /// Replaces the node's own way to other brokers.
    connector: Option<Connector>,
}

impl InProcess {
    /// A transport with full access. All transports of one start belong to the same run.
    #[must_use]
    pub fn new(broker: &Broker) -> Self {
        let node = &broker.node;
        let between_brokers = &node.settings.inter_broker_listener_name;
        let names = || broker.listeners().iter().map(|listener| &listener.name);
        let name = names().find(|name| *name == between_brokers).or(names().next());
        let listener = Listener {
            name: name.unwrap_or(between_brokers).clone(),
            protocol: SecurityProtocol::Plaintext,
            bound: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            advertised_host: EMBEDDED.1.to_owned(),
            advertised_port: 0,
            max_connections: usize::MAX,
        };
        let run = EngineRun { node: node.broker_id, nonce: node.incarnation_id.as_u64_pair().1 };
        Self {
            node: Arc::downgrade(node),
            server: broker.server.as_ref().map_or_else(Weak::new, Arc::downgrade),
            listener: Arc::new(listener),
            client: EmbeddedClient { principal: Principal::ANONYMOUS.into_node(), run, host: None },
            has_ended: broker.has_ended.subscribe(),
            connector: None,
        }
    }

    /// The same transport with the rights and quotas of `principal`, on every node.
    #[must_use]
    pub fn acting_as(&self, principal: Principal) -> Self {
        Self { client: EmbeddedClient { principal, ..self.client }, ..self.clone() }
    }

    /// The same transport for a principal who connects from `host`.
    #[must_use]
    pub fn at_host(mut self, host: IpAddr) -> Self {
        self.client.host = Some(host);
        self
    }

    /// The same transport, reaching other brokers through `connector`.
    #[must_use]
    pub fn through(self, connector: Connector) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// The run that this transport's group members and transactions belong to.
    #[must_use]
    pub fn run(&self) -> EngineRun {
        self.client.run
    }

    async fn open_local(
        &self,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let info = ConnectionInfo::new(self.listener.bound, Arc::clone(&self.listener));
        info.serve_embedded(self.client.clone());
        let end = self.server.upgrade().ok_or(ClientError::Closed)?.connect_in_process(info);
        Connection::in_process(end.requests, end.responses, client_id, timeout).await
    }

    async fn open_remote(
        &self,
        broker: BrokerId,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let (connector, mut changes) = {
            let node = self.node.upgrade().ok_or(ClientError::Closed)?;
            let connector = self.connector.as_ref().unwrap_or(node.brokers.connector());
            (connector.clone(), node.image_changes.subscribe())
        };
        let epoch = connector.live_epoch(broker).ok_or(ClientError::NotKnown)?;
        let watched = connector.clone();
        // Requests to a fenced broker fail at once instead of at their timeout.
        let mut fenced = Box::pin(async move {
            while watched.live_epoch(broker) == Some(epoch) && changes.changed().await.is_ok() {}
        });
        let mut connection = tokio::select! {
            biased;
            () = &mut fenced => return Err(ClientError::Disconnected),
            opened = connector.open(broker, client_id, timeout) => match opened {
                Err(ConnectError::NoListener(_)) => {
                    return Err(ClientError::Refused(ResponseError::ListenerNotFound));
                }
                opened => opened?,
            },
        };
        connection.close_after(fenced);
        let principal = &self.client.principal;
        if !delegation::request(&connection, &self.client, timeout).await? && !principal.is_node() {
            tracing::warn!(
                %broker,
                %principal,
                "the broker does not accept requests on behalf of a principal: it runs an earlier \
                 release, or does not recognise this engine as a node"
            );
            return Err(ClientError::NotKnown);
        }
        Ok(connection)
    }
}

impl LocalNode for InProcess {
    fn id(&self) -> BrokerId {
        self.run().node
    }

    fn open<'a>(
        &'a self,
        broker: BrokerId,
        client_id: &'a str,
        timeout: Duration,
    ) -> LocalBoxFuture<'a, Result<Connection, ClientError>> {
        Box::pin(async move {
            let mut has_ended = self.has_ended.clone();
            if *has_ended.borrow() {
                return Err(ClientError::Closed);
            }
            let mut connection = match broker == self.id() {
                true => self.open_local(client_id, timeout).await?,
                false => self.open_remote(broker, client_id, timeout).await?,
            };
            connection.close_after(async move { drop(has_ended.wait_for(|it| *it).await) });
            Ok(connection)
        })
    }

    fn id_suffix(&self) -> String {
        self.run().to_string()
    }
}

impl Transport for InProcess {
    /// Always fails: a raw stream would bypass the delegation.
    fn connect<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn local_node(&self) -> Option<&dyn LocalNode> {
        Some(self)
    }
}
