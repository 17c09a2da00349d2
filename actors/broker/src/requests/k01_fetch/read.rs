//! Reads the partitions of a fetch, and waits until there is enough data.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::partition::{FetchRequestPartition, PartitionError, ReadRequest};
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, monotonic_ms, timeout, watch};
use ottla_wire::base::BrokerId;

use super::super::targets::{self, Target};
use super::budget::{Budget, HEADER_ONLY};
use super::rounds::{Found, Room, Rounds, Turn, Unread};
use super::{Limits, Request, empty_batches};
use crate::node::Node;
use crate::partition::messages::{Read, TryRead, Unwatch, Watch};
use crate::partition::{Backlog, FetchWait, FetchWatcher, FollowerRead, Tail, TailRead};
use crate::storage::replies::{ReadOutcome, ReadReply};
use crate::tier;

/// The maximum number of times that one fetch waits for data. A fetch waits again if it is woken
/// with less than `min_bytes`. That can happen because an append between reading a partition and
/// registering for its changes wakes the fetch regardless of size.
const MAX_WAITS: usize = 16;

/// The partitions of one fetch and their read results.
pub(super) struct FetchRead<'a> {
    node: &'a Node,
    requested: &'a [FetchRequestPartition],
    limits: Limits,
    targets: Vec<Result<Target, PartitionError>>,
    room: Room,
    /// For a follower's fetch, whether each partition has yet to learn the fetch offset.
    unreported: Vec<bool>,
    pub(super) found: Vec<ReadReply>,
}

impl<'a> FetchRead<'a> {
    /// Reads the partitions once. Those that the response has no room for get only their offsets,
    /// and `more`.
    pub(super) async fn begin(
        node: &'a Node,
        requested: &'a [FetchRequestPartition],
        targets: Vec<Result<Target, PartitionError>>,
        limits: Limits,
    ) -> Option<Self> {
        let mut reading = Self::new(node, requested, targets, limits);
        reading.read(0..requested.len()).await?;
        if node.bucket.is_some() && reading.found.iter().any(|it| download(it).is_some()) {
            Box::pin(reading.await_downloads()).await?;
        }
        Some(reading)
    }

    /// Like [`Self::begin`] for a follower, whose response has `budget` left. The `unreported`
    /// partitions learn its fetch offset even if there is no room for their records, because their
    /// high watermarks wait for that.
    pub(super) async fn for_follower(
        node: &'a Node,
        requested: &'a [FetchRequestPartition],
        targets: Vec<Result<Target, PartitionError>>,
        limits: Limits,
        budget: &Budget,
        unreported: Vec<bool>,
    ) -> Option<Self> {
        let room = budget.room(limits.min_bytes);
        let mut reading = Self { room, unreported, ..Self::new(node, requested, targets, limits) };
        reading.read(0..requested.len()).await?;
        Some(reading)
    }

    fn new(
        node: &'a Node,
        requested: &'a [FetchRequestPartition],
        targets: Vec<Result<Target, PartitionError>>,
        limits: Limits,
    ) -> Self {
        let found = requested.iter().map(|_| Err(PartitionError::LEADER_UNKNOWN)).collect();
        let room = Budget::new(limits.max_bytes).room(limits.min_bytes);
        Self { node, requested, limits, targets, room, unreported: Vec::new(), found }
    }

    /// Waits for downloads from tiered storage until any partition has records. The others go on
    /// meanwhile, and serve the next fetch.
    async fn await_downloads(&mut self) -> Option<()> {
        let max_wait_ms = tier::setting(&self.node.dynamic.load(), "remote.fetch.max.wait.ms");
        let deadline_ms = monotonic_ms().saturating_add(max_wait_ms);
        while self.found.iter().flatten().all(|it| it.records.is_none()) {
            let mut signals = self.found.iter().filter_map(download).peekable();
            let Some(mut first) = signals.peek().map(|it| (*it).clone()) else { break };
            // All signals have one sender, but each has begun to listen at another moment.
            let has_news = signals.any(|it| it.has_changed().unwrap_or(true));
            let left = Duration::from_millis(deadline_ms.saturating_sub(monotonic_ms()));
            if left.is_zero() || !has_news && timeout(left, first.changed()).await.is_none() {
                break;
            }
            self.read(0..self.requested.len()).await?;
        }
        Some(())
    }

    /// The partitions, in request order.
    pub(super) fn targets(&self) -> &[Result<Target, PartitionError>] {
        &self.targets
    }

    /// Adapts the results for a repair, which must not take a missing segment for a genuine gap,
    /// nor this broker for one that does not report its expired tombstones.
    pub(super) fn adapt_for_repair(&mut self) {
        let damaged = self.node.storage.damaged();
        let partitions = self.requested.iter().zip(&self.targets);
        for ((requested, target), found) in partitions.zip(&mut self.found) {
            let (Ok(target), Ok(outcome)) = (target, &mut *found) else { continue };
            outcome.expired.get_or_insert_default();
            let from = requested.fetch_offset;
            let to = outcome.records.as_ref().map_or(from, |it| it.segment_base_offset.max(from));
            if let Some(next) = damaged.end_of_damage(&target.partition, from, to) {
                *found = Err(PartitionError::Damaged { from, next });
            }
        }
    }

    /// The thread of the partitions, if several are active and all partitions are on the same one.
    pub(super) fn thread(&self) -> Option<usize> {
        let cores = Some(&self.node.cores).filter(|cores| cores.active() > 1)?;
        let mut known = self.targets.iter().flatten();
        let thread = |target: &Target| cores.thread_of(cores.core_of(&target.partition));
        let first = thread(known.next()?);
        known.all(|target| thread(target) == first).then_some(first)
    }

    /// Waits until `min_bytes` are available, the wait times out or the client has `hung_up`, and
    /// rereads the partitions that changed.
    pub(super) async fn wait(&mut self, hung_up: impl Future<Output = ()>) -> Option<()> {
        let mut hung_up = pin!(hung_up);
        let deadline_ms = monotonic_ms().saturating_add(self.limits.max_wait_ms);
        for _ in 0..MAX_WAITS {
            let Some(missing) = self.missing() else { break };
            let left_ms = deadline_ms.saturating_sub(monotonic_ms());
            if left_ms == 0 {
                break;
            }
            let waiting = self.wait_once(missing, deadline_ms, left_ms, hung_up.as_mut());
            if waiting.await? == End::HungUp {
                break;
            }
        }
        Some(())
    }

    async fn wait_once(
        &mut self,
        missing: u64,
        deadline_ms: u64,
        left_ms: u64,
        hung_up: impl Future<Output = ()>,
    ) -> Option<End> {
        let (wait, woken) = FetchWait::new(missing);
        let with_actors = self.watch(&wait, missing, deadline_ms);
        // Wait for enough data, a disconnect or the timeout. In each case, the partitions that
        // changed are read again below.
        let end = async {
            tokio::select! {
                biased;
                _ = woken => End::Woken,
                () = hung_up => End::HungUp,
            }
        };
        let end = timeout(Duration::from_millis(left_ms), end).await.unwrap_or(End::TimedOut);
        let waited = wait.close();
        // After a timeout the actors drop their watchers themselves, and the one that ended the
        // wait has done so.
        if end != End::TimedOut {
            for index in with_actors.into_iter().filter(|index| waited.ended_by != Some(*index)) {
                let unwatch = Unwatch(Arc::clone(&wait));
                targets::deliver(self.node, &self.targets[index as usize], unwatch);
            }
        }
        self.read(waited.ready.iter().map(|index| *index as usize)).await?;
        Some(end)
    }

    /// Leaves a watcher with every partition. Returns the indexes of those that an actor holds.
    fn watch(&self, wait: &Arc<FetchWait>, missing: u64, deadline_ms: u64) -> Vec<u32> {
        let (isolation, mut with_actors) = (self.limits.isolation, Vec::new());
        for (index, (target, found)) in (0u32..).zip(self.targets.iter().zip(&self.found)) {
            let (Ok(known), Ok(outcome)) = (target, found) else { continue };
            let seen = outcome.limit;
            let watcher = || FetchWatcher { wait: Arc::clone(wait), index, deadline_ms, isolation };
            // Only the actor counts bytes, which a fetch that takes any amount does not need.
            let in_tail = |tail: &Tail| tail.watch(seen, watcher());
            if missing > 1
                || self.node.partitions.with_tail(known.topic_id, &known.partition, in_tail)
                    != Some(true)
            {
                targets::deliver(self.node, target, Watch { seen, watcher: watcher() });
                with_actors.push(index);
            }
        }
        with_actors
    }

    /// The bytes still needed for `min_bytes`, or `None` if the response must not wait.
    pub(super) fn missing(&self) -> Option<u64> {
        if self.limits.max_wait_ms == 0 || self.requested.is_empty() {
            return None;
        }
        let mut missing = self.limits.min_bytes;
        for (requested, found) in self.requested.iter().zip(&self.found) {
            let outcome = found.as_ref().ok()?;
            if outcome.diverging.is_some() || outcome.more {
                return None;
            }
            let (_, max_bytes) = read_request(requested, &self.limits);
            missing = outcome.missing_bytes(missing, max_bytes);
        }
        (missing > 0).then_some(missing)
    }

    /// Reads the partitions at these ascending indexes into `found`. Returns `None` if the broker
    /// is stopping.
    async fn read(&mut self, indexes: impl Iterator<Item = usize>) -> Option<()> {
        let (now_ms, mut for_actors, mut most_bytes) = (monotonic_ms(), Vec::new(), 0);
        for index in indexes {
            if let Some(outcome) = self.read_tail(index, now_ms) {
                most_bytes += outcome.records.as_ref().map_or(0, |it| u64::from(it.length));
                self.found[index] = Ok(outcome);
            } else {
                let (_, max_bytes) = read_request(&self.requested[index], &self.limits);
                most_bytes += u64::from(max_bytes.max(1));
                for_actors.push(Turn { index, max_bytes: Some(max_bytes) });
            }
        }
        if for_actors.is_empty() {
            return Some(());
        }
        // A repair needs the expired tombstones of every partition, which only a read reports.
        if most_bytes <= u64::from(self.room.left()) || self.limits.is_repair() {
            return self.ask_actors(for_actors).await;
        }
        Box::pin(self.read_in_rounds(for_actors)).await
    }

    /// Reads those of the `wanted` partitions that the response has room for.
    async fn read_in_rounds(&mut self, wanted: Vec<Turn>) -> Option<()> {
        let unread = wanted.into_iter().map(|turn| self.survey(turn.index)).collect();
        let mut rounds = Rounds::new(self.room, unread);
        while let Some(mut turns) = rounds.next(|index| self.size_found(index)) {
            turns.retain(|it| {
                it.max_bytes.is_some() || self.unreported.get(it.index) == Some(&true)
            });
            if !turns.is_empty() {
                self.ask_actors(turns).await?;
            }
        }
        Some(())
    }

    /// Estimates what a partition has to read, and gives it the result that stands if it is not
    /// read. Errors, tiered offsets and headers are always left to the actor.
    fn survey(&mut self, index: usize) -> Unread {
        let requested = &self.requested[index];
        let (request, _) = read_request(requested, &self.limits);
        let allows_follower = self.limits.allows_follower && self.limits.replica.is_none();
        let target =
            self.targets[index].as_ref().ok().filter(|_| requested.max_bytes != HEADER_ONLY);
        let backlog = target.and_then(|target| {
            let backlog = |tail: &Tail| tail.backlog(&request, allows_follower);
            self.node.partitions.with_tail(target.topic_id, &target.partition, backlog)?
        });
        let backlog = backlog.map_or(0, |Backlog { plan, bytes }| {
            self.found[index] = Ok(ReadOutcome { more: true, ..ReadOutcome::of(&plan) });
            bytes.unwrap_or(u64::MAX)
        });
        Unread { index, max_bytes: u32::try_from(requested.max_bytes).unwrap_or(0), backlog }
    }

    fn size_found(&self, index: usize) -> Found {
        let max_bytes = self.requested[index].max_bytes;
        let records = self.found[index].as_ref().ok().and_then(|it| it.records.as_ref());
        // Neither a header nor an empty batch keeps another partition from the first batch.
        let records = records.filter(|it| max_bytes != HEADER_ONLY && !empty_batches::is_one(it));
        let bytes = records.map_or(0, |slice| slice.length);
        Found { bytes, max_bytes: u32::try_from(max_bytes).unwrap_or(0) }
    }

    async fn ask_actors(&mut self, turns: Vec<Turn>) -> Option<()> {
        let (ports, replies) = targets::gather(turns.len());
        for (turn, reply) in turns.iter().zip(ports) {
            self.ask_actor(*turn, reply);
        }
        for (turn, reply) in turns.into_iter().zip(replies.await.ok()?) {
            let is_accepted = reply.as_ref().is_ok_and(|it| it.diverging.is_none());
            if turn.max_bytes.is_some() || !is_accepted {
                self.found[turn.index] = reply;
            }
        }
        Some(())
    }

    fn read_tail(&self, index: usize, now_ms: u64) -> Option<ReadOutcome> {
        // The actor must learn the position of a follower.
        let target = self.targets[index].as_ref().ok().filter(|_| self.limits.replica.is_none())?;
        let (request, max_bytes) = read_request(&self.requested[index], &self.limits);
        let read =
            TailRead { request, max_bytes, allows_follower: self.limits.allows_follower, now_ms };
        self.node
            .partitions
            .with_tail(target.topic_id, &target.partition, |tail| tail.read(&read))?
    }

    fn ask_actor(&self, Turn { index, max_bytes }: Turn, reply: ReplyPort<ReadReply>) {
        let target = &self.targets[index];
        let (request, _) = read_request(&self.requested[index], &self.limits);
        let Limits { replica, broker_epoch, allows_follower, .. } = self.limits;
        if let Some(replica) = replica {
            let log_start = self.requested[index].log_start;
            let read = FollowerRead { replica, broker_epoch, log_start, request, max_bytes, reply };
            targets::deliver(self.node, target, read);
        } else {
            let read = Read { request, max_bytes: max_bytes.unwrap_or(0), allows_follower, reply };
            // A deposed leader would reset a consumer that has read on from its successor.
            let spec = targets::name(target).and_then(|name| self.node.partitions.spec(name));
            if spec.is_some_and(|it| it.leadership.leader == self.node.broker_id) {
                targets::deliver_to_leader(self.node, target, TryRead(read));
            } else {
                targets::deliver(self.node, target, TryRead(read));
            }
        }
    }
}

/// The read of one partition, and its byte limit.
pub(super) fn read_request(
    requested: &FetchRequestPartition,
    limits: &Limits,
) -> (ReadRequest, u32) {
    let request = ReadRequest {
        fetch_offset: requested.fetch_offset,
        current_leader_epoch: requested.current_leader_epoch,
        last_fetched_epoch: requested.last_fetched_epoch,
        isolation: limits.isolation,
    };
    (request, u32::try_from(requested.max_bytes).unwrap_or(0).min(limits.max_bytes))
}

fn download(found: &ReadReply) -> Option<&watch::Receiver<()>> {
    found.as_ref().ok()?.download.as_ref()
}

/// How a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// There is enough data, or a partition's state changed.
    Woken,
    /// The client has closed its sending side and may have disconnected.
    HungUp,
    TimedOut,
}

/// Looks up the partitions that a consumer may read. Its rights are checked at every fetch, also
/// for the partitions that only its session names.
pub(super) fn consumer_targets(
    request: &Request,
    image: &MetadataImage,
    requested: &[FetchRequestPartition],
) -> Vec<Result<Target, PartitionError>> {
    let mut found = Vec::with_capacity(requested.len());
    for run in requested.chunk_by(|one, next| one.topic == next.topic) {
        let target = targets::in_topic(request.topic_by_ref(image, &run[0].topic));
        found.extend(run.iter().map(|it| target(it.partition)));
    }
    found
}

/// Looks up the partitions that another replica is repaired from, and pauses their compaction.
pub(super) fn repair_targets(
    node: &Node,
    image: &MetadataImage,
    requested: &[FetchRequestPartition],
) -> Vec<Result<Target, PartitionError>> {
    let found = follower_targets(image, requested, node.broker_id);
    found.iter().flatten().for_each(|it| node.storage.damaged().note_source(it.partition.clone()));
    found
}

/// Looks up the partitions that a follower may read: those that it is a replica of.
pub(super) fn follower_targets(
    image: &MetadataImage,
    requested: &[FetchRequestPartition],
    replica: BrokerId,
) -> Vec<Result<Target, PartitionError>> {
    let resolve = |requested: &FetchRequestPartition| {
        let target = targets::by_ref(image, &requested.topic, requested.partition)?;
        let found = image.partition(&target.partition.topic, target.partition.partition);
        let is_replica = found.is_some_and(|partition| partition.replicas.contains(&replica));
        if is_replica { Ok(target) } else { Err(target.missing) }
    };
    requested.iter().map(resolve).collect()
}
