//! The actor that feeds the state machine, and holds its outputs until the log is durable.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture,
};
use ottla_runtime::{DeadlineDriver, ExitNotice, ExitReason, blocking, new_id, now, random};
use ottla_wire::base::Tick;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, mpsc};

use super::Shared;
use super::connection::Outgoing;
use crate::machine::{ConnectionId, Machine, Output, SessionSeed};
use crate::protocol::{ConnectRequest, Request};
use crate::state::{State, Transaction};
use crate::store::{Store, StoreError};

/// Sent by a connection to the server: a client opens or resumes a session.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Connect {
    pub(super) id: ConnectionId,
    pub(super) address: SocketAddr,
    pub(super) request: ConnectRequest,
    /// Where responses and events go. Dropping it closes the connection.
    pub(super) output: mpsc::UnboundedSender<Outgoing>,
}

/// Sent by a connection to the server: a request, whose response goes to the connection's queue.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ClientRequest {
    pub(super) id: ConnectionId,
    pub(super) xid: i32,
    pub(super) request: Request,
    /// The memory of a large request, held until it is logged.
    pub(super) memory: Option<OwnedSemaphorePermit>,
}

/// Sent by a connection to the server: it has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Disconnect(pub(super) ConnectionId);

/// Sent by a connection to the server: a status command, answered at once.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FourLetterWord {
    pub(super) word: String,
    pub(super) output: mpsc::UnboundedSender<Outgoing>,
}

/// What one fsync makes durable, and what waits for it.
#[derive(Default)]
struct Batch {
    transactions: Vec<Transaction>,
    held: Vec<Output>,
    memory: Vec<OwnedSemaphorePermit>,
}

/// Owns the state machine. After a panic it loads the files again, and clients reconnect and keep
/// their sessions. A failed write ends the server, because its state is then ahead of its files.
pub(super) struct ServerActor {
    shared: Arc<Shared>,
    /// `None` while the files are being loaded, during which no message is handled.
    machine: Option<Machine>,
    queues: BTreeMap<ConnectionId, mpsc::UnboundedSender<Outgoing>>,
    next: Batch,
    is_writing: bool,
    deadlines: DeadlineDriver,
    exit_notice: ExitNotice,
}

impl ServerActor {
    /// Without `state`, the actor loads it when it starts.
    pub(super) fn new(shared: Arc<Shared>, state: Option<State>, exit_notice: ExitNotice) -> Self {
        Self {
            machine: state.map(|state| Machine::new(now(), Arc::clone(&shared.config), state)),
            shared,
            queues: BTreeMap::new(),
            next: Batch::default(),
            is_writing: false,
            deadlines: DeadlineDriver::with_grace(),
            exit_notice,
        }
    }

    fn feed(
        &mut self,
        ctx: &mut Context<Self>,
        input: impl FnOnce(&mut Machine, Tick, &mut Vec<Output>),
    ) {
        let Some(machine) = &mut self.machine else { return };
        let mut out = Vec::new();
        input(machine, now(), &mut out);
        self.deadlines.arm(ctx, machine.next_deadline(), |actor, ctx| {
            actor.deadlines.fired();
            actor.feed(ctx, Machine::on_time);
        });
        for output in out {
            match output {
                Output::Log(transaction) => self.next.transactions.push(transaction),
                other => self.next.held.push(other),
            }
        }
        self.flush(ctx);
    }

    /// Writes the next batch unless a write is in progress, and then releases its outputs.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let Some(machine) = self.machine.as_ref().filter(|_| !self.is_writing) else { return };
        let Batch { transactions, held, memory } = std::mem::take(&mut self.next);
        if transactions.is_empty() {
            return self.release(held);
        }
        self.is_writing = true;
        let store = Arc::clone(&self.shared.store).try_lock_owned().expect("no write is running");
        let snapshot = store.is_snapshot_due(machine.state()).then(|| machine.state().clone());
        let written = on_worker(store, move |store| match snapshot {
            Some(state) => store.write_snapshot(&state),
            None => store.append(&transactions),
        });
        ctx.spawn(written.into_actor(self).map(move |result, actor, ctx| {
            drop(memory);
            if let Err(why) = result {
                return actor.fail(ctx, why);
            }
            actor.is_writing = false;
            actor.release(held);
            actor.flush(ctx);
        }));
    }

    fn release(&mut self, outputs: Vec<Output>) {
        let now = now();
        for output in outputs {
            if let Some(machine) = &mut self.machine {
                machine.on_release(now, &output);
            }
            let (id, message) = match output {
                Output::Respond(id, frame) => (id, Outgoing::Response(frame)),
                Output::Notify(id, frame) => (id, Outgoing::Event(frame)),
                Output::Close(id) => {
                    self.queues.remove(&id);
                    continue;
                }
                Output::Log(_) => unreachable!("transactions are not held"),
            };
            // The connection may have ended meanwhile.
            _ = self.queues.get(&id).map(|queue| queue.send(message));
        }
    }

    fn fail(&mut self, ctx: &mut Context<Self>, why: String) {
        self.shared.fail(why);
        self.exit_notice.set_reason(ExitReason::Requested);
        ctx.terminate();
    }
}

impl Actor for ServerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if self.machine.is_some() {
            return self.feed(ctx, Machine::on_time);
        }
        let store = Arc::clone(&self.shared.store);
        let loading = async { on_worker(store.lock_owned().await, Store::load).await };
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(loading.into_actor(self).map(|loaded, actor, ctx| match loaded {
            Ok(state) => {
                actor.machine = Some(Machine::new(now(), Arc::clone(&actor.shared.config), state));
                actor.feed(ctx, Machine::on_time);
            }
            Err(why) => actor.fail(ctx, why),
        }));
    }
}

/// Runs `work` on a worker thread, and unlocks the store before it reports the result.
async fn on_worker<T: Send + 'static>(
    mut store: OwnedMutexGuard<Store>,
    work: impl FnOnce(&mut Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, String> {
    let done = blocking(move || work(&mut store).map_err(|error| error.to_string()));
    done.await.map_err(|error| error.to_string())?
}

impl Handler<Connect> for ServerActor {
    type Result = ();

    fn handle(&mut self, message: Connect, ctx: &mut Context<Self>) {
        let Connect { id, address, request, output } = message;
        self.queues.insert(id, output);
        let seed = SessionSeed { id: random(), password: new_id().into_bytes() };
        self.feed(ctx, |machine, now, out| {
            machine.on_connect(now, id, address, &request, seed, out)
        });
    }
}

impl Handler<ClientRequest> for ServerActor {
    type Result = ();

    fn handle(&mut self, message: ClientRequest, ctx: &mut Context<Self>) {
        let ClientRequest { id, xid, request, memory } = message;
        self.next.memory.extend(memory);
        self.feed(ctx, |machine, now, out| machine.on_request(now, id, xid, request, out));
    }
}

impl Handler<Disconnect> for ServerActor {
    type Result = ();

    fn handle(&mut self, Disconnect(id): Disconnect, ctx: &mut Context<Self>) {
        self.queues.remove(&id);
        self.feed(ctx, |machine, _, _| machine.on_disconnect(id));
    }
}

impl Handler<FourLetterWord> for ServerActor {
    type Result = ();

    fn handle(&mut self, FourLetterWord { word, output }: FourLetterWord, _: &mut Context<Self>) {
        let Some(machine) = &self.machine else { return };
        // The client may have gone.
        _ = output.send(Outgoing::Response(vec![machine.status(&word).into()]));
    }
}
