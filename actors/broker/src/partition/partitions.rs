//! The partitions of this broker: starts and stops their actors, and finds them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::{Handler, Message};
use dashmap::DashMap;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::Refusal;
use ottla_runtime::{
    Answer, Child, Generation, Guardian, LastResort, Refused, Registry, ReplyPort, Route, offer,
    tell,
};
use ottla_wire::base::{BrokerId, Hashes, Offset, TopicName, TopicPartition};

use super::messages::{
    Append, DeleteRecords, DescribeProducers, EpochEnd, ListOffset, OpenReply, Read, ReadCopy,
    SpecChanged, Stop, TrimLog, Unwatch, Watch, WhenOpen,
};
use super::relocations::Relocations;
use super::traffic::Departed;
use super::{
    FollowerRead, FollowerWatch, PartitionActor, PartitionCell, PartitionSpec, Proposals,
    ReadForCopy, Relocate, Relocated, Replicate,
};
use crate::storage::replies::AppendRefused;
use crate::storage::{Evict, StorageDir};

/// Room in a partition's mailbox: for a request of each of thousands of clients that all write to
/// one partition. It takes memory only as far as it is filled; what the requests hold is bounded by
/// their permits.
const MAILBOX: usize = 16_384;

/// How soon a dead partition's log is given back again, if its storage actor died meanwhile.
const GIVE_BACK_AGAIN: Duration = Duration::from_millis(20);

/// A message that can be answered without its partition.
pub trait Refusable {
    /// Answers with a refusal.
    fn refuse(self, refusal: Refusal);

    /// Answers that the partition was given up, which does not pass by itself.
    fn refuse_for_good(self)
    where
        Self: Sized,
    {
        self.refuse(Refusal::StorageError);
    }
}

macro_rules! refusable {
    ($($message:ty),*) => {
        $(impl Refusable for $message {
            fn refuse(self, refusal: Refusal) {
                self.reply.send(Err(refusal.into()));
            }
        })*
    };
}

impl Refusable for Append {
    fn refuse(self, refusal: Refusal) {
        self.reply.send(Err(refusal.into()));
    }

    /// With a code that producers give up at, and a text that they show: after a storage error they
    /// would try until their time is over.
    fn refuse_for_good(self) {
        self.reply.send(Err(AppendRefused {
            code: ResponseError::UnknownServerError,
            message: Some(GIVEN_UP.to_owned()),
            ..Refusal::StorageError.into()
        }));
    }
}

const GIVEN_UP: &str = "the partition is offline after repeated failures, see the broker's log: \
    start the broker again, or delete the topic";

refusable!(
    Read,
    FollowerRead,
    ReadForCopy,
    Replicate,
    ListOffset,
    DeleteRecords,
    TrimLog,
    EpochEnd,
    DescribeProducers
);

impl Refusable for ReadCopy {
    fn refuse(self, refusal: Refusal) {
        self.0.refuse(refusal);
    }
}

impl Refusable for Relocate {
    /// The copy comes again.
    fn refuse(self, _: Refusal) {
        self.reply.send(Some(Relocated::NotNow(self.copy)));
    }
}

impl Refusable for Watch {
    fn refuse(self, _: Refusal) {
        self.watcher.moved();
    }
}

impl Refusable for FollowerWatch {
    /// Its watcher tells by being dropped.
    fn refuse(self, _: Refusal) {}
}

impl Refusable for Unwatch {
    /// A watcher that nobody takes out goes at its deadline.
    fn refuse(self, _: Refusal) {}
}

/// The partitions this broker hosts.
pub struct Partitions {
    local: BrokerId,
    guardian: Guardian,
    routes: Arc<Registry<TopicPartition, PartitionActor>>,
    pub(super) cells: DashMap<TopicPartition, Arc<PartitionCell>, Hashes>,
    /// How many of them were given up.
    offline: Arc<AtomicUsize>,
    proposals: Proposals,
    relocations: Relocations,
    pub(super) departed: Departed,
}

impl Partitions {
    /// None yet; actors are started by `guardian`, for broker `local`.
    #[must_use]
    pub fn new(local: BrokerId, guardian: Guardian) -> Arc<Self> {
        let routes = Arc::new(Registry::new());
        let (cells, offline) = (DashMap::default(), Arc::default());
        let (proposals, departed) = (Proposals::default(), Departed::default());
        let relocations = Relocations::default();
        Arc::new(Self { local, guardian, routes, cells, offline, proposals, relocations, departed })
    }

    /// Where leaders say whom they want to be in sync.
    pub(crate) fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// The replicas that go to other log directories.
    pub(crate) fn relocations(&self) -> &Relocations {
        &self.relocations
    }

    /// The way to a partition's actor.
    #[must_use]
    pub fn route(&self, partition: &TopicPartition) -> Option<Arc<Route<PartitionActor>>> {
        self.routes.get(partition)
    }

    /// Hands a message to a partition; one that cannot be delivered is refused.
    pub fn send<M>(&self, partition: &TopicPartition, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        self.send_or(partition, message, Refusal::UnknownPartition);
    }

    /// As [`Self::send`], with the refusal if this broker has no actor for the partition.
    pub fn send_or<M>(&self, partition: &TopicPartition, message: M, missing: Refusal)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        let Some(route) = self.route(partition) else { return message.refuse(missing) };
        match offer(&route.addr, message) {
            Ok(()) => {}
            Err(Refused::Full(message)) => message.refuse(Refusal::Busy),
            Err(Refused::Gone(message)) => match self.while_gone(partition) {
                Some(refusal) => message.refuse(refusal),
                None => message.refuse_for_good(),
            },
        }
    }

    /// Starts a partition's actor on its core, with its log in `dir`. Resolves when the log is
    /// open; at once with the state of one that is running already.
    pub fn start(&self, spec: PartitionSpec, dir: &Arc<StorageDir>) -> Answer<OpenReply> {
        let partition = spec.partition.clone();
        let (reply, answer) = ReplyPort::oneshot();
        if self.routes.get(&partition).is_some() {
            self.update(spec);
        } else {
            dir.takes_in(&partition);
            let cell = Arc::new(PartitionCell::new(spec, Arc::clone(dir)));
            self.cells.insert(partition.clone(), Arc::clone(&cell));
            self.spawn(partition.clone(), cell);
        }
        if let Some(route) = self.routes.get(&partition) {
            tell(&route.addr, WhenOpen(reply));
        }
        answer
    }

    fn spawn(&self, partition: TopicPartition, cell: Arc<PartitionCell>) {
        let core = self.guardian.cores().core_of(&partition);
        let local = self.local;
        let (routes, given_up) = (Arc::clone(&self.routes), Arc::clone(&cell));
        let (count, proposals) = (Arc::clone(&self.offline), self.proposals.clone());
        // whoever sends to it is told so from then on, until it is deleted
        let offline = LastResort::offline(move |_| {
            given_up.offline.store(true, Ordering::Release);
            count.fetch_add(1, Ordering::AcqRel);
        });
        let name = format!("partition {partition}");
        let child = Child::new(name, core, offline, move |_, epitaph| {
            PartitionActor::new(Arc::clone(&cell), local, core, proposals.clone(), epitaph)
        });
        let publish = move |route| routes.publish(partition.clone(), route);
        self.guardian.start(child.mailbox(MAILBOX).publish(publish));
    }

    /// Puts a changed leader or changed settings in force.
    pub fn update(&self, spec: PartitionSpec) {
        let partition = spec.partition.clone();
        let Some(cell) = self.cells.get(&partition).map(|cell| Arc::clone(&cell)) else { return };
        cell.spec.store(Arc::new(spec));
        if let Some(route) = self.routes.get(&partition) {
            tell(&route.addr, SpecChanged);
        }
    }

    /// The specification in force.
    #[must_use]
    pub fn spec(&self, partition: &TopicPartition) -> Option<Arc<PartitionSpec>> {
        self.cells.get(partition).map(|cell| cell.spec.load_full())
    }

    /// What is committed of a partition, if that is known.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cells.get(partition)?.high_watermark.get()
    }

    /// Where a partition's log lies.
    #[must_use]
    pub fn dir(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.cells.get(partition).map(|cell| cell.dir.load_full())
    }

    /// Stops a partition, and with `delete` takes its log away (its files go later). Resolves when
    /// the log is closed, or out of the way.
    pub fn stop(&self, partition: &TopicPartition, delete: bool) -> Answer<()> {
        let (reply, answer) = ReplyPort::oneshot();
        let traffic = self.cells.get(partition).map(|cell| Arc::clone(&cell.traffic));
        let cell = self.departed.note(partition, traffic, || self.cells.remove(partition));
        let route = self.routes.remove(partition);
        let (Some((partition, cell)), Some(route)) = (cell, route) else { return answer };
        if cell.offline.load(Ordering::Acquire) {
            self.offline.fetch_sub(1, Ordering::AcqRel);
        }
        let (cores, core) = (Arc::clone(self.guardian.cores()), route.core);
        let stopped = ReplyPort::new(move |stopped: Option<()>| match stopped {
            Some(()) => reply.send(()),
            // its actor is dead, or died of it: nobody else will give the log back
            None => {
                cores.run_on(core, move || {
                    actix_rt::spawn(async move {
                        give_back(&cell, core, &partition, delete).await;
                        reply.send(());
                    });
                });
            }
        });
        tell(&route.addr, Stop { delete, reply: stopped });
        answer
    }

    /// Every partition.
    #[must_use]
    pub fn list(&self) -> Vec<TopicPartition> {
        self.cells.iter().map(|cell| cell.key().clone()).collect()
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    /// True if there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Which incarnation of a partition's actor is running.
    #[must_use]
    pub fn generation(&self, partition: &TopicPartition) -> Option<Generation> {
        self.route(partition).map(|route| route.generation)
    }

    /// Whether a partition was given up.
    #[must_use]
    pub fn is_offline(&self, topic: &TopicName, index: i32) -> bool {
        self.offline.load(Ordering::Acquire) > 0
            && self
                .cells
                .get(&TopicPartition::new(Arc::clone(topic), index))
                .is_some_and(|cell| cell.offline.load(Ordering::Acquire))
    }

    /// The refusal while a partition's actor is being rebuilt; none if it was given up.
    fn while_gone(&self, partition: &TopicPartition) -> Option<Refusal> {
        let Some(cell) = self.cells.get(partition) else { return Some(Refusal::UnknownPartition) };
        let leadership = &cell.spec.load().leadership;
        let (leader, epoch) = (leadership.leader, leadership.epoch);
        (!cell.offline.load(Ordering::Acquire)).then_some(Refusal::NotLeader { leader, epoch })
    }
}

/// Has the log of a dead partition closed or deleted, unless its directory is offline.
async fn give_back(cell: &PartitionCell, core: usize, partition: &TopicPartition, delete: bool) {
    let delay_ms = cell.spec.load().log.file_delete_delay_ms;
    while cell.dir.load().is_online() {
        if let Some(storage) = cell.dir.load().storage(core) {
            let (reply, done) = ReplyPort::oneshot();
            let delete = delete.then_some(delay_ms);
            tell(&storage, Evict { partition: partition.clone(), delete, reply });
            if done.await.is_some() {
                return;
            }
        }
        tokio::time::sleep(GIVE_BACK_AGAIN).await;
    }
}
