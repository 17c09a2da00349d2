//! The state shared by all handles of one engine.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Handler, Message};
use ottla_broker::access::Attempt;
use ottla_broker::broker::{Broker, InProcess};
use ottla_broker::changes::{EMBEDDED, Requester};
use ottla_broker::node::Node;
use ottla_broker::partition::{PartitionActor, Refusable};
use ottla_client::{Client, ClientConfig};
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource, Subject};
use ottla_runtime::{Clock, MemoryPermit, Purpose};
use ottla_wire::base::{Principal, TopicPartition};
use tokio::sync::Notify;

use super::EngineError;
use super::clients::{COORDINATOR_TIMEOUT, Clients};
use super::routing::Router;
use super::transaction::Transactions;

/// The broker, and whether it is still running.
pub(super) struct Shared {
    node: Arc<Node>,
    /// `None` unless the broker is a node of a cluster.
    router: Option<Router>,
    /// Whose ACLs apply to the calls; `None` if they have full access.
    pub(super) principal: Option<Principal>,
    stopped: AtomicBool,
    on_stop: Notify,
    /// Runs the group calls and the transactions of the handles. Unlike `Engine::client`, the
    /// application cannot close it.
    pub(super) client: Client,
    pub(super) transactions: Transactions,
    pub(super) clients: Clients,
    #[cfg(feature = "schemas")]
    pub(super) schemas: Arc<super::registry::Schemas>,
}

impl Shared {
    pub(super) fn new(broker: &Broker, transport: InProcess, principal: Option<Principal>) -> Self {
        let node = Arc::clone(broker.node());
        let clients = Clients::new(transport);
        let router =
            broker.is_in_cluster().then(|| Router::start(&node, clients.internal_config()));
        let config = clients.config_as(principal.clone());
        #[cfg(not(feature = "schemas"))]
        node.partitions.validation().install(None);
        Self {
            #[cfg(feature = "schemas")]
            schemas: super::registry::Schemas::install(&node, clients.for_registry()),
            client: Client::from_config(ClientConfig {
                api_timeout: COORDINATOR_TIMEOUT,
                ..config
            }),
            transactions: Transactions::new(&node, &clients),
            clients,
            node,
            router,
            principal,
            stopped: AtomicBool::new(false),
            on_stop: Notify::new(),
        }
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.on_stop.notify_waiters();
        if let Some(router) = &self.router {
            router.close();
        }
    }

    /// Resolves once the engine has been stopped.
    pub(super) async fn until_stopped(&self) {
        let stop = self.on_stop.notified();
        if self.node().is_ok() {
            stop.await;
        }
    }

    /// Lets the thread of the handles' client end, although handles may outlive the engine.
    pub(super) async fn close_client(&self) {
        self.client.close().await;
        self.transactions.close();
    }

    /// The router, if the broker is a node of a cluster.
    pub(super) fn router(&self) -> Option<&Router> {
        self.router.as_ref()
    }

    /// The broker's clock.
    pub(super) fn clock(&self) -> &Clock {
        self.node.cores.clock()
    }

    /// Returns the broker, or an error if it has been stopped.
    pub(super) fn node(&self) -> Result<&Arc<Node>, EngineError> {
        if self.stopped.load(Ordering::Acquire) {
            Err(EngineError::Stopped)
        } else {
            Ok(&self.node)
        }
    }

    /// The engine as the audit log names it.
    pub(super) fn requester(&self) -> Requester {
        Requester::embedded(self.principal.as_ref())
    }

    /// Whether the engine's principal may perform `operation`.
    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let checked = self.node.access.as_ref().zip(self.attempt(operation, resource));
        checked.is_none_or(|(it, attempt)| it.decide(&self.node.image.load(), attempt).is_allowed())
    }

    /// Fails, and logs the denial, unless the engine's principal may perform `operation`.
    pub(super) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), EngineError> {
        match self.node.access.as_ref().zip(self.attempt(operation, resource)) {
            Some((control, attempt)) if !self.may(operation, resource) => {
                let code = control.deny(&self.node()?.image.load(), attempt, &EMBEDDED.0);
                let (principal, Resource { kind, name }) = (attempt.subject.principal, resource);
                let message = Some(format!("{principal} lacks {operation} on {kind} {name}"));
                Err(EngineError::Refused { code, message })
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::check`] for a topic, with the same operation on the cluster as an alternative.
    pub(super) fn check_topic_or_cluster(
        &self,
        operation: Operation,
        topic: &str,
    ) -> Result<(), EngineError> {
        match self.may(operation, Resource::CLUSTER) {
            true => Ok(()),
            false => self.check(operation, Resource::topic(topic)),
        }
    }

    fn attempt<'a>(&'a self, operation: Operation, resource: Resource<'a>) -> Option<Attempt<'a>> {
        let subject =
            Subject { principal: self.principal.as_ref()?, host: Ipv4Addr::LOCALHOST.into() };
        Some(Attempt { subject, operation, resource })
    }

    /// Returns the broker even if the engine is stopping, for work that the stop waits for.
    pub(super) fn node_until_shutdown(&self) -> &Arc<Node> {
        &self.node
    }

    /// Reserves `bytes` from the broker's memory budget, waiting if necessary, under the same
    /// limits as network requests.
    pub(super) async fn admit(&self, bytes: usize) -> Result<MemoryPermit, EngineError> {
        self.check_size(bytes)?;
        Ok(self.node.budget.take(Purpose::Request, bytes).await)
    }

    /// Checks that the engine is running and that a request of `bytes` is not too large for it.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), EngineError> {
        let limit = usize::try_from(self.node()?.settings.socket_request_max_bytes).unwrap_or(0);
        if bytes > limit { Err(EngineError::TooLarge { bytes, limit }) } else { Ok(()) }
    }

    /// Sends a message to a partition, or rejects it if it cannot be delivered.
    pub(super) fn deliver<M>(&self, partition: &TopicPartition, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        let image = self.node.image.load();
        let topic = image.topic(&partition.topic);
        match topic.zip(image.partition(&partition.topic, partition.partition)) {
            Some((topic, found)) => {
                let missing =
                    PartitionError::NotLeader { leader: found.leader, epoch: found.leader_epoch };
                self.node.partitions.send_to(topic.id, partition, message, missing);
            }
            None => message.refuse(PartitionError::UnknownPartition),
        }
    }
}
