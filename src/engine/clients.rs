//! The clients of an engine, which it closes before it stops.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_broker::broker::InProcess;
use ottla_broker::changes::EMBEDDED;
use ottla_client::{Client, ClientConfig, WeakClient};
use ottla_coordinator::group::EngineRun;
use ottla_wire::base::Principal;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Engine, EngineError};

/// How long a stopping engine waits for its clients and group members.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call of the handles waits for a coordinator, which may have to be elected first.
pub(super) const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);

/// Shorter than Kafka's default, because most retries only ask this node again.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

impl Engine {
    /// Returns the client for typed topics, supervised consumers and tables. It reaches this node
    /// without a socket, so it needs no listener, and other nodes over this node's connections.
    ///
    /// It has full access, unless the engine has a [`principal`](super::EngineBuilder::principal).
    /// Every call returns a clone of the same client, which [`Engine::stop`] closes.
    ///
    /// ```
    /// # #[actix::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let engine = ottla::Engine::ephemeral().without_listener().start().await?;
    /// let orders = engine.client().topic::<String, String>("orders");
    /// orders.send("table 4", "one espresso").await?;
    /// engine.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn client(&self) -> Client {
        let shared = self.in_use();
        let mut own = shared.clients.own.lock();
        own.take_if(|client| client.is_closed());
        own.get_or_insert_with(|| shared.clients.open(shared.principal.clone())).clone()
    }

    /// Returns a new client that has the ACLs and quotas of `principal`, such as `User:billing`, on
    /// every node, as if it connected from 127.0.0.1. A name without a type is a user. The
    /// application vouches for the principal: no credentials are checked.
    ///
    /// # Errors
    /// Fails unless `authorizer.class.name` is set, because the client would have full access.
    pub fn client_as(&self, principal: &str) -> Result<Client, EngineError> {
        let (shared, principal) = (self.in_use(), parse_principal(principal));
        if shared.node()?.access.is_none() {
            let message = Some(format!("acting as {principal} needs authorizer.class.name"));
            return Err(EngineError::Refused { code: ResponseError::SecurityDisabled, message });
        }
        Ok(shared.clients.open(Some(principal)))
    }

    /// A new client with full access, which the engine closes when it stops.
    #[cfg(feature = "http")]
    pub(crate) fn internal_client(&self) -> Client {
        self.shared.clients.open(None)
    }

    /// Changes when the engine stops, which then waits until the receiver is dropped.
    #[cfg(feature = "http")]
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.shared.clients.stopping()
    }

    /// The transport and the settings of a client with full access.
    #[cfg(feature = "http")]
    pub(crate) fn client_parts(&self) -> (InProcess, ClientConfig) {
        (self.shared.clients.transport.clone(), self.shared.clients.internal_config())
    }
}

pub(super) fn parse_principal(text: &str) -> Principal {
    Principal::parse(text).unwrap_or_else(|| Principal::user(text))
}

/// The clients and group members of one engine.
pub(super) struct Clients {
    transport: InProcess,
    own: Mutex<Option<Client>>,
    all: Mutex<Vec<WeakClient>>,
    /// Closed last, because the others decode and validate records until they have finished.
    registry: OnceLock<Client>,
    /// Set when the engine stops. Each group member holds a receiver until it has left, and so
    /// does the recovery of transactions.
    stopping: watch::Sender<bool>,
}

impl Clients {
    pub(super) fn new(transport: InProcess) -> Self {
        let (own, all, registry, stopping) = Default::default();
        Self { transport, own, all, registry, stopping }
    }

    pub(super) fn run(&self) -> EngineRun {
        self.transport.run()
    }

    /// The settings of a client with full access, for code that checks the ACLs itself.
    pub(super) fn internal_config(&self) -> ClientConfig {
        ClientConfig {
            client_id: EMBEDDED.0.to_owned(),
            retry_backoff: RETRY_BACKOFF,
            transport: Arc::new(self.transport.clone()),
            // The transport ignores the address, which appears only in messages.
            ..ClientConfig::new(&format!("{}:0", EMBEDDED.1))
        }
    }

    /// Like [`Self::internal_config`], with a principal that only the audit log shows. Like any
    /// node, the client has no quotas.
    pub(super) fn config_in_name_of(&self, principal: Option<&Principal>) -> ClientConfig {
        let node = principal.cloned().unwrap_or(Principal::ANONYMOUS).into_node();
        ClientConfig {
            transport: Arc::new(self.transport.acting_as(node)),
            ..self.internal_config()
        }
    }

    /// The client of the schema registry.
    #[cfg(feature = "schemas")]
    pub(super) fn for_registry(&self) -> &Client {
        self.registry.get_or_init(|| Client::from_config(self.internal_config()))
    }

    /// The settings of a client with the ACLs and quotas of `principal`, if there is one.
    pub(super) fn config_as(&self, principal: Option<Principal>) -> ClientConfig {
        let mut config = self.internal_config();
        if let Some(principal) = principal {
            config.transport = Arc::new(self.transport.acting_as(principal));
        }
        config
    }

    fn open(&self, principal: Option<Principal>) -> Client {
        let config = self.config_as(principal);
        let (client, mut all) = (Client::from_config(config), self.all.lock());
        // Pruning only when the list would grow takes amortized constant time.
        if all.len() == all.capacity() {
            all.retain(|client| client.upgrade().is_some());
        }
        all.push(client.downgrade());
        client
    }

    /// The signal on which a group member leaves. [`Self::close`] waits until it is dropped.
    pub(super) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Lets consumers and group members finish, commit and leave, and producers flush.
    pub(super) async fn close(&self) {
        self.stopping.send_replace(true);
        // The members go first, because their subscribers may write through a client.
        let close = self.stopping.closed().then(|()| self.close_clients());
        if tokio::time::timeout(CLOSE_TIMEOUT, close).await.is_err() {
            tracing::warn!(
                "stopping before all consumers and producers have finished: records without a \
                 committed offset will be delivered again"
            );
            self.close_clients().now_or_never();
        }
        self.close_registry().await;
    }

    /// Tells the clients of a killed engine to stop. Waits only for the group members, whose
    /// handles keep the log directories locked.
    pub(super) async fn abandon(&self) {
        self.stopping.send_replace(true);
        self.close_clients().now_or_never();
        _ = tokio::time::timeout(CLOSE_TIMEOUT, self.stopping.closed()).await;
        self.close_registry().await;
    }

    async fn close_registry(&self) {
        if let Some(client) = self.registry.get() {
            _ = tokio::time::timeout(CLOSE_TIMEOUT, client.close()).await;
        }
    }

    async fn close_clients(&self) {
        let clients: Vec<Client> = self.all.lock().iter().filter_map(WeakClient::upgrade).collect();
        self.own.lock().take();
        join_all(clients.iter().map(Client::close)).await;
    }
}
