//! What the controller decides without a client: who has gone, who is in sync, who leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_metadata::{
    IsrChange, MetadataImage, RegisterBrokerRecord, alter_isr, assign_directories,
    elect_preferred_leaders, fence_brokers, logs_lost, power_lost, resign_in_dirs,
    resign_user_topics_in_dirs, transfer_leadership, unregister_broker,
};
use ottla_runtime::{ReplyPort, monotonic_ms, run_interval};
use ottla_wire::base::{BrokerId, TopicId};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::ControllerActor;
use super::messages::{Command, Registration};
use super::moves::Move;
use super::outputs::{Outcome, Waiter};

/// How often the leader of the quorum looks whether the others are there.
const LOOK: Duration = Duration::from_millis(25);

/// Whoever did not look for so long stood still itself, and has to listen first.
const STOOD_STILL_MS: u64 = 500;

/// What a broker wants of the metadata for itself.
#[derive(Clone, Debug)]
pub(crate) enum Wish {
    /// Partitions that it leads shall have other in-sync replicas.
    InSync(Vec<IsrChange>),
    /// It wants to know all that is written so far.
    CatchUp,
    /// It has lost with the power what it had not synced.
    PowerLost,
    /// These log directories of it are gone for good, or all that it had.
    LogsLost(Option<BTreeSet<Uuid>>),
    /// The first of these log directories take nothing just now, and the others nothing of clients:
    /// others shall lead what lies there.
    StepBack(Vec<Uuid>, Vec<Uuid>),
    /// It is back before anybody missed it: these brokers run, and shall lead what they have too.
    HandOver(Vec<BrokerId>),
    /// It stops: others shall lead what it leads.
    Leave,
    /// A broker that has gone is to be forgotten.
    Forget(BrokerId),
    /// A client wants these changes, as far as they can be made.
    Moves(Vec<Move>),
    /// Replicas of it lie in these log directories now.
    Directories(Vec<(TopicId, i32, Uuid)>),
    /// If it leads the quorum: leaders shall go back to where they were placed.
    Balance,
}

/// This broker → controller, told; answered when it is carried out, with false if it must be asked
/// for again.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Wished {
    pub(crate) wish: Wish,
    pub(crate) done: ReplyPort<Option<bool>>,
}

impl Handler<Wished> for ControllerActor {
    type Result = ();

    fn handle(&mut self, Wished { wish, done }: Wished, ctx: &mut Context<Self>) {
        let Some(consensus) = &self.consensus else { return done.send(Some(false)) };
        let (image, me) = (self.pipeline.tip(), self.context.broker);
        let leads = consensus.leader() == Some(me);
        let records = match wish {
            Wish::InSync(changes) => alter_isr(image, me, &changes),
            Wish::CatchUp => Vec::new(),
            Wish::PowerLost => power_lost(image, me),
            Wish::LogsLost(gone) => logs_lost(image, me, gone.as_ref()),
            Wish::StepBack(full, low) => {
                let mut records = resign_in_dirs(image, me, &full);
                records.extend(resign_user_topics_in_dirs(image, me, &low));
                records
            }
            Wish::HandOver(running) => transfer_leadership(image, me, &running),
            Wish::Leave => fence_brokers(image, &[me]),
            Wish::Forget(broker) => unregister_broker(image, broker).unwrap_or_default(),
            Wish::Moves(moves) => moves.iter().filter_map(|it| it.decide(image).ok()).collect(),
            Wish::Directories(chosen) => assign_directories(image, me, &chosen),
            Wish::Balance if !leads => Vec::new(),
            Wish::Balance => elect_preferred_leaders(image),
        };
        let waiter = Waiter::new(move |outcome| {
            done.send(Some(matches!(outcome, Outcome::Done)));
            None
        });
        self.submit(records, waiter, ctx);
    }
}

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
        let gone = cluster.gone(image, since_ms);
        if gone.is_empty() {
            return;
        }
        let records = fence_brokers(image, &gone);
        let brokers = gone.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(", ");
        // if it comes too late, the next look finds it again
        let told = move |outcome| {
            if outcome == Outcome::Done {
                tracing::warn!(
                    brokers,
                    "brokers fenced (unreachable or session timed out): \
                     electing new leaders for their partitions"
                );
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
        let registration = Registration { record, unclean: false };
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
