//! The actor that runs the lifecycle state machine of a node in a cluster.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_cluster::lifecycle::{Output, State};
use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_runtime::{
    Child, ExitNotice, FatalError, LastResort, Supervisor, monotonic_ms, run_interval, run_later,
};
use ottla_wire::base::BrokerId;

use crate::access::missing_authorizer;
use crate::controller::CONTROL_CORE;
use crate::controller::cluster::Cluster;
use crate::partition::Partitions;

/// How often the lease is renewed and checked.
const TICK: Duration = Duration::from_millis(25);

/// How often the node checks its addresses for a duplicate, and its settings for another cluster.
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);

/// What the [`LifecycleActor`] uses.
#[derive(Clone)]
pub(super) struct LifecycleHandles {
    pub(super) node_id: BrokerId,
    pub(super) settings: Arc<Settings>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) fatal_error: FatalError,
}

pub(super) fn start(handles: LifecycleHandles, supervisor: &Supervisor) {
    let factory = move |_: &mut Context<LifecycleActor>, exit_notice| LifecycleActor {
        handles: handles.clone(),
        logged_epoch: 0,
        is_verifying: false,
        has_logged_other_cluster: false,
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("lifecycle", CONTROL_CORE, LastResort::StopBroker, factory));
}

/// The actor that keeps the metadata lease, and ends a process that another has replaced or that
/// does not enforce the cluster's ACLs.
///
/// Runs on the control core under the supervisor, takes no messages and never blocks. The state
/// machine survives a panic, and the restarted actor tells the partitions the state of the lease
/// again. Without this actor the lease would not expire, so its permanent failure stops the broker.
struct LifecycleActor {
    handles: LifecycleHandles,
    /// The epoch of the last active controller that was logged.
    logged_epoch: u64,
    /// Whether the periodic verification has begun.
    is_verifying: bool,
    has_logged_other_cluster: bool,
    _exit_notice: ExitNotice,
}

impl LifecycleActor {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let LifecycleHandles { settings, cluster, image, fatal_error, .. } = &self.handles;
        cluster.renew_lease();
        let mut out = Vec::new();
        let state = cluster.status.update(|machine| {
            machine.on_tick(monotonic_ms(), &image.load(), &mut out);
            machine.state()
        });
        self.execute(out);
        if state == State::Starting {
            if let Some(reason) = cluster.startup_delay() {
                cluster.bootstrap.progress.set(&reason);
            }
            return;
        }
        // The first ACL is refused while this node runs, but not by a broker that has yet to learn
        // of it.
        if let Some(error) = missing_authorizer(settings, &image.load()) {
            fatal_error.report(&error.to_string());
        }
        self.log_election();
        if !std::mem::replace(&mut self.is_verifying, true) {
            self.verify(ctx);
        }
    }

    fn execute(&self, out: Vec<Output>) {
        for output in out {
            match output {
                Output::LeaseExpired => self.handles.partitions.set_lease_expired(true),
                Output::LeaseRenewed => self.handles.partitions.set_lease_expired(false),
                Output::QuorumLost => tracing::warn!(
                    "controller quorum lost: a majority of voters is unreachable; until it is \
                     restored, this broker rejects writes to replicated partitions and consumer \
                     groups are unavailable"
                ),
                Output::QuorumRestored => tracing::info!(
                    "controller quorum restored: a majority of voters is reachable again"
                ),
                Output::Exit(reason) => {
                    let LifecycleHandles { node_id, fatal_error, .. } = &self.handles;
                    fatal_error.report(&format!("node.id={node_id}: {reason}"));
                }
            }
        }
    }

    /// Every node logs each new active controller, so that any log shows where to look for the
    /// cluster's events.
    fn log_election(&mut self) {
        if let Some((leader, epoch)) = self.handles.cluster.leader_and_epoch()
            && std::mem::replace(&mut self.logged_epoch, epoch) != epoch
        {
            tracing::info!(controller = leader.0, epoch, "active controller elected");
        }
    }

    fn verify(&mut self, ctx: &mut Context<Self>) {
        let cluster = Arc::clone(&self.handles.cluster);
        let is_alone = cluster.voters() == [self.handles.node_id];
        let seeks_other_cluster = is_alone && !self.has_logged_other_cluster;
        let checks = async move {
            cluster.verify_own_addresses().await;
            seeks_other_cluster && cluster.bootstrap.warn_of_other_cluster().await
        };
        ctx.spawn(checks.into_actor(self).map(|has_logged, actor, ctx| {
            actor.has_logged_other_cluster |= has_logged;
            run_later(ctx, VERIFY_INTERVAL, Self::verify);
        }));
    }
}

impl Actor for LifecycleActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let mut out = Vec::new();
        self.handles.cluster.status.read(|machine| machine.on_restart(&mut out));
        self.execute(out);
        run_interval(ctx, TICK, Self::tick);
    }
}
