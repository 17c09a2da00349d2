//! The consumer actor. It shares the consumer's state with the `Consumer` handle, and sends the
//! broker requests that this state needs, such as fetches, commits and heartbeats.

mod batches;
mod close;
mod commit;
mod config;
mod error;
mod gaps;
mod group;
mod grouped;
mod handle;
mod handlers;
mod listener;
mod lookups;
pub mod messages;
mod metadata;
pub(crate) mod outputs;
mod shared;
mod supervised;
mod topic_tag;
mod transactional;

use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Context};
pub use commit::{OffsetAndMetadata, Offsets};
pub use config::ConsumerConfig;
pub use error::ConsumerError;
#[doc(hidden)]
pub use gaps::split_accepted_end;
use group::Group;
pub use handle::Consumer;
pub use listener::{Rebalance, RebalanceListener};
pub use lookups::TimedOffset;
use ottla_runtime::{DeadlineDriver, now};
use shared::{CloseGuard, Shared};
pub use transactional::TransactionInput;

use super::cluster::Cluster;
use crate::machine::fetcher::Outputs;
use crate::machine::{RefreshSchedule, membership};

/// The actor behind one consumer.
///
/// The actor lives on the thread that started it and is owned by its [`Consumer`] handle. Its
/// mailbox holds 16 messages; one wake-up message covers any number of changes to the state that it
/// shares with the handle. The actor never blocks. A panic closes the consumer, and every call on
/// its handle then fails; supervised consumers and tables replace it.
pub struct ConsumerActor {
    hold: CloseGuard,
    cluster: Rc<Cluster>,
    group: Option<Group>,
    metadata: RefreshSchedule,
    deadlines: DeadlineDriver,
    closing: Option<close::Closing>,
}

impl Actor for ConsumerActor {
    type Context = Context<Self>;
}

impl ConsumerActor {
    fn new(shared: Arc<Shared>, cluster: Rc<Cluster>, group: Option<Group>) -> Self {
        let metadata = cluster.refresh_schedule();
        let deadlines = DeadlineDriver::new();
        Self { hold: CloseGuard(shared), cluster, group, metadata, deadlines, closing: None }
    }

    /// Polls the group membership and fetch state machines, performs the actions that they output,
    /// and sets a timer for the next deadline.
    fn drive(
        &mut self,
        mut outputs: Outputs,
        group_outputs: membership::Outputs,
        ctx: &mut Context<Self>,
    ) {
        // Cleared before the state is read, so that a change on another thread wakes the actor
        // again.
        self.hold.0.lock().wake_pending = false;
        self.take_subscription();
        self.poll_group(group_outputs, ctx);
        if self.close_if_ready(ctx) {
            return;
        }
        self.look_up_assigned_topics();
        self.commit_if_due(ctx);
        let (tick, group_deadline) = (now(), self.group_deadline());
        let next = {
            let mut state = self.hold.0.lock();
            state.group_deadline = group_deadline;
            state.fetcher.poll(tick, &self.cluster.metadata(), &mut outputs);
            state.fetcher.next_deadline(tick)
        };
        self.apply_outputs(outputs, ctx);
        self.refresh_if_due(ctx);
        let close_deadline = self.closing.as_ref().map(|closing| closing.deadline);
        let next = [next, self.metadata.next_deadline(), group_deadline, close_deadline];
        let next = next.into_iter().flatten().min().filter(|next| *next < u64::MAX);
        self.deadlines.arm(ctx, next, Self::on_deadline);
    }

    fn on_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadlines.fired();
        self.drive(Outputs::new(), membership::Outputs::new(), ctx);
    }
}
