//! The actor that runs the balancer's rounds.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, WrapFuture};
use futures_util::future::join_all;
use ottla_balancer::{Action, Balancer, Round, Step};
use ottla_runtime::{
    Child, ExitNotice, LastResort, Supervisor, blocking, monotonic_ms, sleep, timeout,
};
use ottla_wire::base::BrokerId;

use super::{BalancerHandles, BalancerRequest, BalancerResponse, BalancerStatus};
use crate::controller::{BrokerRequest, CONTROL_CORE};

/// The shortest time between two looks at the metadata.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// For how long the changes of a round are retried when other changes win the race.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts the actor, unless the node is only a controller or has nowhere to move a replica to.
pub(crate) fn start(handles: BalancerHandles, supervisor: &Supervisor) {
    let settings = &handles.local.settings;
    let is_alone = handles.local.controller.cluster().is_none() && settings.log_dirs.len() < 2;
    if is_alone || settings.listeners.is_empty() {
        return;
    }
    let factory = move |_: &mut Context<BalancerActor>, exit_notice| BalancerActor {
        handles: handles.clone(),
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("balancer", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// Runs on the control core under the supervisor, and plans on a worker thread. A restart begins
/// its timers again, and finds its moves in the metadata.
struct BalancerActor {
    handles: BalancerHandles,
    _exit_notice: ExitNotice,
}

impl Actor for BalancerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.handles.status.store(None);
        ctx.spawn(self.handles.clone().run().into_actor(self));
    }
}

impl BalancerHandles {
    async fn run(self) {
        let mut machine = Balancer::default();
        let mut image_changes = self.image_changes.subscribe();
        loop {
            let image = self.local.image.load_full();
            let is_active = self.active(&image) == Some(self.local.broker_id);
            if !is_active {
                self.status.store(None);
            }
            let step = machine.observe(monotonic_ms(), &image, is_active);
            drop(image);
            match step {
                Step::Wait { ms } => {
                    timeout(Duration::from_millis(ms), image_changes.changed()).await;
                }
                Step::Round { brokers } => machine = self.run_round(machine, brokers).await,
            }
            sleep(MIN_PAUSE).await;
        }
    }

    async fn run_round(&self, mut machine: Balancer, brokers: Vec<BrokerId>) -> Balancer {
        let reports = brokers.into_iter().map(async |broker| {
            match self.ask(broker, BalancerRequest::DescribeDirs).await {
                Ok(BalancerResponse::Dirs(dirs)) => (broker, Ok(dirs)),
                other => (broker, Err(other.err().unwrap_or_default())),
            }
        });
        let reports = join_all(reports).await.into_iter().collect();
        let image = self.local.image.load_full();
        let now_ms = monotonic_ms();
        let planned = blocking(move || {
            // The wait for a worker thread takes no CPU time, and is long while a disk hangs.
            let started_ms = monotonic_ms();
            let round = machine.round(now_ms, &image, &reports);
            (round, machine, monotonic_ms().saturating_sub(started_ms))
        });
        let (round, machine, planning_ms) = planned.await.expect("planning does not panic");
        self.execute(round).await;
        // Planning for a large cluster takes at most a third of one CPU.
        sleep(Duration::from_millis(2 * planning_ms)).await;
        machine
    }

    /// Executes the actions. The next round repeats those that fail, if they are still due.
    async fn execute(&self, round: Round) {
        let Round { actions, report, violations } = round;
        self.status.store(Some(Arc::new(BalancerStatus { report, violations })));
        let mut changes = Vec::new();
        let mut dir_moves = Vec::new();
        for action in actions {
            match action {
                Action::Change(change) => changes.push(change),
                Action::MoveToDir(broker, wanted) => dir_moves.push(async move {
                    if let Err(error) = self.ask(broker, BalancerRequest::MoveToDir(wanted)).await {
                        tracing::info!(%broker, error, "balancer: cannot move between directories");
                    }
                }),
                Action::Log(text) => tracing::info!("balancer: {text}"),
                Action::Alert(text) => tracing::warn!("balancer: {text}"),
            }
        }
        join_all(dir_moves).await;
        if !changes.is_empty() {
            let request = self.local.controller.request(BrokerRequest::Balance(changes));
            timeout(PROPOSAL_TIMEOUT, request).await;
        }
    }
}
