//! The actor that ends the transactions that were dropped before their commit or abort completed.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler, Message};
use arc_swap::ArcSwapOption;
use ottla_client::machine::transactor::Goal;
use ottla_metadata::TRANSACTION_STATE;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, tell};
use tokio::sync::RwLock;
use tokio::task::JoinSet;

use super::session::Session;
use crate::engine::group::COORDINATOR_TIMEOUT;
use crate::engine::shared::Shared;

/// How long a stopping engine waits for the actor's work.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The address of the actor across restarts.
type Address = Arc<ArcSwapOption<Addr<FinisherActor>>>;

/// The handle of the actor, which is started when it is first needed.
#[derive(Default)]
pub(in crate::engine) struct Finisher {
    address: OnceLock<Address>,
    /// Each transaction that is being ended holds a read lock, so a write lock waits for all.
    busy: Arc<RwLock<()>>,
    recovery: OnceLock<()>,
}

impl Finisher {
    /// Ends a session's transaction in the background, without blocking.
    pub(super) fn finish(shared: &Arc<Shared>, session: Session) {
        // The coordinator of a stopped engine aborts the transaction after its timeout.
        let (Ok(node), finisher) = (shared.node(), &shared.finisher) else { return };
        let Ok(_busy) = Arc::clone(&finisher.busy).try_read_owned() else { return };
        if let Some(actor) = finisher.address.get_or_init(|| start(&node.supervisor)).load_full() {
            tell(&*actor, Finish { shared: Arc::clone(shared), session, _busy });
        }
    }

    /// Starts to abort the open transactions of earlier runs. Only the first call has an effect.
    pub(in crate::engine) fn recover(shared: &Arc<Shared>) {
        let (node, finisher) = (shared.node_until_shutdown(), &shared.finisher);
        finisher.recovery.get_or_init(|| {
            if node.image.load().topic(TRANSACTION_STATE).is_some()
                && let Some(actor) =
                    &*finisher.address.get_or_init(|| start(&node.supervisor)).load()
            {
                tell(&**actor, Recover(Arc::clone(shared)));
            }
        });
    }

    /// Gives the aborts that have begun a moment to complete, so that they do not hold up readers
    /// after the next start.
    pub(in crate::engine) async fn drain(&self) {
        drop(tokio::time::timeout(DRAIN_TIMEOUT, self.busy.write()).await);
    }
}

fn start(supervisor: &Supervisor) -> Address {
    let core = supervisor.cores().count() - 1;
    let child = Child::new("finisher", core, LastResort::KeepTrying, |_, exit_notice| {
        FinisherActor { tasks: JoinSet::new(), _exit_notice: exit_notice }
    });
    let address = Address::default();
    let published = Arc::clone(&address);
    supervisor.start(child.publish(move |route| published.store(Some(route.addr))));
    address
}

/// Runs each dropped transaction's machine as a task.
///
/// Runs on the broker's last core and never blocks. Each message holds a session, which bounds the
/// mailbox. A session whose task gives up, or is cancelled by a restart, goes back unfinished: its
/// next transaction continues the work first.
struct FinisherActor {
    tasks: JoinSet<()>,
    _exit_notice: ExitNotice,
}

impl Actor for FinisherActor {
    type Context = Context<Self>;
}

/// Sent by a transaction that is dropped: complete its commit or abort. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
struct Finish {
    shared: Arc<Shared>,
    session: Session,
    _busy: tokio::sync::OwnedRwLockReadGuard<()>,
}

impl Handler<Finish> for FinisherActor {
    type Result = ();

    fn handle(&mut self, finish: Finish, _: &mut Context<Self>) {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn_local(async move {
            let Finish { shared, mut session, _busy } = finish;
            let run = session.run(&shared, Goal::Ready, || true);
            let result = tokio::time::timeout(COORDINATOR_TIMEOUT, run).await;
            if !matches!(result, Ok(Some(Ok(())))) {
                let id = session.machine().id();
                tracing::debug!(id, ?result, "could not end a dropped transaction");
            }
        });
    }
}

/// Sent once by the engine: abort the open transactions of its earlier runs. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
struct Recover(Arc<Shared>);

impl Handler<Recover> for FinisherActor {
    type Result = ();

    fn handle(&mut self, Recover(shared): Recover, _: &mut Context<Self>) {
        self.tasks.spawn_local(async move { super::recovery::run(&shared).await });
    }
}
