//! The producer actor. It passes records to the accumulator (the state machine that batches them),
//! sends the resulting requests, and delivers each record's result.

mod conditional;
mod encoded;
mod handle;
mod handlers;
pub mod messages;
pub(crate) mod outputs;
mod partitions;
mod rejections;
mod transactional;
mod transactions;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, ActorContext, Context};
pub use conditional::AppendAtError;
pub use handle::{Acks, Delivery, Producer, ProducerConfig};
use handle::{Inbox, Waiter};
use ottla_runtime::DeadlineDriver;
use ottla_wire::base::{BrokerId, HashMap};
#[doc(hidden)]
pub use rejections::Rejections;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
pub use transactional::TransactionalProducer;
use transactions::Transactions;

use super::cluster::Cluster;
use crate::machine::accumulator::{Outputs, ProduceError};
use crate::machine::{Accumulator, RefreshSchedule};

/// The actor behind one producer.
///
/// The actor lives on the thread that started it. It stops once the producer is closed or its last
/// [`Producer`] handle is dropped, and every record has completed. Its mailbox holds 16 messages;
/// records arrive through a separate queue (`Inbox`), and one wake-up message covers any number of
/// them. The actor never blocks. A panic fails the future of every pending record; a
/// [`Client`](crate::Client) then replaces its producer.
pub struct ProducerActor {
    machine: Accumulator<Waiter>,
    cluster: Rc<Cluster>,
    inbox: Arc<Inbox>,
    rejections: Rejections,
    acks: Acks,
    /// `None` unless the producer is transactional.
    transactions: Option<Transactions>,
    /// The callers waiting for a flush, by flush token.
    flushes: HashMap<u64, oneshot::Sender<()>>,
    next_flush: u64,
    metadata: RefreshSchedule,
    /// The brokers whose connection is watched for its end, which is done only with acks=0.
    watched: BTreeSet<BrokerId>,
    partition_counts: partitions::PublishedCounts,
    deadlines: DeadlineDriver,
    /// The in-flight requests. They are aborted with the actor, which closes its connections.
    tasks: JoinSet<()>,
    /// Whether the producer was closed or its last handle dropped, so no more records arrive.
    closing: bool,
}

impl Actor for ProducerActor {
    type Context = Context<Self>;
}

impl Drop for ProducerActor {
    fn drop(&mut self) {
        let left = self.inbox.close();
        // Fail the records left in the inbox, but not during a panic, because failing a record may
        // run a user callback. A delivery future still fails then, since its sender is dropped.
        if !std::thread::panicking() {
            left.into_iter().for_each(|(_, waiter)| waiter.done(Err(ProduceError::Closed)));
        }
    }
}

impl ProducerActor {
    fn new(
        machine: Accumulator<Waiter>,
        cluster: Rc<Cluster>,
        inbox: Arc<Inbox>,
        acks: Acks,
        transactions: Option<Transactions>,
    ) -> Self {
        let metadata = cluster.refresh_schedule();
        Self {
            machine,
            cluster,
            inbox,
            rejections: Rejections::default(),
            acks,
            transactions,
            flushes: HashMap::default(),
            next_flush: 0,
            metadata,
            watched: BTreeSet::new(),
            partition_counts: Default::default(),
            deadlines: DeadlineDriver::new(),
            tasks: JoinSet::new(),
            closing: false,
        }
    }

    /// Polls the accumulator, applies its outputs, and arms the next timer.
    fn drive(&mut self, mut outputs: Outputs<Waiter>, ctx: &mut Context<Self>) {
        while self.tasks.try_join_next().is_some() {}
        let now = ottla_runtime::now();
        if self.transactions.is_some() {
            self.poll_transaction(now, &mut outputs, ctx);
        } else {
            self.machine.poll(now, &self.cluster.metadata(), &mut outputs);
        }
        self.apply_outputs(outputs, ctx);
        let may_stop = match &self.transactions {
            Some(transactions) => transactions.may_stop(now.monotonic_ms),
            None => self.machine.is_idle(),
        };
        if self.closing && may_stop {
            // Stop explicitly, because a pending timer would keep the actor alive.
            ctx.stop();
            return;
        }
        self.refresh_if_due(ctx);
        let transactions = self.transactions.as_ref().and_then(Transactions::next_deadline);
        let next = [self.machine.next_deadline(), transactions, self.metadata.next_deadline()];
        let next = next.into_iter().flatten().min().filter(|next| *next < u64::MAX);
        self.deadlines.arm(ctx, next, Self::on_deadline);
    }

    fn on_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadlines.fired();
        self.drive(Outputs::new(), ctx);
    }
}
