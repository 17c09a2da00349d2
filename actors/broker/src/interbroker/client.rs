//! The handle through which any actor sends a request to another broker, and the actor behind it.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message, WrapFuture};
use arc_swap::ArcSwapOption;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::protocol::Request;
use ottla_client::ClientError;
use ottla_runtime::{Child, ExitNotice, LastResort, ReplyPort, Supervisor, tell};
use ottla_wire::base::BrokerId;
use tokio::sync::oneshot;

use super::{Connector, Pool};

/// The client id of the requests that a [`BrokerClient`] sends.
pub(crate) const CLIENT_ID: &str = "ottla-broker";
/// The `client.id` of the requests that gather metrics from other brokers.
pub(crate) const METRICS_CLIENT_ID: &str = "ottla-metrics";

/// Sends requests to the other brokers of the cluster, from any thread.
///
/// Requests are not retried, and concurrent ones may arrive in any order. After an error, the other
/// broker may still have executed the request.
#[derive(Clone)]
pub struct BrokerClient(Arc<Shared>);

struct Shared {
    connector: Connector,
    supervisor: Supervisor,
    /// The first request starts the actor, so a standalone broker has none.
    started: Once,
    actor: Arc<ArcSwapOption<Addr<BrokerClientActor>>>,
}

impl BrokerClient {
    pub(crate) fn new(connector: Connector, supervisor: Supervisor) -> Self {
        let (started, actor) = (Once::new(), Arc::default());
        Self(Arc::new(Shared { connector, supervisor, started, actor }))
    }

    /// The connector, for callers that keep connections of their own.
    #[must_use]
    pub fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// Queues a request at once and returns its response; see [`Self::send`].
    pub fn call<R: Request<Response: Send> + Send + 'static>(
        &self,
        broker: BrokerId,
        versions: RangeInclusive<i16>,
        request: R,
        timeout: Duration,
    ) -> impl Future<Output = Result<R::Response, ClientError>> + Send + 'static + use<R> {
        let (reply, response) = oneshot::channel();
        self.send(broker, versions, request, timeout, move |result| drop(reply.send(result)));
        async { response.await.unwrap_or(Err(ClientError::Disconnected)) }
    }

    /// Sends a request in the highest of `versions` that `broker` supports, and calls `done` once
    /// with the result. `timeout` includes waiting and connecting.
    ///
    /// The error is `NotKnown` for a broker that is not alive, `Disconnected` if it is fenced
    /// meanwhile, and THROTTLING_QUOTA_EXCEEDED if too many requests of this API wait for it.
    pub fn send<R: Request<Response: Send> + Send + 'static>(
        &self,
        broker: BrokerId,
        versions: RangeInclusive<i16>,
        request: R,
        timeout: Duration,
        done: impl FnOnce(Result<R::Response, ClientError>) + Send + 'static,
    ) {
        let reply = ReplyPort::new(move |result: Option<Result<R::Response, ClientError>>| {
            done(result.unwrap_or(Err(ClientError::Disconnected)));
        });
        self.0.started.call_once(|| self.start());
        let Some(actor) = self.0.actor.load_full() else { return };
        let exchange = move |pool: Rc<Pool>| -> LocalBoxFuture<'static, ()> {
            Box::pin(async move {
                reply.send(Some(pool.call(broker, versions, &request, timeout).await));
            })
        };
        tell(&*actor, CallBroker(Box::new(exchange)));
    }

    fn start(&self) {
        let Shared { connector, supervisor, actor, .. } = &*self.0;
        let (connector, actor) = (connector.clone(), Arc::clone(actor));
        let core = supervisor.cores().count() - 1;
        let child = Child::new("broker client", core, LastResort::KeepTrying, move |_, notice| {
            let pool = Rc::new(Pool::new(connector.clone(), CLIENT_ID));
            BrokerClientActor { pool, _exit_notice: notice }
        });
        supervisor.start(child.publish(move |route| actor.store(Some(route.addr))));
    }
}

/// Sent by a `BrokerClient` to its actor: run one request; replies through a port inside.
#[derive(Message)]
#[rtype(result = "()")]
struct CallBroker(Box<dyn FnOnce(Rc<Pool>) -> LocalBoxFuture<'static, ()> + Send>);

/// Owns the connections of a `BrokerClient`.
///
/// Runs on the last core, owned by the supervisor; never blocks. The pool's limits bound its
/// requests. A restart fails them all with a retriable error.
struct BrokerClientActor {
    pool: Rc<Pool>,
    _exit_notice: ExitNotice,
}

impl Actor for BrokerClientActor {
    type Context = Context<Self>;
}

impl Handler<CallBroker> for BrokerClientActor {
    type Result = ();

    fn handle(&mut self, CallBroker(exchange): CallBroker, ctx: &mut Context<Self>) {
        ctx.spawn(exchange(Rc::clone(&self.pool)).into_actor(self));
    }
}
