//! This broker's partitions: starts and stops their actors, and routes messages to them.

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

/// A partition's mailbox capacity: enough for one request from each of thousands of clients that
/// all produce to it. Only queued messages use memory, and their data is bounded by memory permits.
const MAILBOX: usize = 16_384;

/// The backoff before releasing a dead partition's log again, if the storage actor died too.
const GIVE_BACK_AGAIN: Duration = Duration::from_millis(20);

/// A message that can be rejected without reaching its partition.
pub trait Refusable {
    /// Replies with an error.
    fn refuse(self, refusal: Refusal);

    /// Replies that the partition has failed permanently.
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

    /// Uses a non-retriable code and a message that producers display: after a storage error they
    /// would retry until their timeout.
    fn refuse_for_good(self) {
        self.reply.send(Err(AppendRefused {
            code: ResponseError::UnknownServerError,
            message: Some(GIVEN_UP.to_owned()),
            ..Refusal::StorageError.into()
        }));
    }
}

const GIVEN_UP: &str = "the partition is offline after repeated failures, see the broker's log: \
     restart the broker, or delete the topic";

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
    /// Returns the future replica, so that the move is retried.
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
    /// Dropping the watcher notifies its session.
    fn refuse(self, _: Refusal) {}
}

impl Refusable for Unwatch {
    /// A watcher that is not removed expires at its deadline.
    fn refuse(self, _: Refusal) {}
}

/// The partitions this broker hosts.
pub struct Partitions {
    local: BrokerId,
    guardian: Guardian,
    routes: Arc<Registry<TopicPartition, PartitionActor>>,
    pub(super) cells: DashMap<TopicPartition, Arc<PartitionCell>, Hashes>,
    /// The number of partitions that have failed permanently.
    offline: Arc<AtomicUsize>,
    proposals: Proposals,
    relocations: Relocations,
    pub(super) departed: Departed,
}

impl Partitions {
    /// Creates an empty set for broker `local`, whose actors are started by `supervisor`.
    #[must_use]
    pub fn new(local: BrokerId, guardian: Guardian) -> Arc<Self> {
        let routes = Arc::new(Registry::new());
        let (cells, offline) = (DashMap::default(), Arc::default());
        let (proposals, departed) = (Proposals::default(), Departed::default());
        let relocations = Relocations::default();
        Arc::new(Self { local, guardian, routes, cells, offline, proposals, relocations, departed })
    }

    /// The queue in which leaders put their ISR proposals.
    pub(crate) fn proposals(&self) -> &Proposals {
        &self.proposals
    }

    /// The replicas that are moving to other log directories.
    pub(crate) fn relocations(&self) -> &Relocations {
        &self.relocations
    }

    /// Returns the route to a partition's actor.
    #[must_use]
    pub fn route(&self, partition: &TopicPartition) -> Option<Arc<Route<PartitionActor>>> {
        self.routes.get(partition)
    }

    /// Sends a message to a partition, and rejects it if it cannot be delivered.
    pub fn send<M>(&self, partition: &TopicPartition, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        self.send_or(partition, message, Refusal::UnknownPartition);
    }

    /// Like [`Self::send`], with `missing` as the error if this broker has no actor for the
    /// partition.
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
    /// open; immediately, with the current state, if the partition is already running.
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
        // After a permanent failure, all messages are rejected until the partition is deleted.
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

    /// Applies changed leadership or settings.
    pub fn update(&self, spec: PartitionSpec) {
        let partition = spec.partition.clone();
        let Some(cell) = self.cells.get(&partition).map(|cell| Arc::clone(&cell)) else { return };
        cell.spec.store(Arc::new(spec));
        if let Some(route) = self.routes.get(&partition) {
            tell(&route.addr, SpecChanged);
        }
    }

    /// Returns a partition's current spec.
    #[must_use]
    pub fn spec(&self, partition: &TopicPartition) -> Option<Arc<PartitionSpec>> {
        self.cells.get(partition).map(|cell| cell.spec.load_full())
    }

    /// Returns a partition's high watermark, if known.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cells.get(partition)?.high_watermark.get()
    }

    /// Returns the directory that holds a partition's log.
    #[must_use]
    pub fn dir(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.cells.get(partition).map(|cell| cell.dir.load_full())
    }

    /// Stops a partition and, with `delete`, deletes its log (the files are removed later).
    /// Resolves when the log is closed or renamed for deletion.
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
            // The actor is dead or died while stopping, so the log must be released from here.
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

    /// Returns all hosted partitions.
    #[must_use]
    pub fn list(&self) -> Vec<TopicPartition> {
        self.cells.iter().map(|cell| cell.key().clone()).collect()
    }

    /// Returns the number of hosted partitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    /// Whether this broker hosts no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Returns the generation of a partition's running actor.
    #[must_use]
    pub fn generation(&self, partition: &TopicPartition) -> Option<Generation> {
        self.route(partition).map(|route| route.generation)
    }

    /// Whether a partition has failed permanently.
    #[must_use]
    pub fn is_offline(&self, topic: &TopicName, index: i32) -> bool {
        self.offline.load(Ordering::Acquire) > 0
            && self
                .cells
                .get(&TopicPartition::new(Arc::clone(topic), index))
                .is_some_and(|cell| cell.offline.load(Ordering::Acquire))
    }

    /// Returns the error to use while a partition's actor restarts; `None` if it has failed
    /// permanently.
    fn while_gone(&self, partition: &TopicPartition) -> Option<Refusal> {
        let Some(cell) = self.cells.get(partition) else { return Some(Refusal::UnknownPartition) };
        let leadership = &cell.spec.load().leadership;
        let (leader, epoch) = (leadership.leader, leadership.epoch);
        (!cell.offline.load(Ordering::Acquire)).then_some(Refusal::NotLeader { leader, epoch })
    }
}

/// Closes or deletes the log of a dead partition, unless its directory is offline.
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
