//! A client's broker connections and its cached cluster metadata.

use std::cell::{Cell, Ref, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_wire::base::{Backoff, BrokerId, HashMap, TopicName, TopicPartition};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::config::ClientConfig;
use super::connection::Connection;
use super::error::ClientError;
use crate::machine::{Endpoint, LeaderHint, Metadata, RefreshSchedule};
use crate::staggered::first_success;

/// After this many stale answers, another broker is asked. One that is cut off from its cluster
/// responds for ever, with what it knew. A change at every request would instead let the metadata
/// go back and forth while the brokers are a moment apart. Only a timeout, or a leader that is
/// named again after it has failed, makes the client change at once.
const MAX_STALE_ANSWERS: u8 = 3;

/// For this long after a correction, failures may stem from requests that were sent before it.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The kind of listener that a client connects to, with its code in DescribeCluster (KIP-919).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndpointType {
    Broker = 1,
    Controller = 2,
}

/// The destination of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// Any broker.
    Any,
    /// The broker that accepts requests for the controller.
    Controller,
    /// The broker with this id.
    Broker(BrokerId),
    /// The leader of this partition.
    Leader(TopicPartition),
    /// The coordinator of this group.
    Coordinator(String),
}

/// Selects one of the connections to a broker. Responses arrive in request order, so a slow request
/// would block the requests behind it on a shared connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    /// Requests that get an immediate response.
    #[default]
    Main,
    /// Fetch requests, which wait for records.
    Fetch,
    /// Requests to join a group, which wait for the other members.
    Group,
}

/// What a coordinator is found by, with its code in FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum KeyType {
    Group = 0,
    Transaction = 1,
}

/// The connection to one address, if any, and its reconnect backoff state.
#[derive(Default)]
struct Slot {
    connection: Option<Rc<Connection>>,
    failures: u32,
    retry_at: Option<Instant>,
}

/// Where a connection leads.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Peer {
    Address(String, u16),
    /// A broker that is reached through the node in this process.
    Node(BrokerId),
}

impl From<&Endpoint> for Peer {
    fn from(endpoint: &Endpoint) -> Self {
        Self::Address(endpoint.host.clone(), endpoint.port)
    }
}

/// The connection and reconnect backoff state for each peer and `Lane` (the class of requests that
/// the connection carries).
type Slots = HashMap<(Peer, Lane), Rc<Mutex<Slot>>>;

/// One client's view of the cluster. Lives on one thread, shared by the tasks of one actor.
pub(crate) struct Cluster {
    config: ClientConfig,
    endpoint_type: EndpointType,
    metadata: RefCell<Metadata>,
    slots: RefCell<Slots>,
    coordinators: RefCell<HashMap<(KeyType, String), BrokerId>>,
    /// The address that requests for any broker try first.
    preferred: RefCell<Option<Endpoint>>,
    /// How often the answers from that address have proved wrong, or have not come.
    stale_answers: Cell<u8>,
    /// When a correction or a leader hint last changed the metadata.
    corrected_at: Cell<Option<Instant>>,
}

impl Cluster {
    pub(crate) fn new(config: ClientConfig) -> Rc<Self> {
        Self::with_endpoints(config, EndpointType::Broker)
    }

    /// With [`EndpointType::Controller`], the controllers take the place of the brokers.
    pub(crate) fn with_endpoints(config: ClientConfig, endpoint_type: EndpointType) -> Rc<Self> {
        Rc::new(Self {
            config,
            endpoint_type,
            metadata: RefCell::default(),
            slots: RefCell::default(),
            coordinators: RefCell::default(),
            preferred: RefCell::default(),
            stale_answers: Cell::new(0),
            corrected_at: Cell::new(None),
        })
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.config
    }

    pub(crate) fn metadata(&self) -> Ref<'_, Metadata> {
        self.metadata.borrow()
    }

    pub(crate) fn refresh_schedule(&self) -> RefreshSchedule {
        RefreshSchedule::new(self.config.retry_backoff, self.config.metadata_max_age)
    }

    /// Notes that a leader or a coordinator was not where a broker said.
    pub(crate) fn note_stale_answer(&self) {
        self.stale_answers.set(self.stale_answers.get() + 1);
        if self.stale_answers.get() >= MAX_STALE_ANSWERS {
            self.prefer_next_broker();
        }
    }

    fn note_correction(&self) {
        self.stale_answers.set(0);
        self.corrected_at.set(Some(Instant::now()));
    }

    fn prefer_next_broker(&self) {
        self.stale_answers.set(0);
        let (metadata, mut preferred) = (self.metadata(), self.preferred.borrow_mut());
        let mut known: Vec<_> = metadata.brokers().map(|(_, endpoint)| endpoint.clone()).collect();
        if known.is_empty() {
            known.extend(self.config.endpoints());
        }
        let current = known.iter().position(|it| Some(it) == preferred.as_ref()).unwrap_or(0);
        if let Some(next) = known.get(current + 1).or(known.first()) {
            *preferred = Some(Endpoint::clone(next));
        }
    }

    /// Applies a leader hint, the partition's current leader as a broker named it in a response, to
    /// the cached metadata. Returns whether the metadata changed.
    pub(crate) fn apply_leader_hint(&self, hint: &LeaderHint) -> bool {
        let has_changed = self.metadata.borrow_mut().apply_hint(hint);
        if has_changed {
            self.note_correction();
        }
        has_changed
    }

    /// Sends a request in the highest version up to `max` that both sides support. `build` creates
    /// the request for that version.
    pub(crate) async fn call<R: Request>(
        &self,
        route: &Route,
        max: i16,
        timeout: Duration,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        self.call_on(Lane::Main, route, max, timeout, build).await
    }

    /// Like [`call`](Self::call), but `lane` selects which of the connections to the broker carries
    /// the request.
    pub(crate) async fn call_on<R: Request>(
        &self,
        lane: Lane,
        route: &Route,
        max: i16,
        timeout: Duration,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection_on(lane, route).await?;
        let version = connection.version::<R>(max)?;
        connection.call(version, &build(version), timeout).await
    }

    /// Like [`call`](Self::call), for a request that only some versions can express. Fails with
    /// [`ClientError::Unsupported`] if the broker has none of `versions`.
    pub(crate) async fn call_within<R: Request>(
        &self,
        route: &Route,
        versions: RangeInclusive<i16>,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(route).await?;
        let first = R::VERSIONS.min.max(*versions.start());
        let last = R::VERSIONS.max.min(*versions.end());
        let version = connection.version_within::<R>(first, last)?;
        connection.call(version, &build(version), self.config.request_timeout).await
    }

    /// Like [`call`](Self::call), to any reachable broker.
    async fn call_any<R: Request>(
        &self,
        max: i16,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.any().await?;
        let version = connection.version::<R>(max)?;
        let response = connection.call(version, &build(version), self.config.request_timeout).await;
        if matches!(response, Err(ClientError::TimedOut)) {
            self.prefer_next_broker();
        }
        response
    }

    /// Resolves a route and returns the connection to that broker.
    pub(crate) async fn connection(&self, route: &Route) -> Result<Rc<Connection>, ClientError> {
        self.connection_on(Lane::Main, route).await
    }

    pub(crate) async fn connection_on(
        &self,
        lane: Lane,
        route: &Route,
    ) -> Result<Rc<Connection>, ClientError> {
        if self.endpoint_type == EndpointType::Controller && self.metadata().controller().is_none()
        {
            self.refresh_controllers().await?;
        }
        let broker = match route {
            Route::Any => return self.any().await,
            Route::Broker(broker) => *broker,
            // The node in this process serves the reads, so it must have seen the writes.
            Route::Controller if self.config.transport.local_node().is_some() => {
                return self.any().await;
            }
            Route::Controller => self.controller().await?,
            Route::Leader(partition) => self.leader(partition).await?,
            Route::Coordinator(group) => self.coordinator(group).await?,
        };
        if self.config.transport.local_node().is_some() {
            return self.connect(lane, Peer::Node(broker)).await;
        }
        let known = self.metadata().endpoint(broker).is_some();
        if !known {
            self.refresh(Some(&[]), false).await?;
        }
        let endpoint = self.metadata().endpoint(broker).cloned().ok_or(ClientError::NotKnown)?;
        let connection = self.connect(lane, Peer::from(&endpoint)).await?;
        if *route == Route::Controller {
            // Reads follow a write to its broker, because the others may not have it yet.
            self.preferred.replace(Some(endpoint));
        }
        Ok(connection)
    }

    /// Connects to any reachable broker: known brokers first, then the bootstrap servers.
    async fn any(&self) -> Result<Rc<Connection>, ClientError> {
        if let Some(node) = self.config.transport.local_node() {
            return self.connect(Lane::Main, Peer::Node(node.id())).await;
        }
        let mut endpoints: Vec<Endpoint> =
            self.metadata().brokers().map(|(_, endpoint)| endpoint.clone()).collect();
        let mut bootstrap: Vec<Endpoint> = self.config.endpoints().collect();
        if let Some(preferred) = &*self.preferred.borrow() {
            endpoints.sort_by_key(|it| it != preferred);
            bootstrap.sort_by_key(|it| it != preferred);
        }
        for endpoint in bootstrap {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        let attempts = endpoints.iter().map(|endpoint| async move {
            self.connect(Lane::Main, endpoint.into()).await.map(|connection| (endpoint, connection))
        });
        let (endpoint, connection) =
            first_success(attempts).await.ok_or(ClientError::NoAddress)??;
        if endpoints.first() != Some(endpoint) {
            self.preferred.replace(Some(endpoint.clone()));
        }
        Ok(connection)
    }

    async fn connect(&self, lane: Lane, peer: Peer) -> Result<Rc<Connection>, ClientError> {
        let slot = Rc::clone(self.slots.borrow_mut().entry((peer.clone(), lane)).or_default());
        // Concurrent callers wait for the first caller's connection attempt.
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.connection.as_ref().filter(|c| !c.is_closed()) {
            return Ok(Rc::clone(connection));
        }
        slot.connection = None;
        if let Some(at) = slot.retry_at.take() {
            tokio::time::sleep_until(at).await;
        }
        let made =
            tokio::time::timeout(self.config.connect_timeout, self.open_connection(peer)).await;
        match made.unwrap_or(Err(ClientError::TimedOut)) {
            Ok(connection) => {
                let connection = Rc::new(connection);
                slot.connection = Some(Rc::clone(&connection));
                slot.failures = 0;
                Ok(connection)
            }
            Err(error) => {
                let (initial, max) =
                    (self.config.reconnect_backoff, self.config.reconnect_backoff_max);
                slot.retry_at =
                    Some(Instant::now() + Backoff { initial, max }.delay(slot.failures + 1));
                slot.failures = slot.failures.saturating_add(1).min(16);
                Err(error)
            }
        }
    }

    /// Opens a connection of the caller's own, through the node in this process.
    pub(crate) async fn dedicated(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        let opening = self.open_connection(Peer::Node(broker));
        let opened = tokio::time::timeout(self.config.connect_timeout, opening).await;
        opened.unwrap_or(Err(ClientError::TimedOut))
    }

    /// Makes the next request through the node in this process use a new connection to `broker`.
    /// Requests in flight on the old one continue.
    pub(crate) fn reconnect(&self, broker: BrokerId) {
        self.slots.borrow_mut().remove(&(Peer::Node(broker), Lane::Main));
    }

    async fn open_connection(&self, peer: Peer) -> Result<Connection, ClientError> {
        let ClientConfig { transport, client_id, request_timeout, .. } = &self.config;
        match peer {
            Peer::Address(host, port) => {
                Connection::connect(&**transport, &host, port, client_id, *request_timeout).await
            }
            Peer::Node(broker) => {
                let node = transport.local_node().ok_or(ClientError::NotKnown)?;
                node.open(broker, client_id, *request_timeout).await
            }
        }
    }

    /// Refreshes the metadata of the given topics, or of all topics. Returns the topics that the
    /// broker could not describe, with their error codes.
    pub(crate) async fn refresh(
        &self,
        topics: Option<&[TopicName]>,
        create: bool,
    ) -> Result<Vec<(TopicName, i16)>, ClientError> {
        if self.endpoint_type == EndpointType::Controller && topics.is_some_and(<[_]>::is_empty) {
            return self.refresh_controllers().await.map(|()| Vec::new());
        }
        let wanted = topics.map(|topics| {
            let named = topics.iter().map(|topic| {
                let name = StrBytes::from_string(topic.to_string()).into();
                MetadataRequestTopic::default().with_name(Some(name))
            });
            named.collect::<Vec<_>>()
        });
        let build = |version: i16| {
            // In version 0, an empty list means all topics.
            let every = (version == 0).then(Vec::new);
            let wanted = wanted.clone().or(every);
            let request = MetadataRequest::default().with_topics(wanted);
            // Metadata requests before version 4 lack the `allow_auto_topic_creation` field.
            if version >= 4 { request.with_allow_auto_topic_creation(create) } else { request }
        };
        let response = match (self.call_any(12, build).await, topics) {
            // Producers and consumers repeat a failed refresh, but report the error of a topic. So
            // a failed login reaches the application at once, not as a timeout.
            (Err(ClientError::Refused(code)), Some(named @ [_, ..])) => {
                return Ok(named.iter().map(|topic| (topic.clone(), code.code())).collect());
            }
            (response, _) => response?,
        };
        Ok(self.metadata.borrow_mut().update(&response, topics.is_none()))
    }

    /// Learns the controllers, which serve no Metadata request. Requests for any of them then go
    /// to the active one first, because Kafka's others refuse some.
    async fn refresh_controllers(&self) -> Result<(), ClientError> {
        let build =
            |_| DescribeClusterRequest::default().with_endpoint_type(self.endpoint_type as i8);
        let response = self.call_any(i16::MAX, build).await;
        // A controller that is still starting closes the connection.
        if matches!(response, Err(ClientError::Disconnected)) {
            self.prefer_next_broker();
        }
        let response = response?;
        ClientError::check(response.error_code)?;
        let controllers = response.brokers.into_iter().map(|it| {
            let node = MetadataResponseBroker::default().with_node_id(it.broker_id);
            node.with_host(it.host).with_port(it.port)
        });
        let described = MetadataResponse::default()
            .with_cluster_id(Some(response.cluster_id))
            .with_controller_id(response.controller_id)
            .with_brokers(controllers.collect());
        let mut metadata = self.metadata.borrow_mut();
        metadata.update(&described, false);
        if let Some(active) = metadata.controller().and_then(|id| metadata.endpoint(id)) {
            self.preferred.replace(Some(active.clone()));
        }
        Ok(())
    }

    /// Like [`refresh`](Self::refresh), for topics whose metadata is missing or has proved wrong.
    pub(crate) async fn correct(
        &self,
        topics: &[TopicName],
        create: bool,
    ) -> Result<Vec<(TopicName, i16)>, ClientError> {
        let cached = || Vec::from_iter(topics.iter().map(|it| self.metadata().topic(it).cloned()));
        let before = cached();
        let failed = self.refresh(Some(topics), create).await?;
        let has_settled = self.corrected_at.get().is_none_or(|at| at.elapsed() >= SETTLING_TIME);
        if cached() != before {
            self.note_correction();
        } else if failed.is_empty() && has_settled {
            // The same leaders again, although a request has just failed. It may have few retries.
            self.prefer_next_broker();
        } else {
            self.note_stale_answer();
        }
        Ok(failed)
    }

    async fn controller(&self) -> Result<BrokerId, ClientError> {
        if self.metadata().controller().is_none() {
            self.refresh(Some(&[]), false).await?;
        }
        self.metadata().controller().ok_or(ClientError::NotKnown)
    }

    async fn leader(&self, partition: &TopicPartition) -> Result<BrokerId, ClientError> {
        if self.metadata().leader(partition).is_none() {
            let failed = self.refresh(Some(&[TopicName::clone(&partition.topic)]), false).await?;
            failed.first().map_or(Ok(()), |(_, code)| ClientError::check(*code))?;
        }
        self.metadata().leader(partition).ok_or(ClientError::NotKnown)
    }

    /// Finds the coordinator of a group.
    pub(crate) async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(KeyType::Group, group).await
    }

    /// Finds the coordinator of a transactional id.
    pub(crate) async fn transaction_coordinator(&self, id: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(KeyType::Transaction, id).await
    }

    /// Invalidates the cached coordinator of a transactional id.
    pub(crate) fn forget_transaction_coordinator(&self, id: &str) {
        self.coordinators.borrow_mut().remove(&(KeyType::Transaction, id.to_owned()));
        self.note_stale_answer();
    }

    async fn find_coordinator(&self, kind: KeyType, name: &str) -> Result<BrokerId, ClientError> {
        let entry = (kind, name.to_owned());
        let known = self.coordinators.borrow().get(&entry).copied();
        if let Some(known) = known.filter(|broker| self.metadata().endpoint(*broker).is_some()) {
            return Ok(known);
        }
        if self.metadata().brokers().next().is_none() {
            self.refresh(Some(&[]), false).await?;
        }
        let key = StrBytes::from_string(name.to_owned());
        let request = || FindCoordinatorRequest::default().with_key_type(kind as i8);
        let build = |version: i16| match version {
            0..4 => request().with_key(key.clone()),
            _ => request().with_coordinator_keys(vec![key.clone()]),
        };
        let response = self.call_any(i16::MAX, build).await?;
        let (code, broker, host, port) = match response.coordinators.first() {
            Some(found) => (found.error_code, found.node_id, &found.host, found.port),
            None => (response.error_code, response.node_id, &response.host, response.port),
        };
        ClientError::check(code)?;
        let broker = BrokerId(broker.0);
        // The broker may be back at another address, and nothing else may refresh the metadata.
        if let Ok(port) = u16::try_from(port) {
            let endpoint = Endpoint { host: host.to_string(), port };
            self.metadata.borrow_mut().set_endpoint(broker, endpoint);
        }
        self.coordinators.borrow_mut().insert(entry, broker);
        Ok(broker)
    }

    /// Whether a failed call is worth retrying. A connect error is not retried if no broker is
    /// known yet: the bootstrap addresses may be wrong, and the caller should be told.
    pub(crate) fn should_retry(&self, error: &ClientError) -> bool {
        let no_broker_known = || self.metadata().brokers().next().is_none();
        let is_connect_error = matches!(error, ClientError::Connect { .. });
        error.is_retriable() && !(is_connect_error && no_broker_known())
    }

    /// Invalidates the cached broker of a route that led to the wrong one.
    pub(crate) fn invalidate(&self, route: &Route) {
        match route {
            Route::Leader(partition) => self.metadata.borrow_mut().forget(&partition.topic),
            Route::Coordinator(group) => {
                self.coordinators.borrow_mut().remove(&(KeyType::Group, group.clone()));
            }
            Route::Controller => self.metadata.borrow_mut().forget_controller(),
            Route::Any | Route::Broker(_) => return,
        }
        self.note_stale_answer();
    }
}
