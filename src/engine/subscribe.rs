//! Pushes batches to an actor. Each partition has one task, which reads again only after the actor
//! has processed the previous batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{MailboxError, Message, Recipient};
use ottla_log::partition::PartitionError;
use ottla_wire::base::{Offset, TopicName};
use parking_lot::Mutex;
use tokio::task::{JoinHandle, JoinSet};

use super::{EngineError, Partition, Read, ReadOptions, Record, Topic};

/// The maximum wait of one long poll.
const LONG_POLL: Duration = Duration::from_secs(10);

/// The backoff before a rejected read is retried, like a client's `retry.backoff.ms`.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The interval for discovering new partitions.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);

/// The message that carries one partition's records to a subscriber. That partition's next delivery
/// is sent once the handler's result is ready: for a `ResponseFuture`, once the future has
/// resolved.
///
/// ```
/// # use ottla::{Batch, Delivery, Engine, StartAt};
/// # use actix::prelude::*;
/// struct Bill(tokio::sync::mpsc::UnboundedSender<Delivery>);
/// # impl Actor for Bill { type Context = Context<Self>; }
///
/// impl Handler<Delivery> for Bill {
///     type Result = ();
///     fn handle(&mut self, orders: Delivery, _: &mut Context<Self>) {
///         self.0.send(orders).expect("somebody listens");
///     }
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// # let (sender, mut delivered) = tokio::sync::mpsc::unbounded_channel();
/// # let bill = Bill(sender).start();
/// let orders = engine.topic("orders");
/// orders.append(Batch::value("one espresso")).await?;
/// let subscription = orders.subscribe(bill.recipient(), StartAt::Earliest).await?;
/// let delivery = delivered.recv().await.expect("a delivery");
/// assert_eq!((&*delivery.topic, delivery.partition), ("orders", 0));
/// assert_eq!(delivery.records[0].value.as_deref(), Some(&b"one espresso"[..]));
/// // nothing is left to read
/// assert_eq!(delivery.next_offset, delivery.high_watermark);
/// # drop(subscription);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, Message, PartialEq, Eq)]
#[rtype(result = "()")]
pub struct Delivery {
    /// The topic name.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The records, in offset order; never empty.
    pub records: Vec<Record>,
    /// The offset at which to resume after these records.
    pub next_offset: Offset,
    /// The partition's high watermark. Its distance from `next_offset` is the remaining lag.
    pub high_watermark: Offset,
}

/// Where a subscription starts.
///
/// ```
/// # use ottla::{Delivery, Engine, Offset, StartAt};
/// # use std::collections::BTreeMap;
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
/// let words = engine.topic("words");
/// words.append(["to", "be", "or"].into_iter().collect()).await?;
/// let from = StartAt::Offsets(BTreeMap::from([(0, Offset(2))]));
/// let subscription = words.subscribe(bill.recipient(), from).await?;
/// let delivery = delivered.recv().await.expect("a delivery");
/// assert_eq!(delivery.records[0].value.as_deref(), Some(&b"or"[..]));
/// # drop(subscription);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// Start at the earliest available record.
    Earliest,
    /// Start with the next record appended.
    Latest,
    /// Start at these offsets, by partition. Partitions not listed start at the earliest record. An
    /// offset that was deleted ends the subscription with [`EngineError::RecordsDeleted`]. For a
    /// queue's topic, see [`Topic::accept_dropped_jobs`].
    Offsets(BTreeMap<i32, Offset>),
}

/// Why a subscription ended by itself.
///
/// ```
/// # use ottla::{Delivery, Engine, StartAt, SubscriptionEnd};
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
/// let orders = engine.topic("orders");
/// let mut subscription = orders.subscribe(bill.recipient(), StartAt::Latest).await?;
/// engine.admin().delete_topic("orders").await?;
/// let end = subscription.ended().await;
/// assert!(matches!(end, SubscriptionEnd::Failed(_)), "{end}");
/// # drop(delivered);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionEnd {
    /// The subscriber actor has stopped or panicked.
    #[error("the subscriber is gone")]
    SubscriberGone,
    /// The log cannot be read, its next records were deleted, or the engine has been stopped.
    #[error("{0}")]
    Failed(EngineError),
}

/// The offset at which each partition's next delivery starts.
type Positions = Arc<Mutex<BTreeMap<i32, Offset>>>;

/// A running subscription. Dropping it ends the subscription.
///
/// Records are delivered at least once: a delivery whose handler has not finished when the
/// subscription ends is repeated on resuming at [`Subscription::positions`].
///
/// ```
/// # use ottla::{Batch, Delivery, Engine, Offset, StartAt};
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
/// let orders = engine.topic("orders");
/// orders.append(Batch::value("one espresso")).await?;
/// let first = Bill(sender.clone()).start().recipient();
/// let subscription = orders.subscribe(first, StartAt::Earliest).await?;
/// delivered.recv().await.expect("a delivery");
/// // end this subscription, and resume from its positions with another
/// let positions = subscription.unsubscribe();
/// let second = Bill(sender).start().recipient();
/// let subscription = orders.subscribe(second, StartAt::Offsets(positions)).await?;
/// assert!(subscription.positions()[&0] <= Offset(1));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a subscription ends when it is dropped"]
pub struct Subscription {
    positions: Positions,
    task: JoinHandle<SubscriptionEnd>,
    /// Why the subscription ended, once that is known.
    end: Option<SubscriptionEnd>,
}

impl Topic {
    /// Sends the records of every partition to an actor, including partitions added later. Each
    /// partition has at most one delivery in flight, of at most 1 MiB as stored in the log.
    /// Partitions do not wait for each other.
    ///
    /// Must be called on an actix arbiter, which then does the reading.
    ///
    /// # Errors
    /// Fails if the topic does not exist and cannot be created, or the engine has been stopped.
    pub async fn subscribe(
        &self,
        subscriber: Recipient<Delivery>,
        from: StartAt,
    ) -> Result<Subscription, EngineError> {
        self.ensure_exists().await?;
        let topic = self.pinned();
        let (mut begin, mut accepted_ends) = (BTreeMap::new(), BTreeMap::new());
        for index in 0..self.partition_count()? {
            let partition = self.partition(index);
            let given = match &from {
                StartAt::Earliest => None,
                StartAt::Latest => Some(partition.latest().await?),
                StartAt::Offsets(offsets) => offsets.get(&index).copied(),
            };
            let offset = match given {
                Some(offset) if !self.accepts_dropped_jobs => offset,
                _ => {
                    let start = partition.earliest().await?;
                    accepted_ends.insert(index, partition.dropped_end().await?);
                    given.unwrap_or(start)
                }
            };
            begin.insert(index, offset);
        }
        let positions = Arc::new(Mutex::new(begin));
        let pump = Pump {
            topic,
            subscriber: Arc::new(subscriber),
            positions: Arc::clone(&positions),
            accepted_ends,
        };
        Ok(Subscription { positions, task: tokio::task::spawn_local(pump.run()), end: None })
    }
}

impl Subscription {
    /// The offset at which each partition's next delivery starts. Save these to resume later.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<i32, Offset> {
        self.positions.lock().clone()
    }

    /// Ends the subscription and returns the offsets to resume from. A delivery not yet handled
    /// counts as undelivered.
    #[must_use = "dropping the subscription ends it too"]
    pub fn unsubscribe(self) -> BTreeMap<i32, Offset> {
        self.task.abort();
        self.positions()
    }

    /// Waits until the subscription ends by itself. [`positions`](Self::positions) then gives the
    /// offsets from which another subscriber, such as the restarted actor, can resume.
    pub async fn ended(&mut self) -> SubscriptionEnd {
        if let Some(end) = &self.end {
            return end.clone();
        }
        let stopped = SubscriptionEnd::Failed(EngineError::Stopped);
        let end = (&mut self.task).await.unwrap_or(stopped);
        self.end.insert(end).clone()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state shared by the tasks of one subscription.
struct Pump {
    topic: Topic,
    /// The subscribing actor. It is shared through an `Arc` rather than cloned, because each clone
    /// of a `Recipient` raises the capacity of the actor's mailbox.
    subscriber: Arc<Recipient<Delivery>>,
    positions: Positions,
    /// The dropped ends of the partitions that accepted them at their start.
    accepted_ends: BTreeMap<i32, Offset>,
}

impl Pump {
    /// Runs a task for each partition until one of them ends; the others end with it.
    async fn run(self) -> SubscriptionEnd {
        let mut tasks = JoinSet::new();
        let mut started = 0;
        loop {
            match self.topic.partition_count() {
                Ok(count) => {
                    for index in started..count {
                        tasks.spawn_local(self.task(index));
                    }
                    started = started.max(count);
                }
                Err(stopped) => return SubscriptionEnd::Failed(stopped),
            }
            match tokio::time::timeout(DISCOVERY_INTERVAL, tasks.join_next()).await {
                Ok(Some(Ok(end))) => return end,
                // A task panicked, or the topic no longer has partitions.
                Ok(Some(Err(_)) | None) => {
                    return SubscriptionEnd::Failed(EngineError::unexpected());
                }
                Err(_) => {}
            }
        }
    }

    fn task(&self, index: i32) -> impl Future<Output = SubscriptionEnd> + use<> {
        let partition = self.topic.partition(index);
        let subscriber = Arc::clone(&self.subscriber);
        let positions = Arc::clone(&self.positions);
        let accepted_end = self.accepted_ends.get(&index).copied().unwrap_or_default();
        async move {
            loop {
                let from = positions.lock().get(&index).copied().unwrap_or(Offset::ZERO);
                match next(&partition, &subscriber, from, accepted_end).await {
                    Ok(to) => {
                        positions.lock().insert(index, to);
                    }
                    Err(end) => return end,
                }
            }
        }
    }
}

/// Reads from `from` and delivers the records. Returns the next offset.
async fn next(
    partition: &Partition,
    subscriber: &Recipient<Delivery>,
    from: Offset,
    accepted_end: Offset,
) -> Result<Offset, SubscriptionEnd> {
    let read = match long_poll(partition, from, accepted_end).await {
        Ok(read) => read,
        Err(error) => {
            recover(partition, error).await.map_err(SubscriptionEnd::Failed)?;
            return Ok(from);
        }
    };
    deliver(partition, subscriber, read).await
}

/// Delivers the records read and waits until the subscriber has processed them. Returns the next
/// offset.
pub(super) async fn deliver(
    partition: &Partition,
    subscriber: &Recipient<Delivery>,
    read: Read,
) -> Result<Offset, SubscriptionEnd> {
    let Some(offset) = read.records.first().map(|record| record.offset) else {
        return Ok(read.next_offset);
    };
    let next_offset = read.next_offset;
    let delivery = Delivery {
        topic: Arc::clone(partition.topic().topic_name()),
        partition: partition.index(),
        records: read.records,
        next_offset,
        high_watermark: read.high_watermark,
    };
    match subscriber.send(delivery).await {
        Ok(()) => Ok(next_offset),
        Err(MailboxError::Closed | MailboxError::Timeout) => {
            tracing::warn!(
                topic = partition.topic().name(),
                partition = partition.index(),
                %offset,
                "the subscriber has stopped or panicked: nothing is delivered from this offset on"
            );
            Err(SubscriptionEnd::SubscriberGone)
        }
    }
}

/// Handles a failed read: backs off before it is repeated, or fails on a permanent error.
pub(super) async fn recover(partition: &Partition, error: EngineError) -> Result<(), EngineError> {
    if let EngineError::Partition(PartitionError::OffsetOutOfRange { requested, log_start }) = error
    {
        if requested < log_start {
            let partition = partition.topic().at(partition.index());
            return Err(EngineError::RecordsDeleted { partition, from: requested, log_start });
        }
        // The offset is beyond the end of the log, so wait for the log to reach it.
        tokio::time::sleep(RETRY_BACKOFF).await;
        return Ok(());
    }
    let exists = partition.topic().partition_count().is_ok_and(|count| partition.index() < count);
    if !exists || partition.topic().is_deleted() || !error.is_retriable() {
        return Err(error);
    }
    tokio::time::sleep(RETRY_BACKOFF).await;
    Ok(())
}

/// Where a reader of a partition begins.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub(super) offset: Offset,
    /// The jobs that the cleaner has dropped below this offset are no gap.
    pub(super) accepted_end: Offset,
}

/// Looks up the earliest record, and waits for as long as the partition has no leader.
pub(super) async fn await_earliest(partition: &Partition) -> Result<Start, EngineError> {
    loop {
        let found = async {
            let offset = partition.earliest().await?;
            Ok(Start { offset, accepted_end: partition.dropped_end().await? })
        };
        match found.await {
            Err(error) => recover(partition, error).await?,
            found => return found,
        }
    }
}

/// Waits for records at a position in a [pinned](Topic::pinned) topic. Fails instead of passing
/// jobs that the cleaner has dropped, unless they are below `accepted_end`.
pub(super) async fn long_poll(
    partition: &Partition,
    from: Offset,
    accepted_end: Offset,
) -> Result<Read, EngineError> {
    if !partition.topic().is_deleted() {
        let read = partition.read_with(from, ReadOptions::wait(LONG_POLL)).await;
        let skips = |read: &Read| read.next_offset.0.abs_diff(from.0) > read.records.len() as u64;
        if read.as_ref().is_ok_and(skips)
            && let end = partition.dropped_end().await?
            && from.max(accepted_end) < end
        {
            let partition = partition.topic().at(partition.index());
            return Err(EngineError::JobsDropped { partition, from, end });
        }
        if !partition.topic().is_deleted() {
            return read;
        }
    }
    Err(PartitionError::UnknownPartition.into())
}
