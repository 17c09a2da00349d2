//! The actor that holds a node's ZooKeeper session, and executes the requests of its machine.
//!
//! It runs on every node with `zookeeper.connect`, under the supervisor, and never blocks. Nothing
//! waits for it, so the broker serves while ZooKeeper is down. After a panic or a lost
//! connection it starts over with a new machine, which compares everything again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::{LocalBoxFuture, join_all};
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, now, sleep, timeout, watch};
use ottla_wire::base::BrokerId;

use crate::acl_znodes;
use crate::client::{Ensemble, Session};
use crate::command::Command;
use crate::machine::{Bridge, Identity, Output, Request, Status};
use crate::offsets::ConsumerOffsets;
use crate::znode::ZkError;

/// How often the machine is given the current metadata.
const TICK: Duration = Duration::from_millis(40);

/// The pause between attempts to open a session.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(250);

/// How long the metadata quorum may take before the machine plans again.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a starting broker waits to be registered, and a stopping one to be removed.
const HANDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the bridge needs from its broker.
pub trait Host: Send + Sync {
    /// The current metadata, and what this node may do with it.
    fn status(&self) -> Status;

    /// Waits until the status has all committed metadata; `false` if that failed.
    fn catch_up(&self) -> LocalBoxFuture<'_, bool>;

    /// Has the controller [decide](Command::decide) `command`, and returns its response once the
    /// status shows the result. `None` also if the outcome is unknown.
    fn execute(&self, command: Command) -> LocalBoxFuture<'_, Option<Vec<String>>>;

    /// Reports the `host:port` at which each running controller listens.
    fn set_peers(&self, peers: BTreeMap<BrokerId, String>);

    /// Reports the broker that holds `/controller`.
    fn set_controller(&self, id: BrokerId);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The node is on its way to being registered.
    Attaching,
    /// The node is registered, or cannot be for now.
    Settled,
    Stopping,
    Stopped,
}

struct Shared {
    identity: Identity,
    ensemble: Ensemble,
    host: Arc<dyn Host>,
    phase: watch::Sender<Phase>,
    offsets: Arc<ConsumerOffsets>,
}

/// The handle on a node's bridge, which stays valid when its actor is restarted.
pub struct BridgeHandle(Arc<Shared>);

impl BridgeHandle {
    /// Starts the actor on the first core.
    pub fn start(
        supervisor: &Supervisor,
        identity: Identity,
        ensemble: Ensemble,
        host: Arc<dyn Host>,
    ) -> Self {
        let phase = watch::Sender::new(Phase::Attaching);
        let offsets = Arc::new(ConsumerOffsets::new());
        let shared = Arc::new(Shared { identity, ensemble, host, phase, offsets });
        let own = Arc::clone(&shared);
        let factory = move |_: &mut Context<BridgeActor>, exit_notice| BridgeActor {
            shared: Arc::clone(&own),
            _exit_notice: exit_notice,
        };
        supervisor.start(Child::new("zookeeper bridge", 0, LastResort::KeepTrying, factory));
        Self(shared)
    }

    /// The offsets that old consumers keep in the ensemble.
    #[must_use]
    pub fn offsets(&self) -> Arc<ConsumerOffsets> {
        Arc::clone(&self.0.offsets)
    }

    /// Waits briefly until the broker is registered, so that a tool that runs right after the start
    /// finds it. Returns at once if ZooKeeper is down.
    pub async fn registered(&self) {
        timeout(HANDLE_TIMEOUT, self.0.until(|phase| phase != Phase::Attaching)).await;
    }

    /// Closes the session, which removes the broker's znodes.
    pub async fn stop(&self) {
        self.0.phase.send_replace(Phase::Stopping);
        timeout(HANDLE_TIMEOUT, self.0.until(|phase| phase == Phase::Stopped)).await;
    }
}

struct BridgeActor {
    shared: Arc<Shared>,
    _exit_notice: ExitNotice,
}

impl Actor for BridgeActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let shared = Arc::clone(&self.shared);
        ctx.spawn(async move { shared.run().await }.into_actor(self));
    }
}

impl Shared {
    async fn until(&self, is_reached: impl Fn(Phase) -> bool) {
        // The sender lives as long as `self`.
        _ = self.phase.subscribe().wait_for(|phase| is_reached(*phase)).await;
    }

    fn settle(&self) {
        self.phase.send_if_modified(|phase| {
            let is_attaching = *phase == Phase::Attaching;
            if is_attaching {
                *phase = Phase::Settled;
            }
            is_attaching
        });
    }

    async fn run(&self) {
        let mut current = None;
        let sessions = async {
            loop {
                let session = current.insert(self.connect().await);
                // The machine goes first: it withdraws what the last session knew about the tree.
                tokio::select! {
                    biased;
                    () = self.serve(session) => {}
                    () = self.offsets.serve(session) => {}
                }
                tracing::info!(zookeeper = self.ensemble.name(), "disconnected from ZooKeeper");
                sleep(RECONNECT_BACKOFF).await;
            }
        };
        tokio::select! {
            biased;
            () = self.until(|phase| matches!(phase, Phase::Stopping | Phase::Stopped)) => {}
            () = sessions => {}
        }
        if let Some(session) = current {
            session.close().await;
        }
        self.phase.send_replace(Phase::Stopped);
        // The supervisor would restart an actor that ends.
        std::future::pending().await
    }

    async fn connect(&self) -> Session {
        let mut has_warned = false;
        loop {
            match self.ensemble.connect().await {
                Ok(session) => return session,
                Err(error) if !std::mem::replace(&mut has_warned, true) => tracing::warn!(
                    zookeeper = self.ensemble.name(),
                    %error,
                    "cannot reach ZooKeeper: until it is back, only tools and clients that use it \
                     are affected"
                ),
                Err(_) => {}
            }
            self.settle();
            sleep(RECONNECT_BACKOFF).await;
        }
    }

    /// Runs a machine until the connection is lost.
    async fn serve(&self, session: &Session) {
        let (mut bridge, mut out) = (Bridge::new(self.identity.clone()), Vec::new());
        while !session.is_lost() {
            while let Some(read) = session.take_event() {
                bridge.on_event(&read);
            }
            let request = bridge.poll(now(), self.host.status(), &mut out);
            self.offsets.set_owns_tree(bridge.owns_tree());
            let is_elected = out.iter().any(|it| matches!(it, Output::Elected { .. }));
            out.drain(..).for_each(|output| self.report(output));
            if is_elected
                && let Err(error) =
                    acl_znodes::make_read_only(session, self.host.status().has_authorizer).await
            {
                tracing::warn!(%error, "cannot make the znodes of Kafka's ACLs read-only");
            }
            match request {
                Some(request) => self.perform(session, request, &mut bridge).await,
                None => _ = timeout(TICK, session.event()).await,
            }
        }
    }

    fn report(&self, output: Output) {
        let zookeeper = self.ensemble.name();
        match output {
            Output::Peers(peers) => self.host.set_peers(peers),
            Output::Controller(id) => self.host.set_controller(id),
            Output::Registered => {
                tracing::info!(zookeeper, "registered in ZooKeeper");
                self.settle();
            }
            Output::Elected { epoch } => {
                tracing::info!(epoch, "this broker holds /controller and runs the bridge");
            }
            Output::Excluded => self.settle(),
            Output::Warning(text) => tracing::warn!(zookeeper, "{text}"),
        }
    }

    async fn perform(&self, session: &Session, request: Request, bridge: &mut Bridge) {
        match request {
            Request::Read(reads) => {
                let values = join_all(reads.iter().map(|read| session.read(read, true))).await;
                bridge.on_read(reads.into_iter().zip(values));
            }
            Request::Claim(ops) => {
                let claim = async {
                    session.create_root().await?;
                    session.write(&ops).await
                };
                bridge.on_done(vec![claim.await]);
            }
            Request::Write(multis) => {
                bridge.on_done(join_all(multis.iter().map(|ops| session.write(ops))).await);
            }
            Request::CatchUp => {
                let is_current = timeout(QUORUM_TIMEOUT, self.host.catch_up()).await == Some(true);
                bridge.on_done(vec![is_current.then_some(()).ok_or(ZkError::Unreachable)]);
            }
            Request::Execute { fence, command } => {
                let execute = async {
                    session.write(&[fence]).await?;
                    self.execute(*command).await.ok_or(ZkError::Conflict)
                };
                bridge.on_done(vec![execute.await]);
            }
        }
    }

    async fn execute(&self, command: Command) -> Option<()> {
        let request = command.to_string();
        let refusals = timeout(QUORUM_TIMEOUT, self.host.execute(command)).await??;
        if refusals.is_empty() {
            tracing::info!(request, "executed a request from ZooKeeper");
        } else {
            let reason = refusals.join("; ");
            tracing::warn!(request, reason, "refused a request from ZooKeeper");
        }
        Some(())
    }
}
