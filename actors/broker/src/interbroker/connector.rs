//! Opens connections to other brokers: the one place that knows their addresses and the transport.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::ApiVersionsRequest;
use ottla_client::{ByteStream, ClientError, Connection, Login, SerialConnection, Transport};
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::timeout_with_grace;
use ottla_wire::base::BrokerId;

use crate::access::NodeToken;
use crate::controller::ControllerHandle;

/// The timeout for resolving the name, connecting and negotiating versions: three round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a broker could not be reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The broker is unknown or does not respond.
    #[error("{0}")]
    Client(ClientError),
    /// The broker has no listener with this name, the value of `inter.broker.listener.name`.
    #[error(
        "the broker has no listener {0}: set inter.broker.listener.name to a listener that all \
         brokers have"
    )]
    NoListener(String),
    /// Another node responds at the broker's address; holds a description of that node.
    #[error("{0}")]
    WrongNode(String),
}

impl From<ClientError> for ConnectError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<ConnectError> for ClientError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Client(error) => error,
            ConnectError::NoListener(_) => Self::NotKnown,
            ConnectError::WrongNode(_) => Self::Disconnected,
        }
    }
}

/// Opens connections to the brokers of this node's cluster.
#[derive(Clone)]
pub struct Connector {
    settings: Arc<Settings>,
    image: Arc<ArcSwap<MetadataImage>>,
    controller: ControllerHandle,
    /// Replaces the transport of the node's cluster.
    transport: Option<Arc<dyn Transport>>,
}

impl Connector {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        image: &Arc<ArcSwap<MetadataImage>>,
        controller: &ControllerHandle,
    ) -> Self {
        Self {
            settings: Arc::clone(settings),
            image: Arc::clone(image),
            controller: controller.clone(),
            transport: None,
        }
    }

    /// A connector that uses `transport` instead of the node's own.
    #[must_use]
    pub fn through(&self, transport: Arc<dyn Transport>) -> Self {
        Self { transport: Some(transport), ..self.clone() }
    }

    fn transport(&self) -> Result<&dyn Transport, ClientError> {
        match (&self.transport, self.controller.cluster()) {
            (Some(transport), _) => Ok(&**transport),
            (None, Some(cluster)) => Ok(cluster.broker_transport()),
            (None, None) => Err(ClientError::NotKnown),
        }
    }

    /// Connects to the inter-broker listener of `broker`. Its requests have no timeout but the one
    /// that the caller gives each.
    ///
    /// # Errors
    /// The broker is unknown or unreachable, another node responds at its address, or it has not
    /// seen this node's registration yet.
    pub async fn open(
        &self,
        broker: BrokerId,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Connection, ConnectError> {
        let connection = self.open_over(self.transport()?, broker, client_id, timeout).await?;
        match self.present_token(&connection, timeout).await? {
            true => Ok(connection),
            false => Err(ClientError::Disconnected.into()),
        }
    }

    /// Like [`Self::open`], for a connection that watches the progress of its responses.
    pub(crate) async fn connect(
        &self,
        broker: BrokerId,
        client_id: &str,
    ) -> Result<SerialConnection, ConnectError> {
        let transport = Abortive(self.transport()?);
        let connection = self.open_over(&transport, broker, client_id, CONNECT_TIMEOUT).await?;
        // The token counts as soon as the registration arrives, and these callers retry a denial.
        self.present_token(&connection, CONNECT_TIMEOUT).await?;
        Ok(SerialConnection::new(connection)?)
    }

    /// Proves that this is a node. Returns false if the peer's metadata lacks the token so far.
    async fn present_token(
        &self,
        connection: &Connection,
        timeout: Duration,
    ) -> Result<bool, ClientError> {
        let cluster = self.controller.cluster().ok_or(ClientError::NotKnown)?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name("ottla".into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into())
            .with_unknown_tagged_field(NodeToken::TAG, cluster.token.encode());
        let response = connection.call(3, &request, timeout).await?;
        Ok(!response.unknown_tagged_fields.contains_key(&NodeToken::TAG))
    }

    async fn open_over(
        &self,
        transport: &dyn Transport,
        broker: BrokerId,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Connection, ConnectError> {
        let (image, listener) = (self.image.load_full(), &self.settings.inter_broker_listener_name);
        let endpoint = image.broker(broker).ok_or(ClientError::NotKnown)?.endpoint(listener);
        let endpoint = endpoint.ok_or_else(|| ConnectError::NoListener(listener.to_string()))?;
        let opening =
            Connection::connect(transport, &endpoint.host, endpoint.port, client_id, timeout);
        let connection =
            timeout_with_grace(timeout, opening).await.ok_or(ClientError::TimedOut)??;
        // A stale name may lead to another node, or to a cluster with topics of the same names.
        let cluster = self.controller.cluster().ok_or(ClientError::NotKnown)?;
        cluster.verify_broker(&connection, broker).map_err(ConnectError::WrongNode)?;
        Ok(connection)
    }

    /// The epoch of the registration of `broker`; `None` if it is unknown or fenced.
    pub(crate) fn live_epoch(&self, broker: BrokerId) -> Option<i64> {
        let image = self.image.load();
        image.broker(broker).filter(|_| image.is_alive(broker)).map(|it| it.epoch)
    }
}

/// A transport whose connections are reset when they are dropped. A transaction marker that arrived
/// late could end the producer's next transaction.
struct Abortive<'a>(&'a dyn Transport);

impl Transport for Abortive<'_> {
    fn login(&self) -> Option<&Arc<Login>> {
        self.0.login()
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        self.0.connect_abortive(host, port)
    }
}

#[cfg(test)]
#[path = "connector_tests.rs"]
mod tests;
