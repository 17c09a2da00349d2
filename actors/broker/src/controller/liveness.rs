//! Broker liveness: the active controller fences unresponsive brokers, and a running broker that
//! was fenced registers again.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_cluster::liveness::Fence;
use ottla_metadata::{MetadataImage, RegisterBrokerRecord, fence_brokers};
use ottla_runtime::run_interval;
use ottla_wire::base::BrokerId;
use tokio::sync::oneshot;

use super::ControllerActor;
use super::messages::{Command, Registration};
use super::outputs::{Outcome, Retry, Waiter};

/// How often the liveness state machine is ticked.
const TICK: Duration = Duration::from_millis(25);

impl ControllerActor {
    /// Starts fencing unresponsive brokers whenever this node is the active controller.
    pub(super) fn watch_brokers(&mut self, ctx: &mut Context<Self>) {
        if self.cluster.is_some() {
            run_interval(ctx, TICK, Self::check_liveness);
        }
    }

    fn check_liveness(&mut self, ctx: &mut Context<Self>) {
        // The image that fenced this broker may have arrived while it was still starting.
        self.register_if_fenced(&Arc::clone(&self.last_image), ctx);
        let Some(cluster) = &self.cluster else { return };
        let Some(voter) = cluster.voter.load_full() else { return };
        let led = voter.leader_and_epoch().filter(|(leader, _)| *leader == self.context.broker);
        let (epoch, image) = (led.map(|(_, epoch)| epoch), self.pipeline.tip());
        let mut unresponsive = Vec::new();
        cluster.contacts.update(|it, now_ms| it.on_tick(now_ms, epoch, image, &mut unresponsive));
        if epoch.is_some() {
            voter.members().complete_change();
            for probe in cluster.observer_probes(image) {
                ctx.spawn(probe.into_actor(self));
            }
        }
        if unresponsive.is_empty() {
            return;
        }
        let brokers: Vec<_> = unresponsive.iter().map(|fence| fence.broker).collect();
        let records = fence_brokers(image, &brokers);
        let on_outcome = move |outcome| {
            if outcome == Outcome::Done {
                for Fence { broker: BrokerId(broker), reason } in unresponsive {
                    tracing::warn!(broker, reason, "unresponsive broker fenced");
                }
            }
            (outcome == Outcome::Stale).then_some(Retry::Check(Self::check_liveness))
        };
        self.submit(records, Waiter::new(on_outcome), ctx);
    }

    /// Registers this broker again if it was fenced while running.
    pub(super) fn register_if_fenced(&mut self, image: &MetadataImage, ctx: &mut Context<Self>) {
        let me = self.cluster.as_ref().and_then(|cluster| cluster.own_registration(image));
        let Some(fenced) = me.filter(|broker| broker.fenced && !self.is_registering) else {
            return;
        };
        tracing::warn!("this broker was fenced although it is running: registering again");
        let record = RegisterBrokerRecord { fenced: false, ..fenced.registration() };
        let registration = Registration { record, losses: Default::default() };
        let (reply, response) = oneshot::channel();
        self.decide(Command::RegisterBroker(registration, reply), ctx);
        // A command is retried for as long as its response is awaited.
        self.is_registering = true;
        ctx.spawn(response.into_actor(self).map(|response, this, ctx| {
            this.is_registering = false;
            // The broker may have been fenced again meanwhile.
            if matches!(response, Ok(Ok(()))) {
                this.register_if_fenced(&Arc::clone(&this.last_image), ctx);
            }
        }));
    }
}
