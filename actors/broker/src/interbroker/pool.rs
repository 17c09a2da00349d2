//! Reusable connections to the other brokers, for one thread.
//!
//! A broker answers the requests of a connection in order, and some wait for replication. So each
//! request has a connection to itself while it runs, and each API has limits of its own.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::Request;
use ottla_client::{ClientError, SerialConnection};
use ottla_runtime::timeout_with_grace;
use ottla_wire::base::{BrokerId, HashMap};
use tokio::sync::Semaphore;

use super::Connector;

/// The maximum number of requests in flight per broker and API.
pub(super) const MAX_IN_FLIGHT: usize = 8;

/// The maximum number of requests per broker and API that wait for their turn.
pub(super) const MAX_WAITING: usize = 1_024;

/// How often a request checks that its broker has not been fenced.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(100);

/// Connections to the other brokers, opened on first use.
pub(crate) struct Pool {
    connector: Connector,
    client_id: &'static str,
    /// By broker and API key.
    lanes: RefCell<HashMap<(BrokerId, i16), Rc<Lane>>>,
}

/// The requests of one API to one registration of a broker.
struct Lane {
    broker_epoch: i64,
    /// The number of requests that wait or are in flight.
    admitted: Cell<usize>,
    turns: Semaphore,
    idle: RefCell<Vec<SerialConnection>>,
}

/// A request's place in its lane.
struct Admission(Rc<Lane>);

impl Drop for Admission {
    fn drop(&mut self) {
        self.0.admitted.set(self.0.admitted.get() - 1);
    }
}

impl Pool {
    pub(crate) fn new(connector: Connector, client_id: &'static str) -> Self {
        Self { connector, client_id, lanes: RefCell::default() }
    }

    /// Sends a request in the highest of `versions` that `broker` supports. `timeout` includes
    /// waiting and connecting. After an error, the broker may still have executed the request.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        versions: RangeInclusive<i16>,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let admission = self.admit(broker, R::KEY)?;
        let lane = &*admission.0;
        let exchange = async {
            let _turn = lane.turns.acquire().await.map_err(|_| ClientError::Closed)?;
            lane.idle.borrow_mut().retain_mut(|connection| !connection.is_closed());
            let idle = lane.idle.borrow_mut().pop();
            let mut connection = match idle {
                Some(connection) => connection,
                None => self.connector.connect(broker, self.client_id).await?,
            };
            let response = connection.call(versions, request, timeout).await?;
            lane.idle.borrow_mut().push(connection);
            Ok(response)
        };
        tokio::select! {
            biased;
            result = timeout_with_grace(timeout, exchange) => {
                result.unwrap_or(Err(ClientError::TimedOut))
            }
            () = self.fenced(broker, lane.broker_epoch) => Err(ClientError::Disconnected),
        }
    }

    fn admit(&self, broker: BrokerId, api_key: i16) -> Result<Admission, ClientError> {
        let mut lanes = self.lanes.borrow_mut();
        let Some(broker_epoch) = self.connector.live_epoch(broker) else {
            lanes.retain(|(id, _), _| *id != broker);
            return Err(ClientError::NotKnown);
        };
        let new = || {
            let (admitted, idle) = Default::default();
            Rc::new(Lane { broker_epoch, admitted, turns: Semaphore::new(MAX_IN_FLIGHT), idle })
        };
        let lane = lanes.entry((broker, api_key)).or_insert_with(new);
        if lane.broker_epoch != broker_epoch {
            *lane = new();
        }
        if lane.admitted.get() >= MAX_IN_FLIGHT + MAX_WAITING {
            return Err(ClientError::Refused(ResponseError::ThrottlingQuotaExceeded));
        }
        lane.admitted.set(lane.admitted.get() + 1);
        Ok(Admission(Rc::clone(lane)))
    }

    /// Resolves when this registration of `broker` has ended. Its partitions then have other
    /// leaders, so waiting for a response that may never come would only delay the retry.
    async fn fenced(&self, broker: BrokerId, epoch: i64) {
        while self.connector.live_epoch(broker) == Some(epoch) {
            tokio::time::sleep(LIVENESS_INTERVAL).await;
        }
    }
}
