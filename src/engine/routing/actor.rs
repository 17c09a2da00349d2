//! The router's actor and its messages.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll};

use actix::dev::ToEnvelope;
use actix::{
    Actor, ActorFuture, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, WrapFuture,
};
use arc_swap::ArcSwapOption;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::FetchResponse;
use ottla_broker::node::Node;
use ottla_client::brokers::Brokers;
use ottla_client::machine::fetcher::FETCH_BY_ID;
use ottla_client::machine::fetcher::read_queue::{InFlightFetch, ReadQueue, RemoteRead};
use ottla_client::{ClientConfig, ClientError};
use ottla_runtime::{Child, ExitNotice, LastResort, tell, watch};
use ottla_wire::base::{BrokerId, HashMap};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::appends::AppendDriver;
use super::leaders::Leaders;

/// What the reads of one Fetch request have in common.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct FetchRoute {
    broker: BrokerId,
    is_committed_only: bool,
}

/// Owns the engine's connections and runs each request as a task.
///
/// Runs on the broker's last core and never blocks. Each message belongs to a caller that waits or
/// to an append that holds memory, which bounds the mailbox. A restart cancels all tasks: reads
/// are retried by their callers, and queued appends fail with a retriable error.
pub(super) struct RouterActor {
    leaders: Leaders,
    image_changes: watch::Sender<()>,
    connections: Rc<Brokers>,
    reads: HashMap<FetchRoute, ReadQueue>,
    tasks: JoinSet<()>,
    _exit_notice: ExitNotice,
}

/// The address of the actor, across restarts.
#[derive(Clone, Default)]
pub(super) struct ActorHandle(Arc<ArcSwapOption<Addr<RouterActor>>>);

impl ActorHandle {
    pub(super) fn start(node: &Node, leaders: Leaders, mut config: ClientConfig) -> Self {
        // The callers have their own backoff.
        config.reconnect_backoff = std::time::Duration::ZERO;
        let (supervisor, image_changes) = (&node.supervisor, node.image_changes.clone());
        let core = supervisor.cores().count() - 1;
        let child = Child::new("router", core, LastResort::KeepTrying, move |_, exit_notice| {
            let connections = Brokers::new(config.clone());
            RouterActor {
                leaders: leaders.clone(),
                image_changes: image_changes.clone(),
                connections: Rc::new(connections),
                reads: HashMap::default(),
                tasks: JoinSet::new(),
                _exit_notice: exit_notice,
            }
        });
        let handle = Self::default();
        let published = handle.clone();
        supervisor.start(child.publish(move |route| published.0.store(Some(route.addr))));
        handle
    }

    /// Sends a message. It is dropped if the actor is not running.
    pub(super) fn tell<M>(&self, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        RouterActor: Handler<M>,
        Context<RouterActor>: ToEnvelope<RouterActor, M>,
    {
        if let Some(addr) = self.0.load_full() {
            tell(&*addr, message);
        }
    }
}

impl Actor for RouterActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.spawn(Reaper);
        self.follow_image(ctx);
    }
}

/// Frees the finished tasks. A task's panic restarts the actor, whose state it may have left
/// incomplete.
struct Reaper;

impl ActorFuture<RouterActor> for Reaper {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut RouterActor,
        _: &mut Context<RouterActor>,
        task: &mut task::Context<'_>,
    ) -> Poll<()> {
        while let Poll::Ready(Some(ended)) = actor.tasks.poll_join_next(task) {
            if let Err(error) = ended
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
        // An empty set needs no waker: the context polls this after the message that adds a task.
        Poll::Pending
    }
}

impl RouterActor {
    /// Applies the current metadata image, and each later one.
    fn follow_image(&mut self, ctx: &mut Context<Self>) {
        let mut changes = self.image_changes.subscribe();
        self.reads.retain(|_, queue| !queue.is_idle());
        self.leaders.notify_changed();
        let changed = async move { changes.changed().await };
        ctx.spawn(changed.into_actor(self).map(|_, actor, ctx| actor.follow_image(ctx)));
    }

    fn send_fetches(&mut self, route: FetchRoute, ctx: &mut Context<Self>) {
        let Some(queue) = self.reads.get_mut(&route) else { return };
        while let Some(fetch) = queue.next_fetch(Instant::now()) {
            let (connections, actor) = (Rc::clone(&self.connections), ctx.address());
            self.tasks.spawn_local(async move {
                let (request, wait) = (fetch.request(), fetch.wait());
                let response =
                    connections.long_poll(route.broker, FETCH_BY_ID, &request, wait).await;
                tell(&actor, FetchDone { route, fetch, response });
            });
        }
    }
}

type Work = Box<dyn FnOnce(Rc<Brokers>) -> LocalBoxFuture<'static, ()> + Send>;

/// Sent by the router: run a request. The work carries its own reply channel.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Call(pub(super) Work);

/// Sent by a task of the actor: a Fetch request has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct FetchDone {
    route: FetchRoute,
    fetch: InFlightFetch,
    response: Result<FetchResponse, ClientError>,
}

/// Sent by the router: read from this broker. The read carries its own reply channel.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadFrom(pub(super) BrokerId, pub(super) RemoteRead);

impl Message for AppendDriver {
    type Result = ();
}

impl Handler<Call> for RouterActor {
    type Result = ();

    fn handle(&mut self, Call(work): Call, _: &mut Context<Self>) {
        self.tasks.spawn_local(work(Rc::clone(&self.connections)));
    }
}

impl Handler<AppendDriver> for RouterActor {
    type Result = ();

    fn handle(&mut self, driver: AppendDriver, _: &mut Context<Self>) {
        self.tasks.spawn_local(driver.run(Rc::clone(&self.connections)));
    }
}

impl Handler<ReadFrom> for RouterActor {
    type Result = ();

    fn handle(&mut self, ReadFrom(broker, read): ReadFrom, ctx: &mut Context<Self>) {
        let route = FetchRoute { broker, is_committed_only: read.is_committed_only };
        self.reads.entry(route).or_default().on_read(read);
        self.send_fetches(route, ctx);
    }
}

impl Handler<FetchDone> for RouterActor {
    type Result = ();

    fn handle(&mut self, done: FetchDone, ctx: &mut Context<Self>) {
        let queue = self.reads.get_mut(&done.route).expect("a queue with a fetch is kept");
        for finished in queue.on_response(Instant::now(), done.fetch, done.response) {
            // The reader may have stopped waiting.
            drop(finished.reply.send(finished.result));
        }
        self.send_fetches(done.route, ctx);
    }
}
