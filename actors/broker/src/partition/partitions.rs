//! This broker's partitions: starts and stops their actors, and routes messages to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use actix::{Handler, Message};
use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::PartitionError;
use ottla_metadata::MetadataImage;
use ottla_runtime::{
    Child, ConcurrentMap, InFlight, InFlightGuard, LastResort, OfferError, Registry, ReplyFuture,
    ReplyPort, Route, Supervisor, concurrent_map, offer, tell,
};
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::following::{IsrProposalCompleted, LeaseChanged};
use super::gate::{ClosedGate, WriteGate};
use super::messages::{
    Append, DeleteRecords, DescribeProducers, EpochEnd, ListBoundaries, ListOffset, OpenReply,
    PruneLog, Read, SpecChanged, Stop, SyncReplica, TryRead, Unwatch, Watch, WhenOpen,
};
use super::relocations::{Relocation, Relocations};
use super::tier_handle::{FindRemoteOffset, RaiseTieredStart, TierHandle};
use super::tiering::ReadLocalTier;
use super::traffic::RemovedTotals;
use super::{
    FindReadReplicas, FollowerRead, FollowerWatch, IsrProposals, PartitionActor, PartitionCell,
    PartitionSpec, PendingIsrChange, ReadForFutureReplica, Relocate, Relocated, Replicate, Tail,
};
use crate::storage::replies::AppendRejected;
use crate::storage::{Evict, StorageDir};
use crate::validation::Validation;

/// A partition's mailbox capacity: enough for one request from each of thousands of clients that
/// all produce to it. Only queued messages use memory, and their data is already reserved from the
/// broker's memory budget.
const MAILBOX: usize = 16_384;

/// The backoff between attempts to release the log of a dead partition actor, if the storage actor
/// died too.
const RELEASE_BACKOFF: Duration = Duration::from_millis(20);

/// A message that can be rejected without reaching its partition.
pub trait Refusable {
    /// Replies with an error.
    fn refuse(self, refusal: PartitionError);

    /// Replies that the partition has failed permanently.
    fn refuse_permanently(self)
    where
        Self: Sized,
    {
        self.refuse(PartitionError::StorageError);
    }
}

macro_rules! refusable {
    ($($message:ty),*) => {
        $(impl Refusable for $message {
            fn refuse(self, refusal: PartitionError) {
                self.reply.send(Err(refusal.into()));
            }
        })*
    };
}

impl Refusable for Append {
    fn refuse(self, refusal: PartitionError) {
        self.reply.send(Err(refusal.into()));
    }

    /// Replies with a non-retriable code and a message that producers display. With a storage
    /// error, which is retriable, they would retry until their timeout.
    fn refuse_permanently(self) {
        self.reply.send(Err(AppendRejected {
            code: ResponseError::UnknownServerError,
            message: Some(OFFLINE_MESSAGE.to_owned()),
            ..PartitionError::StorageError.into()
        }));
    }
}

const OFFLINE_MESSAGE: &str = "the partition is offline after repeated failures, see the \
     broker's log: restart the broker, or delete the topic";

refusable!(
    Read,
    FindReadReplicas,
    FollowerRead,
    ReadForFutureReplica,
    ReadLocalTier,
    FindRemoteOffset,
    RaiseTieredStart,
    Replicate,
    ListBoundaries,
    ListOffset,
    DeleteRecords,
    PruneLog,
    EpochEnd,
    DescribeProducers
);

impl Refusable for Relocate {
    /// Hands the future replica back to the sender, so that the move to another log directory is
    /// retried.
    fn refuse(self, _: PartitionError) {
        self.reply.send(Some(Relocated::RetryLater(self.copy)));
    }
}

impl Refusable for TryRead {
    fn refuse(self, refusal: PartitionError) {
        self.0.refuse(refusal);
    }
}

impl Refusable for SyncReplica {
    fn refuse(self, _: PartitionError) {
        self.0.send(None);
    }
}

impl Refusable for Watch {
    fn refuse(self, _: PartitionError) {
        self.watcher.wake_now();
    }
}

impl Refusable for FollowerWatch {
    /// Just drops the message: dropping its watcher tells the follower's fetch session to read the
    /// partition again.
    fn refuse(self, _: PartitionError) {}
}

impl Refusable for Unwatch {
    /// Does nothing: a watcher that is not removed expires at its deadline.
    fn refuse(self, _: PartitionError) {}
}

/// A stop of a partition. Whatever still uses the partition's files holds it, and the stop is
/// complete when it is dropped.
pub(super) struct PendingStop {
    _in_flight: InFlightGuard,
    /// The lock only lets threads share the port.
    _reply: Mutex<ReplyPort<()>>,
}

/// The partitions this broker hosts.
pub struct Partitions {
    local: BrokerId,
    supervisor: Supervisor,
    tier: Arc<TierHandle>,
    routes: Arc<Registry<TopicPartition, PartitionActor>>,
    pub(super) cells: ConcurrentMap<TopicPartition, Arc<PartitionCell>>,
    /// The number of partitions that have failed permanently.
    offline: Arc<AtomicUsize>,
    gate: Arc<WriteGate>,
    /// Whether retention waits for the backup.
    keeps_unsaved: AtomicBool,
    is_lease_expired: Arc<AtomicBool>,
    is_expiry_announced: AtomicBool,
    proposals: IsrProposals,
    relocations: Relocations,
    /// The work that closes or removes the logs of partitions that are no longer hosted.
    removals: InFlight,
    validation: Arc<Validation>,
    pub(super) removed_totals: RemovedTotals,
}

impl Partitions {
    /// Creates an empty set for broker `local`, whose actors are started by `supervisor`.
    #[must_use]
    pub(crate) fn new(local: BrokerId, supervisor: Supervisor) -> Arc<Self> {
        let routes = Arc::new(Registry::new());
        let cells = concurrent_map();
        let (proposals, removed_totals) = (IsrProposals::default(), RemovedTotals::default());
        let relocations = Relocations::default();
        Arc::new(Self {
            validation: Validation::new(supervisor.cores().count()),
            local,
            supervisor,
            tier: Arc::default(),
            routes,
            cells,
            offline: Arc::default(),
            gate: Arc::default(),
            keeps_unsaved: AtomicBool::new(false),
            is_lease_expired: Arc::default(),
            is_expiry_announced: AtomicBool::new(false),
            proposals,
            relocations,
            removals: InFlight::default(),
            removed_totals,
        })
    }

    /// The schema validation that all partitions share.
    #[must_use]
    pub fn validation(&self) -> &Arc<Validation> {
        &self.validation
    }

    /// Pauses the writes of all partitions.
    pub(crate) fn close_gate(&self) -> ClosedGate {
        self.gate.close()
    }

    /// Refuses the records of clients while `image` says that the cluster does not own its bucket.
    pub(crate) fn obey_bucket_fence(&self, image: Arc<ArcSwap<MetadataImage>>) {
        self.gate.image.get_or_init(|| image);
    }

    /// Makes retention wait for [`Self::release_saved`]. Call it before any partition starts.
    pub(crate) fn keep_unsaved(&self) {
        self.keeps_unsaved.store(true, Ordering::Release);
    }

    /// The queue in which leaders put their ISR proposals.
    pub(crate) fn proposals(&self) -> &IsrProposals {
        &self.proposals
    }

    /// Tells a partition that the controller has responded to its ISR proposal.
    pub(crate) fn complete_isr_change(&self, proposal: &PendingIsrChange) {
        let PendingIsrChange { partition, change } = proposal;
        let Some(cell) = self.cell(partition) else { return };
        if cell.topic_id != change.topic_id {
            return;
        }
        // The lock is held until the message is sent, so that an actor that restarts meanwhile
        // cannot take it for the response to a proposal of its own.
        let mut pending = cell.isr_proposal.lock();
        pending.take_if(|it| it.leader_epoch == change.leader_epoch);
        if let Some(route) = self.route(partition) {
            tell(&route.addr, IsrProposalCompleted(change.leader_epoch));
        }
    }

    /// The way to the actors of tiered storage.
    pub(crate) fn tier(&self) -> &TierHandle {
        &self.tier
    }

    /// The replicas that are moving to other log directories.
    pub(crate) fn relocations(&self) -> &Relocations {
        &self.relocations
    }

    /// Sets the directory that a hosted partition is to move to, replacing any earlier target.
    /// Returns the move if none was in progress, in which case the caller must carry it out.
    pub(crate) fn set_move_target(
        &self,
        partition: &TopicPartition,
        target: &Arc<StorageDir>,
    ) -> Option<Arc<Relocation>> {
        // The cell stays locked, so that `Self::stop` finds every move of its partition.
        let cell = self.cells.get(partition)?;
        let topic_id = cell.topic_id;
        self.relocations.set_target(partition, topic_id, target)
    }

    fn cell(&self, partition: &TopicPartition) -> Option<Arc<PartitionCell>> {
        self.cells.get(partition).map(|cell| Arc::clone(&cell))
    }

    /// Returns the route to a partition's actor.
    #[must_use]
    pub(crate) fn route(&self, partition: &TopicPartition) -> Option<Arc<Route<PartitionActor>>> {
        self.routes.get(partition)
    }

    /// Sends a message to a partition, and rejects it if it cannot be delivered.
    pub(crate) fn send<M>(&self, partition: &TopicPartition, message: M)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        self.send_or(partition, message, PartitionError::UnknownPartition);
    }

    /// Sends a message to a partition of the topic `topic_id`, and rejects it with `missing` if
    /// this broker has no actor for that.
    ///
    /// Whoever has looked the partition up in the metadata must send this way. An image is
    /// published before it is applied, so the actor of that name may be a deleted topic's.
    pub fn send_to<M>(
        &self,
        topic_id: TopicId,
        partition: &TopicPartition,
        message: M,
        missing: PartitionError,
    ) where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        if self.topic_id(partition) == Some(topic_id) {
            self.send_or(partition, message, missing);
        } else {
            message.refuse(missing);
        }
    }

    /// Like `Self::send`, with `missing` as the error if this broker has no actor for the
    /// partition.
    pub(crate) fn send_or<M>(&self, partition: &TopicPartition, message: M, missing: PartitionError)
    where
        M: Refusable + Message + Send + 'static,
        M::Result: Send,
        PartitionActor: Handler<M>,
    {
        let Some(route) = self.routes.peek(partition) else { return message.refuse(missing) };
        let offered = offer(&route.addr, message);
        // A refusal runs the sender's code, which may look up a route itself.
        drop(route);
        match offered {
            Ok(()) => {}
            Err(OfferError::Full(message)) => message.refuse(PartitionError::Busy),
            Err(OfferError::Closed(message)) => match self.error_while_restarting(partition) {
                Some(refusal) => message.refuse(refusal),
                None => message.refuse_permanently(),
            },
        }
    }

    /// Starts a partition's actor on its core, with its log in `dir`. Resolves when the log is
    /// open; immediately, with the current state, if the partition is already running.
    pub(crate) fn start(
        &self,
        spec: PartitionSpec,
        dir: &Arc<StorageDir>,
    ) -> ReplyFuture<OpenReply> {
        let partition = spec.partition.clone();
        let (reply, response) = ReplyPort::oneshot();
        if self.routes.get(&partition).is_some() {
            self.update(spec);
        } else {
            dir.mark_moved_in(&partition);
            let cell = Arc::new(PartitionCell::new(
                spec,
                Arc::clone(dir),
                Arc::clone(&self.gate),
                Arc::clone(&self.tier),
                Arc::clone(&self.is_lease_expired),
            ));
            if self.keeps_unsaved.load(Ordering::Acquire) {
                cell.high_watermark.holds.allow_retention_below(Offset::ZERO);
            }
            self.cells.insert(partition.clone(), Arc::clone(&cell));
            self.spawn(partition.clone(), cell);
        }
        if let Some(route) = self.routes.get(&partition) {
            tell(&route.addr, WhenOpen(reply));
        }
        response
    }

    fn spawn(&self, partition: TopicPartition, cell: Arc<PartitionCell>) {
        let core = self.supervisor.cores().core_of(&partition);
        let (local, validation) = (self.local, Arc::clone(&self.validation));
        let (routes, given_up) = (Arc::clone(&self.routes), Arc::clone(&cell));
        let (count, proposals) = (Arc::clone(&self.offline), self.proposals.clone());
        // After a permanent failure, all messages are rejected until the partition is deleted.
        let offline = LastResort::offline(move |_| {
            given_up.offline.store(true, Ordering::Release);
            count.fetch_add(1, Ordering::AcqRel);
        });
        let name = format!("partition {partition}");
        let child = Child::new(name, core, offline, move |_, exit_notice| {
            let (cell, validation) = (Arc::clone(&cell), Arc::clone(&validation));
            PartitionActor::new(cell, local, core, proposals.clone(), validation, exit_notice)
        });
        #[expect(unsafe_code, reason = "see Child::migrating")]
        // SAFETY: the actor spawns nothing into its context but the runtime's timers.
        let child = unsafe { child.migrating() };
        let publish = move |route| routes.publish(partition.clone(), route);
        self.supervisor.start(child.mailbox(MAILBOX).publish(publish));
    }

    /// Applies changed leadership or settings.
    pub(crate) fn update(&self, spec: PartitionSpec) {
        let partition = spec.partition.clone();
        let Some(cell) = self.cell(&partition) else { return };
        debug_assert_eq!(spec.topic_id, cell.topic_id, "{partition} has changed its topic");
        cell.spec.store(Arc::new(spec));
        if let Some(route) = self.routes.get(&partition) {
            tell(&route.addr, SpecChanged);
        }
    }

    /// Whether all partitions get the expiry of the metadata lease before any message sent now.
    pub(crate) fn is_expiry_announced(&self) -> bool {
        self.is_expiry_announced.load(Ordering::SeqCst)
    }

    /// Tells the partitions that the metadata lease has expired or was renewed. One without other
    /// replicas needs no lease, but it may have had some when the lease expired.
    pub(crate) fn set_lease_expired(&self, is_expired: bool) {
        self.is_lease_expired.store(is_expired, Ordering::SeqCst);
        for partition in self.list() {
            let Some(cell) = self.cell(&partition) else { continue };
            if is_expired && !cell.spec.load().leadership.is_replicated() {
                continue;
            }
            if let Some(route) = self.route(&partition) {
                tell(&route.addr, LeaseChanged);
            }
        }
        self.is_expiry_announced.store(is_expired, Ordering::SeqCst);
    }

    /// Returns a partition's current leadership and settings.
    #[must_use]
    pub fn spec(&self, partition: &TopicPartition) -> Option<Arc<PartitionSpec>> {
        self.cells.get(partition).map(|cell| cell.spec.load_full())
    }

    /// Whether this broker leads a partition in `epoch`, and has done nothing that lets another
    /// broker take over before the metadata here shows it.
    ///
    /// `image` must be the published one, which is what the lease covers. The partitions learn of
    /// it only after the previous image is applied, and that may wait for a hung log.
    #[must_use]
    pub(crate) fn leads(
        &self,
        image: &MetadataImage,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> bool {
        let is_unbroken = image.partition(&partition.topic, partition.partition).is_none_or(|it| {
            // If an epoch was skipped, another broker may have led in it.
            let is_next = it.leader_epoch.0 == epoch.0.saturating_add(1);
            it.leader_epoch <= epoch || is_next && it.leader == self.local
        });
        self.cells.get(partition).is_some_and(|cell| {
            is_unbroken
                && cell.writable_epoch.load(Ordering::Acquire) == epoch.0
                && !cell.offline.load(Ordering::Acquire)
                && !(cell.dir.load().is_resigning() && cell.spec.load().leadership.isr.len() > 1)
        })
    }

    /// Whether a partition's log has damage that another replica may be able to repair.
    pub(crate) fn awaits_repair(&self, partition: &TopicPartition) -> bool {
        let cell = self.cells.get(partition);
        cell.is_some_and(|cell| cell.dir.load().damaged().awaits_repair(partition))
    }

    /// Returns a partition's high watermark, if known.
    #[must_use]
    pub(crate) fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cells.get(partition)?.high_watermark.get()
    }

    /// Calls `f` with the published state of a hosted partition of the topic `topic_id`. `f` must
    /// not use `self`, which is locked.
    pub(crate) fn with_tail<T>(
        &self,
        topic_id: TopicId,
        partition: &TopicPartition,
        f: impl FnOnce(&Tail) -> T,
    ) -> Option<T> {
        let cell = self.cells.get(partition)?;
        (cell.topic_id == topic_id).then(|| f(&cell.tail))
    }

    /// Returns the id of the topic that a hosted partition belongs to.
    pub(crate) fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.cells.get(partition).map(|cell| cell.topic_id)
    }

    /// Returns the directory that holds a partition's log.
    #[must_use]
    pub(crate) fn dir(&self, partition: &TopicPartition) -> Option<Arc<StorageDir>> {
        self.cells.get(partition).map(|cell| cell.dir.load_full())
    }

    /// Stops a partition and its move to another directory, if any. With `delete`, deletes its log
    /// (the files are removed later). Resolves when the log is closed or renamed for deletion, and
    /// the move has ended.
    pub(crate) fn stop(&self, partition: &TopicPartition, delete: bool) -> ReplyFuture<()> {
        let (reply, response) = ReplyPort::oneshot();
        let traffic = self.cells.get(partition).map(|cell| Arc::clone(&cell.traffic));
        let cell = self.removed_totals.note(partition, traffic, || self.cells.remove(partition));
        let route = self.routes.remove(partition);
        let (Some((partition, cell)), Some(route)) = (cell, route) else { return response };
        if cell.offline.load(Ordering::Acquire) {
            self.offline.fetch_sub(1, Ordering::AcqRel);
        }
        let pending =
            Arc::new(PendingStop { _in_flight: self.begin_removal(), _reply: reply.into() });
        if !Bug::MoveOutlivesTopic.is_planted() {
            self.relocations.abort(&partition, Arc::clone(&pending));
        }
        let (cores, core) = (Arc::clone(self.supervisor.cores()), route.core);
        let stopped = ReplyPort::new(move |stopped: Option<()>| match stopped {
            Some(()) => drop(pending),
            // The actor is dead or died while stopping, so the log must be released from here.
            None => {
                cores.run_on(core, move || {
                    ottla_runtime::spawn(async move {
                        release_log(&cell, core, &partition, delete).await;
                        drop(pending);
                    });
                });
            }
        });
        tell(&route.addr, Stop { delete, reply: stopped });
        response
    }

    /// Registers work that closes or removes the logs of partitions that are not hosted.
    pub(crate) fn begin_removal(&self) -> InFlightGuard {
        self.removals.begin()
    }

    /// Waits for all such work, which includes every [`Self::stop`], even if its caller has died.
    /// Before that, a new partition could share its files with an old one of the same name.
    pub(crate) async fn await_removals(&self) {
        self.removals.wait_until_empty().await;
    }

    /// Returns all hosted partitions.
    #[must_use]
    pub fn list(&self) -> Vec<TopicPartition> {
        self.cells.iter().map(|cell| cell.key().clone()).collect()
    }

    /// Returns the number of hosted partitions.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.cells.len()
    }

    /// Whether this broker hosts no partitions.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Returns the generation of a partition's running actor, which increases with each restart.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn generation(
        &self,
        partition: &TopicPartition,
    ) -> Option<ottla_runtime::Generation> {
        self.route(partition).map(|route| route.generation)
    }

    /// Whether a partition has failed permanently.
    #[must_use]
    pub(crate) fn is_offline(&self, topic: &TopicName, index: i32) -> bool {
        self.offline.load(Ordering::Acquire) > 0
            && self
                .cells
                .get(&TopicPartition::new(Arc::clone(topic), index))
                .is_some_and(|cell| cell.offline.load(Ordering::Acquire))
    }

    /// Returns the error to use while a partition's actor restarts; `None` if it has failed
    /// permanently.
    fn error_while_restarting(&self, partition: &TopicPartition) -> Option<PartitionError> {
        let Some(cell) = self.cells.get(partition) else {
            return Some(PartitionError::UnknownPartition);
        };
        let leadership = &cell.spec.load().leadership;
        let (leader, epoch) = (leadership.leader, leadership.epoch);
        (!cell.offline.load(Ordering::Acquire))
            .then_some(PartitionError::NotLeader { leader, epoch })
    }

    /// The [dropped end](ottla_wire::dropped_jobs) of a hosted partition whose log is open.
    #[must_use]
    pub fn dropped_end(&self, partition: &TopicPartition) -> Offset {
        self.cells.get(partition).map_or(Offset::ZERO, |it| it.high_watermark.queues.dropped_end())
    }
}

/// Closes or deletes the log of a partition whose actor has died. Retries until that is done or the
/// log directory is offline.
async fn release_log(cell: &PartitionCell, core: usize, partition: &TopicPartition, delete: bool) {
    let delay_ms = cell.spec.load().log.file_delete_delay_ms;
    while cell.dir.load().is_online() {
        // A worker thread may still hold the log, which a restarted storage actor does not know.
        cell.dir.load_full().await_return(partition).await;
        if let Some(storage) = cell.dir.load().storage(core) {
            let (reply, done) = ReplyPort::oneshot();
            let delete = delete.then_some(delay_ms);
            tell(&storage, Evict { partition: partition.clone(), delete, reply });
            if done.await.is_some() {
                return;
            }
        }
        tokio::time::sleep(RELEASE_BACKOFF).await;
    }
}
