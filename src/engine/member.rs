//! The handle of a group member that delivers its records to an actor.

mod delivery;
mod heartbeat;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use actix::Recipient;
use ottla_wire::base::TopicPartition;
use tokio::sync::watch;

use super::{Delivery, EngineError, Group, SubscriptionEnd};

/// A membership in a consumer group. Dropping it leaves the group.
///
/// Offsets are committed about once a second, when partitions are revoked, on `leave`, and when the
/// engine stops. Records are delivered at least once. The membership ends if the actor stops or
/// panics; the consumers of [`Engine::client`](super::Engine::client) are restarted instead. It
/// also ends if records were deleted before the group read them.
///
/// ```
/// # use ottla::{Batch, Delivery, Engine, Membership, Offset};
/// # use actix::prelude::*;
/// # struct Bill(tokio::sync::mpsc::UnboundedSender<Delivery>);
/// # impl Actor for Bill { type Context = Context<Self>; }
/// #
/// # impl Handler<Delivery> for Bill {
/// #     type Result = ();
/// #     fn handle(&mut self, orders: Delivery, _: &mut Context<Self>) {
/// #         self.0.send(orders).expect("somebody listens");
/// #     }
/// # }
/// #
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// # let (sender, mut delivered) = tokio::sync::mpsc::unbounded_channel();
/// # let bill = Bill(sender).start();
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// let billing = engine.group("billing");
/// let member: Membership = billing.join(&["orders"], bill.recipient()).await?;
/// assert_eq!(member.assignment()["orders"], [0]);
/// assert_eq!(delivered.recv().await.expect("a delivery").records.len(), 1);
/// // leaving commits the offsets of the processed records
/// member.leave().await?;
/// assert_eq!(billing.committed("orders").await?[&0].offset, Offset(1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a member leaves its group when this is dropped"]
pub struct Membership {
    assigned: watch::Receiver<Vec<TopicPartition>>,
    leave: watch::Sender<bool>,
    /// Set before `assigned` closes.
    outcome: Arc<OnceLock<Result<(), SubscriptionEnd>>>,
}

impl Group {
    /// Joins the group, which may also have members over TCP, and sends the records of the assigned
    /// partitions to an actor. Reading starts at the committed offset, or else at the earliest.
    /// Each partition has at most one delivery in flight. Returns after the first assignment.
    ///
    /// Must be called on an actix arbiter, which then does the reading.
    ///
    /// ```
    /// # use ottla::{Batch, Delivery, Engine, Offset};
    /// # use actix::prelude::*;
    /// struct Bill(u32);
    /// # impl Actor for Bill { type Context = Context<Self>; }
    ///
    /// impl Handler<Delivery> for Bill {
    ///     type Result = ();
    ///     fn handle(&mut self, orders: Delivery, _: &mut Context<Self>) {
    ///         self.0 += orders.records.len() as u32;
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # System::new().block_on(async {
    /// # let engine = Engine::ephemeral().without_listener().start().await?;
    /// engine.topic("orders").append(Batch::value("one espresso")).await?;
    /// let billing = engine.group("billing");
    /// let member = billing.join(&["orders"], Bill(0).start().recipient()).await?;
    /// assert_eq!(member.assignment()["orders"], [0]);
    /// member.leave().await?;
    /// # engine.stop().await;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the group rejects the member, has no coordinator for 30 seconds, or the engine has
    /// been stopped.
    pub async fn join(
        &self,
        topics: &[&str],
        subscriber: Recipient<Delivery>,
    ) -> Result<Membership, SubscriptionEnd> {
        let (assign, assigned) = watch::channel(Vec::new());
        let (leave, leaving) = watch::channel(false);
        let mut membership = Membership { assigned, leave, outcome: Arc::default() };
        let (group, outcome) = (self.clone(), Arc::clone(&membership.outcome));
        let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
        tokio::task::spawn_local(async move {
            let result = delivery::run(group, &topics, subscriber, &assign, leaving).await;
            outcome.get_or_init(|| result);
        });
        membership.reassigned().await.map(|()| membership)
    }
}

impl Membership {
    /// The currently assigned partitions, by topic; none once the membership has ended.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<String, Vec<i32>> {
        let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for partition in self.assigned.borrow().iter().filter(|_| self.outcome.get().is_none()) {
            let topic = assignment.entry(partition.topic.to_string()).or_default();
            topic.push(partition.partition);
        }
        assignment
    }

    /// Waits until the member has received a new assignment since the last call.
    ///
    /// # Errors
    /// Returns the cause if the membership has ended.
    pub async fn reassigned(&mut self) -> Result<(), SubscriptionEnd> {
        self.assigned.changed().await.map_err(|_| self.cause())
    }

    /// Waits until the membership ends by itself, and returns the cause.
    pub async fn ended(&self) -> SubscriptionEnd {
        let mut assigned = self.assigned.clone();
        while assigned.changed().await.is_ok() {}
        self.cause()
    }

    /// Finishes in-flight deliveries, commits, and leaves the group.
    ///
    /// # Errors
    /// Returns the cause if the membership had already ended.
    pub async fn leave(self) -> Result<(), SubscriptionEnd> {
        self.leave.send_replace(true);
        let cause = self.ended().await;
        self.outcome.get().cloned().unwrap_or(Err(cause))
    }

    /// There is no outcome if the arbiter that ran the member has stopped.
    fn cause(&self) -> SubscriptionEnd {
        let cause = self.outcome.get().cloned().and_then(Result::err);
        cause.unwrap_or(SubscriptionEnd::Failed(EngineError::Stopped))
    }
}
