//! Broker liveness: the active controller fences unresponsive brokers, and a running broker that
//! was fenced registers again.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_cluster::liveness::Fence;
use ottla_metadata::{MetadataImage, RegisterBrokerRecord, fence_brokers};
use ottla_runtime::run_interval;
use tokio::sync::oneshot;

use super::ControllerActor;
use super::commands::Command;
use super::outputs::Waiter;
use super::submission::Submission;

/// How often the liveness state machine is ticked.
const TICK: Duration = Duration::from_millis(25);

impl ControllerActor {
    /// Starts fencing unresponsive brokers whenever this node is the active controller.
    pub(super) fn watch_brokers(&mut self, ctx: &mut Context<Self>) {
        if self.cluster.is_some() {
            run_interval(ctx, TICK, Self::check_liveness);
        }
    }

    pub(super) fn check_liveness(&mut self, ctx: &mut Context<Self>) {
        // The image that fenced this broker may have arrived while it was still starting.
        self.register_if_fenced(&Arc::clone(&self.images.latest), ctx);
        if self.quorum_leader() == Some(self.context.origin.broker) {
            self.raise_level_to_floor(ctx);
        }
        let Some(cluster) = &self.cluster else { return };
        let Some(voter) = cluster.voter.load_full() else { return };
        let led =
            voter.leader_and_epoch().filter(|(leader, _)| *leader == self.context.origin.broker);
        let (epoch, image) = (led.map(|(_, epoch)| epoch), self.pipeline.tip());
        let mut unresponsive = Vec::new();
        cluster.contacts.update(|it, now_ms| it.on_tick(now_ms, epoch, image, &mut unresponsive));
        if epoch.is_some() {
            voter.members().complete_change();
        }
        for probe in cluster.observer_probes(image, epoch.is_some()) {
            ctx.spawn(probe.into_actor(self));
        }
        if unresponsive.is_empty() {
            return;
        }
        debug_assert!(
            unresponsive.iter().all(|fence| {
                fence.reason != Fence::REFUSED
                    || !image.broker(fence.broker).is_some_and(|it| cluster.is_polled_by(it))
            }),
            "a broker that is connected keeps its session: {unresponsive:?}"
        );
        let brokers: Vec<_> = unresponsive.iter().map(|fence| fence.broker).collect();
        let records = fence_brokers(image, &brokers);
        self.submit(records, Waiter::Fencing(unresponsive), ctx);
    }

    /// If `command` is a registration, the same with the brokers that are running now. Only the
    /// active controller knows which process it hears under an id, so the sender's list is ignored.
    pub(super) fn with_running_brokers(&self, command: &Command) -> Option<Command> {
        let Command::RegisterBroker { record, losses } = command else { return None };
        let (cluster, image) = (self.cluster.as_ref()?, self.pipeline.tip());
        let mut losses = losses.clone();
        losses.running = cluster.contacts.update(|it, now_ms| it.running(now_ms, image));
        Some(Command::RegisterBroker { record: record.clone(), losses })
    }

    /// Registers this broker again if it was fenced while running.
    pub(super) fn register_if_fenced(&mut self, image: &MetadataImage, ctx: &mut Context<Self>) {
        let me = self.cluster.as_ref().and_then(|cluster| cluster.own_registration(image));
        let Some(fenced) = me.filter(|broker| broker.fenced && !self.is_registering) else {
            return;
        };
        tracing::warn!("this broker was fenced although it is running: registering again");
        let record = Box::new(RegisterBrokerRecord { fenced: false, ..fenced.registration() });
        let command = Command::RegisterBroker { record, losses: Default::default() };
        let (reply, response) = oneshot::channel();
        self.admit(Submission::new(command, Some(reply)), ctx);
        // A command is retried for as long as its response is awaited.
        self.is_registering = true;
        ctx.spawn(response.into_actor(self).map(|response, this, ctx| {
            this.is_registering = false;
            // The broker may have been fenced again meanwhile.
            if matches!(response, Ok(Ok(_))) {
                this.register_if_fenced(&Arc::clone(&this.images.latest), ctx);
            }
        }));
    }
}
