//! Broker liveness: the active controller fences unresponsive brokers, and a running broker that
//! was fenced registers again.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{MetadataImage, RegisterBrokerRecord, fence_brokers};
use ottla_runtime::{monotonic_ms, run_interval};
use ottla_wire::base::BrokerId;
use tokio::sync::oneshot;

use super::ControllerActor;
use super::messages::{Command, Registration};
use super::outputs::{Outcome, Waiter};

/// How often the leader of the quorum looks whether the others are there.
const LOOK: Duration = Duration::from_millis(25);

/// Whoever did not look for so long stood still itself, and has to listen first.
const STOOD_STILL_MS: u64 = 500;

impl ControllerActor {
    /// From now on this node, whenever it leads the quorum, sees to it that nobody waits for a dead
    /// broker.
    pub(super) fn watch_brokers(&mut self, ctx: &mut Context<Self>) {
        if self.cluster.is_some() {
            run_interval(ctx, LOOK, Self::look_for_dead_brokers);
        }
    }

    fn look_for_dead_brokers(&mut self, ctx: &mut Context<Self>) {
        let (Some(cluster), Some(consensus)) = (&self.cluster, &self.consensus) else { return };
        let now_ms = monotonic_ms();
        let stood_still = now_ms.saturating_sub(self.looked_ms) > STOOD_STILL_MS;
        self.looked_ms = now_ms;
        if stood_still || consensus.leader() != Some(self.context.broker) {
            self.leads_since_ms = None;
            return;
        }
        let since_ms = *self.leads_since_ms.get_or_insert(now_ms);
        let image = self.pipeline.tip();
        cluster.settle_members();
        cluster.look_for_late_visitors(image);
        let unresponsive = cluster.unresponsive(image, since_ms);
        if unresponsive.is_empty() {
            return;
        }
        let records = fence_brokers(image, &unresponsive.keys().copied().collect::<Vec<_>>());
        // If another entry wins the race, the next check finds these brokers again.
        let told = move |outcome| {
            if outcome == Outcome::Done {
                for (BrokerId(broker), reason) in unresponsive {
                    tracing::warn!(broker, reason, "unresponsive broker fenced");
                }
            }
            None
        };
        self.submit(records, Waiter::new(told), ctx);
    }

    /// A broker that others took for dead, and that is not, makes itself known again.
    pub(super) fn return_if_fenced(&mut self, image: &MetadataImage, ctx: &mut Context<Self>) {
        let me = self.cluster.as_ref().and_then(|cluster| cluster.own_registration(image));
        let Some(fenced) = me.filter(|broker| broker.fenced && !self.returning) else { return };
        tracing::warn!("this broker was fenced although it is running: registering again");
        let record = RegisterBrokerRecord { fenced: false, ..fenced.registration() };
        let registration = Registration { record, losses: Default::default() };
        let (reply, answer) = oneshot::channel();
        self.decide(Command::RegisterBroker(registration, reply), ctx);
        // as long as somebody waits, it is decided until it holds
        self.returning = true;
        ctx.spawn(answer.into_actor(self).map(|answer, this, ctx| {
            this.returning = false;
            // It may have been taken for dead once more meanwhile.
            if matches!(answer, Ok(Ok(()))) {
                this.return_if_fenced(&Arc::clone(&this.given), ctx);
            }
        }));
    }
}
