//! The engine's connections to the brokers' inter-broker listeners.
//!
//! A broker pipelines only Produce requests, so those share one connection. Every other request has
//! a connection to itself while it runs, because a long poll would block the next one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::Request;
use ottla_broker::changes::EMBEDDED;
use ottla_broker::interbroker::{ConnectError, Connector};
use ottla_client::{ClientError, Connection};
use ottla_wire::base::{BrokerId, HashMap};
use tokio::sync::{Mutex, Notify, Semaphore};

use super::leaders::Leaders;
use crate::engine::EngineError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a response may take beyond the time that the request asks the broker to wait.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of concurrent [`Connections::call`]s per broker.
const MAX_CALLS: usize = 8;

/// The maximum number of unused connections kept open per broker.
const MAX_IDLE: usize = 12;

/// The connections to all brokers. They are opened on first use.
pub(super) struct Connections {
    leaders: Leaders,
    connector: Connector,
    peers: RefCell<HashMap<BrokerId, Rc<Peer>>>,
}

/// The connections to one registration of a broker.
struct Peer {
    broker_epoch: i64,
    produce: Mutex<Option<Rc<Connection>>>,
    idle: RefCell<Vec<Connection>>,
    calls: Semaphore,
    /// Notified when the broker is fenced or registers again.
    fenced: Notify,
}

impl Connections {
    pub(super) fn new(leaders: Leaders, connector: Connector) -> Self {
        Self { leaders, connector, peers: RefCell::default() }
    }

    /// Sends a request that the broker answers without waiting for other clients.
    pub(super) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        version: i16,
        request: &R,
    ) -> Result<R::Response, EngineError> {
        let peer = self.peer(broker)?;
        let _permit = peer.calls.acquire().await;
        self.long_poll(broker, version, request, Duration::ZERO).await
    }

    /// Sends a request that the broker may hold for up to `wait`. The caller bounds their number.
    pub(super) async fn long_poll<R: Request>(
        &self,
        broker: BrokerId,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, EngineError> {
        let peer = self.peer(broker)?;
        let failed = |error: ClientError| request_error(broker, &error);
        let exchange = async {
            peer.idle.borrow_mut().retain(|connection| !connection.is_closed());
            let idle = peer.idle.borrow_mut().pop();
            let connection = match idle {
                Some(connection) => connection,
                None => self.connect(broker).await?,
            };
            connection.version_within::<R>(version, version).map_err(failed)?;
            let response =
                connection.call(version, request, wait + REQUEST_TIMEOUT).await.map_err(failed)?;
            let mut idle = peer.idle.borrow_mut();
            if idle.len() < MAX_IDLE {
                idle.push(connection);
            }
            Ok(response)
        };
        tokio::select! {
            biased;
            () = peer.fenced.notified() => Err(failed(ClientError::Disconnected)),
            result = exchange => result,
        }
    }

    async fn connect(&self, broker: BrokerId) -> Result<Connection, EngineError> {
        let opened = self.connector.open(broker, EMBEDDED.0, CONNECT_TIMEOUT).await;
        opened.map_err(|error| match error {
            ConnectError::NoListener(_) => EngineError::Refused {
                code: ResponseError::ListenerNotFound,
                message: Some(format!("broker {broker}: {error}")),
            },
            other => request_error(broker, &other.into()),
        })
    }

    /// Returns the connection for Produce requests.
    pub(super) async fn for_produce(
        &self,
        broker: BrokerId,
    ) -> Result<Rc<Connection>, EngineError> {
        let peer = self.peer(broker)?;
        // Concurrent callers wait for the first one's connection attempt.
        let mut slot = peer.produce.lock().await;
        if let Some(open) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(Rc::clone(open));
        }
        let opened = self.connect(broker).await?;
        Ok(Rc::clone(slot.insert(Rc::new(opened))))
    }

    /// Makes the next Produce request use a new connection, because the current one may be dead.
    /// Requests in flight on it continue.
    pub(super) fn reset_produce(&self, broker: BrokerId) {
        if let Some(peer) = self.peers.borrow().get(&broker)
            && let Ok(mut slot) = peer.produce.try_lock()
        {
            *slot = None;
        }
    }

    /// Drops the connections to brokers that were fenced or have restarted, and fails their calls.
    pub(super) fn retain_live(&self) {
        let image = self.leaders.image();
        self.peers.borrow_mut().retain(|id, peer| {
            let is_same = image.broker(*id).is_some_and(|it| it.epoch == peer.broker_epoch);
            let is_live = is_same && image.is_alive(*id);
            if !is_live {
                peer.fenced.notify_waiters();
            }
            is_live
        });
    }

    fn peer(&self, broker: BrokerId) -> Result<Rc<Peer>, EngineError> {
        if let Some(peer) = self.peers.borrow().get(&broker) {
            return Ok(Rc::clone(peer));
        }
        let image = self.leaders.image();
        let registered = image.broker(broker).filter(|_| image.is_alive(broker));
        let registered = registered.ok_or_else(|| request_error(broker, &ClientError::NotKnown))?;
        let peer = Rc::new(Peer {
            broker_epoch: registered.epoch,
            produce: Mutex::default(),
            idle: RefCell::default(),
            calls: Semaphore::new(MAX_CALLS),
            fenced: Notify::new(),
        });
        self.peers.borrow_mut().insert(broker, Rc::clone(&peer));
        Ok(peer)
    }
}

/// The error for a request that got no usable response.
pub(super) fn request_error(broker: BrokerId, error: &ClientError) -> EngineError {
    let code = match error.is_retriable() {
        true => ResponseError::NetworkException,
        false => ResponseError::UnknownServerError,
    };
    EngineError::Refused { code, message: Some(format!("broker {broker}: {error}")) }
}
