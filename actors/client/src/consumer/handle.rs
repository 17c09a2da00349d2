//! The handle of a consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use ottla_runtime::{monotonic_ms, start_here, tell};
use ottla_wire::base::{Bug, Offset, TopicId, TopicName, TopicPartition};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use super::group::{Group, SubscribedTopics};
use super::lookups::{self, TimedOffset};
use super::messages::{End, RunLookup, StateChanged, Stop, Work};
use super::shared::{Shared, State};
use super::{ConsumerActor, ConsumerConfig, ConsumerError};
use crate::cluster::Cluster;
use crate::machine::Fetcher;
use crate::machine::fetcher::{
    ConsumerRecord, DecompressionLimits, FetchError, IsolationLevel, Position, SeekTo,
};
use crate::{ClientConfig, ClientError, GroupProtocol, PartitionAssignor};

/// The maximum number of offset and metadata lookups that a consumer has in flight for the
/// application. Further callers wait.
const MAX_LOOKUPS: usize = 64;

/// How long a poll waits before it reports corrupt records. Every poll reports the same corrupt
/// records again, so without this wait, an application that polls in a loop would starve the other
/// tasks on its thread.
const CORRUPTION_BACKOFF: Duration = Duration::from_millis(100);

/// The longest time for which polls return buffered records without yielding. The actor may share
/// their thread, and must send its heartbeats while the application works through a backlog.
const YIELD_INTERVAL_MS: u64 = 10;

/// An actor that is this late for its group was blocked, and the member may have been replaced.
const OVERDUE_MS: u64 = 1_000;

/// A handle to a consumer. Tasks may share it through an `Arc`; each record goes to one of them.
pub struct Consumer {
    pub(super) actor: Arc<Addr<ConsumerActor>>,
    pub(super) shared: Arc<Shared>,
    lookup_permits: Arc<Semaphore>,
    pub(super) max_poll_records: usize,
    isolation: IsolationLevel,
    pub(super) group: Option<String>,
    pub(super) is_classic: bool,
    pub(super) client: ClientConfig,
}

impl Consumer {
    /// Starts a consumer on this thread, which must run an actix system or a tokio `LocalSet`.
    /// Connections are opened on demand.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start(config: ConsumerConfig) -> Result<Self, ClientError> {
        Self::start_with_protocol(config, GroupProtocol::Classic)
    }

    /// Like [`start`](Self::start), with a choice of the group protocol.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start_with_protocol(
        config: ConsumerConfig,
        protocol: GroupProtocol,
    ) -> Result<Self, ClientError> {
        Self::start_with(config, protocol, None)
    }

    /// Like [`start`](Self::start), with an assignor that replaces the configured ones.
    ///
    /// # Errors
    /// No bootstrap address is valid.
    pub fn start_with_assignor(
        config: ConsumerConfig,
        assignor: Arc<dyn PartitionAssignor>,
    ) -> Result<Self, ClientError> {
        Self::start_with(config, GroupProtocol::Classic, Some(assignor))
    }

    pub(crate) fn start_with(
        config: ConsumerConfig,
        protocol: GroupProtocol,
        assignor: Option<Arc<dyn PartitionAssignor>>,
    ) -> Result<Self, ClientError> {
        if config.client.endpoints().next().is_none() {
            return Err(ClientError::NoAddress);
        }
        let isolation = config.fetching.isolation;
        let (group_id, exclude) = (config.group.as_ref(), config.exclude_internal_topics);
        let group_id = group_id.map(|group| group.group.clone());
        let mut group = config.group.map(|group| Group::new(group, config.auto_commit, exclude));
        if let (Some(group), Some(assignor)) = (&mut group, assignor) {
            group.membership.use_assignor(assignor);
        }
        let is_classic = protocol == GroupProtocol::Classic;
        if let Some(group) = group.as_mut().filter(|_| !is_classic) {
            group.membership.use_protocol(protocol, config.client.new_member_id());
        }
        let shared = Shared::new(Fetcher::new(config.fetching));
        let name = format!("consumer {}", config.client.client_id);
        let cluster = Cluster::new(config.client.clone());
        let actor = ConsumerActor::new(Arc::clone(&shared), cluster, group);
        Ok(Self {
            actor: Arc::new(start_here(name, actor)),
            shared,
            lookup_permits: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            max_poll_records: config.max_poll_records.max(1),
            isolation,
            group: group_id,
            is_classic,
            client: config.client,
        })
    }

    /// Assigns exactly these partitions manually, and ends any subscription. Partitions that were
    /// already assigned keep their positions. New ones start at the group's committed offset, if
    /// there is one, or else follow the reset policy.
    pub fn assign(&self, partitions: &[TopicPartition]) {
        let wanted: BTreeSet<_> = partitions.iter().cloned().collect();
        let grouped = self.group.is_some();
        self.change(|state| {
            state.manual = true;
            state.fetcher.assign(&wanted, grouped);
            state.subscription.clear();
            state.new_subscription = grouped.then(|| SubscribedTopics::Names(BTreeSet::new()));
        });
    }

    /// The currently assigned partitions.
    #[must_use]
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.shared.lock().fetcher.assignment().cloned().collect()
    }

    /// The known ids of the assigned topics. Internal to Ottla.
    #[doc(hidden)]
    #[must_use]
    pub fn topic_ids(&self) -> BTreeMap<TopicName, TopicId> {
        self.shared.lock().fetcher.topic_ids()
    }

    /// Waits up to `limit` for records and returns at most `max.poll.records`, or none on timeout.
    /// Cancel safe: dropping the future loses no records.
    ///
    /// # Errors
    /// Fetching from a partition failed. The next poll continues with the other partitions.
    pub async fn poll(&self, limit: Duration) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        self.read(self.max_poll_records, Some(limit), |_| {}).await
    }

    /// Decompresses later fetches within `limits`. Internal to Ottla.
    #[doc(hidden)]
    pub fn limit_decompression(&self, limits: Arc<DecompressionLimits>) {
        self.shared.lock().fetcher.limits = Some(limits);
    }

    /// Lets later fetches skip, without decompressing them, the batches that have only earlier
    /// timestamps. Internal to Ottla.
    #[doc(hidden)]
    pub fn skip_batches_before(&self, timestamp: i64) {
        self.shared.lock().fetcher.min_timestamp = timestamp;
    }

    /// Waits for the next record, without a timeout. Cancel safe: dropping the future loses no
    /// records.
    ///
    /// # Errors
    /// As [`poll`](Self::poll).
    pub async fn next(&self) -> Result<ConsumerRecord, ConsumerError> {
        loop {
            if let Some(record) = self.read(1, None, |_| {}).await?.pop() {
                return Ok(record);
            }
        }
    }

    /// Waits for records. `on_taken` sees the state under the lock with which they were taken.
    pub(super) async fn read(
        &self,
        max_records: usize,
        limit: Option<Duration>,
        mut on_taken: impl FnMut(&State),
    ) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        let until = limit.and_then(|limit| Instant::now().checked_add(limit));
        let mut inside = PollGuard::enter(self);
        if inside.must_yield {
            tokio::task::yield_now().await;
        }
        let mut has_waited = false;
        loop {
            let mut changed = pin!(self.shared.changed.notified());
            changed.as_mut().enable();
            let (mut result, mut is_handing_over) = (Ok(Vec::new()), false);
            self.change_if(|state| {
                result = take(state, max_records);
                if result.as_ref().is_ok_and(|records| !records.is_empty()) {
                    on_taken(state);
                    // Under this lock, or the actor could revoke the partitions of these records.
                    inside.leave(state);
                }
                is_handing_over = state.is_handing_over;
                state.fetcher.has_freed_space()
            });
            match result {
                Ok(records) if records.is_empty() => {}
                Err(ConsumerError::Fetch(FetchError::Broken { .. })) if !has_waited => {
                    has_waited = true;
                    let soon = Instant::now() + CORRUPTION_BACKOFF;
                    let until = until.map_or(soon, |until| until.min(soon));
                    _ = tokio::time::timeout_at(until, changed).await;
                    tokio::task::yield_now().await;
                    continue;
                }
                other => return other,
            }
            // The actor takes its step at once, so even a poll without a wait awaits it.
            let Some(until) = until.filter(|_| !is_handing_over) else {
                changed.await;
                continue;
            };
            if tokio::time::timeout_at(until, changed).await.is_err() {
                // Yield, so that the actor can run even if the application polls with a zero
                // timeout.
                tokio::task::yield_now().await;
                return Ok(Vec::new());
            }
        }
    }

    /// Sets the position of a partition to this offset.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek(&self, partition: &TopicPartition, to: Offset) -> Result<(), ConsumerError> {
        self.seek_position(partition, Position::at(to))
    }

    /// Seeks to an offset, provided that the preceding record still has the given leader epoch.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek_position(
        &self,
        partition: &TopicPartition,
        to: Position,
    ) -> Result<(), ConsumerError> {
        self.on_partition(partition, |state| state.fetcher.seek(partition, to))
    }

    /// Seeks back to polled records that were not processed, so that no commit passes them.
    /// Internal to Ottla.
    #[doc(hidden)]
    pub fn rewind(&self, records: &[ConsumerRecord]) {
        let firsts = records.iter().rev().map(|it| (it.topic_partition(), it.offset));
        for (partition, offset) in BTreeMap::from_iter(firsts) {
            // This fails only for a revoked partition, which has no position to commit.
            _ = self.seek(&partition, offset);
        }
    }

    /// Seeks to the beginning, to the end, or to the first record at or after a timestamp.
    ///
    /// # Errors
    /// A partition is not assigned.
    pub fn seek_to(&self, partitions: &[TopicPartition], to: SeekTo) -> Result<(), ConsumerError> {
        for partition in partitions {
            self.on_partition(partition, |state| state.fetcher.seek_to(partition, to))?;
        }
        Ok(())
    }

    /// Stops returning records from these partitions until they are resumed.
    ///
    /// # Errors
    /// A partition is not assigned.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        for partition in partitions {
            self.on_partition(partition, |state| state.fetcher.pause(partition, true))?;
        }
        Ok(())
    }

    /// Resumes paused partitions.
    ///
    /// # Errors
    /// A partition is not assigned.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        for partition in partitions {
            self.on_partition(partition, |state| state.fetcher.pause(partition, false))?;
        }
        Ok(())
    }

    /// The paused partitions.
    #[must_use]
    pub fn paused(&self) -> BTreeSet<TopicPartition> {
        self.shared.lock().fetcher.paused().cloned().collect()
    }

    /// The offset of the next record that a poll returns. Waits if the position is not known yet.
    ///
    /// # Errors
    /// The partition is not assigned, or its position is not known within
    /// `default.api.timeout.ms`.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        let known = async {
            loop {
                let mut changed = pin!(self.shared.changed.notified());
                changed.as_mut().enable();
                {
                    let state = self.shared.lock();
                    if !state.fetcher.is_assigned(partition) {
                        return Err(ConsumerError::NotAssigned(partition.clone()));
                    }
                    if let Some(position) = state.fetcher.position(partition) {
                        return Ok(position.offset);
                    }
                    state.check()?;
                }
                changed.await;
            }
        };
        let known = tokio::time::timeout(self.client.api_timeout, known).await;
        known.unwrap_or(Err(ClientError::TimedOut.into()))
    }

    /// The number of records after the position, according to the last fetch response.
    #[must_use]
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared.lock().fetcher.lag(partition)
    }

    /// Returns the log start offset of each partition.
    ///
    /// # Errors
    /// The lookup did not complete within `default.api.timeout.ms`.
    pub async fn beginning_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, -2).await
    }

    /// Returns the end offset of each partition: the offset after the last record that is visible
    /// at this consumer's isolation level.
    ///
    /// # Errors
    /// The lookup did not complete within `default.api.timeout.ms`.
    pub async fn end_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, -1).await
    }

    async fn ends(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        let wanted = partitions.iter().map(|partition| (partition.clone(), timestamp)).collect();
        let found = self.offsets(wanted).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
    }

    /// Finds in each partition the first record at or after the given timestamp. Partitions without
    /// such a record are omitted.
    ///
    /// # Errors
    /// The lookup did not complete within `default.api.timeout.ms`.
    pub async fn offsets_for_times(
        &self,
        wanted: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, ConsumerError> {
        // Clamp to zero, because ListOffsets gives negative timestamps special meanings, such as
        // the earliest or latest offset.
        let wanted = wanted.iter().map(|(partition, at)| (partition.clone(), (*at).max(0)));
        self.offsets(wanted.collect()).await
    }

    async fn offsets(
        &self,
        wanted: BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, ConsumerError> {
        let isolation = self.isolation;
        self.run_lookup(async move |cluster| lookups::offsets(cluster, wanted, isolation).await)
            .await
    }

    /// Returns the partition indexes of a topic.
    ///
    /// # Errors
    /// The lookup did not complete within `default.api.timeout.ms`.
    pub async fn partitions_for(&self, topic: &str) -> Result<Vec<i32>, ConsumerError> {
        let topic = TopicName::from(topic);
        self.run_lookup(async move |cluster| lookups::partitions(cluster, topic).await).await
    }

    /// Returns all topics with their partition counts.
    ///
    /// # Errors
    /// The lookup did not complete within `default.api.timeout.ms`.
    pub async fn list_topics(&self) -> Result<BTreeMap<TopicName, usize>, ConsumerError> {
        self.run_lookup(lookups::topics).await
    }

    /// Closes the consumer: commits the current positions if auto-commit is on, leaves the group
    /// unless this is a static member, and closes the fetch sessions. Dropping a consumer does none
    /// of this, so its group session has to time out.
    pub async fn close(self) {
        let (sender, done) = oneshot::channel();
        tell(&*self.actor, End(sender));
        // An error means that the actor has already stopped.
        _ = done.await;
    }

    /// Runs `work` on the actor's thread, limited to `default.api.timeout.ms`. The work continues
    /// if the caller is cancelled.
    pub(super) async fn run_lookup<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(std::rc::Rc<Cluster>) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, ConsumerError> {
        let permits = Arc::clone(&self.lookup_permits);
        let permit = permits.acquire_owned().await.map_err(|_| ClientError::Closed)?;
        let (sender, response) = oneshot::channel();
        let limit = self.client.api_timeout;
        let work: Work = Box::new(move |cluster| {
            Box::pin(async move {
                let response = tokio::time::timeout(limit, work(cluster)).await;
                // Ignore a failed send of the result: the caller may have been cancelled.
                drop(sender.send(response.unwrap_or(Err(ClientError::TimedOut))));
                drop(permit);
            })
        });
        tell(&*self.actor, RunLookup(work));
        Ok(response.await.unwrap_or(Err(ClientError::Closed))?)
    }

    pub(super) fn on_partition(
        &self,
        partition: &TopicPartition,
        work: impl FnOnce(&mut State) -> bool,
    ) -> Result<(), ConsumerError> {
        let mut assigned = false;
        self.change(|state| assigned = work(state));
        if assigned { Ok(()) } else { Err(ConsumerError::NotAssigned(partition.clone())) }
    }

    /// Changes the shared state and wakes the actor.
    pub(super) fn change(&self, work: impl FnOnce(&mut State)) {
        self.change_if(|state| {
            work(state);
            true
        });
    }

    /// Changes the shared state, and wakes the actor if `work` returns true.
    pub(super) fn change_if(&self, work: impl FnOnce(&mut State) -> bool) {
        let wake = {
            let mut state = self.shared.lock();
            let wake = work(&mut state) && !state.wake_pending;
            state.wake_pending |= wake;
            wake
        };
        if wake {
            tell(&*self.actor, StateChanged);
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // Stop the actor explicitly, because its pending timers would keep it alive. After `close`,
        // the actor has already stopped and this message is dropped.
        tell(&*self.actor, Stop);
    }
}

/// A guard that marks the application as being inside a poll.
struct PollGuard<'a> {
    /// `None` once the poll has ended.
    consumer: Option<&'a Consumer>,
    must_yield: bool,
}

impl<'a> PollGuard<'a> {
    fn enter(consumer: &'a Consumer) -> Self {
        let mut must_yield = false;
        consumer.change_if(|state| {
            state.fetcher.on_application_poll();
            state.active_polls += 1;
            if Bug::BusyMemberNeverRejoins.is_planted() {
                return state.awaited;
            }
            must_yield = state.last_poll_at >= state.last_yield_at + YIELD_INTERVAL_MS;
            let is_overdue = |at: u64| monotonic_ms() >= at.saturating_add(OVERDUE_MS);
            let must_hand_over = state.awaited || state.group_deadline.is_some_and(is_overdue);
            state.is_handing_over |= must_hand_over;
            must_hand_over
        });
        Self { consumer: Some(consumer), must_yield }
    }

    fn leave(&mut self, state: &mut State) {
        self.consumer = None;
        state.active_polls = state.active_polls.saturating_sub(1);
        state.last_poll_at = monotonic_ms();
        // So the next poll does not yield, and gets records even if it is dropped when it waits.
        if self.must_yield {
            state.last_yield_at = state.last_poll_at;
        }
    }
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        if let Some(consumer) = self.consumer {
            self.leave(&mut consumer.shared.lock());
        }
    }
}

/// Takes buffered records, or the pending error.
fn take(state: &mut State, max_records: usize) -> Result<Vec<ConsumerRecord>, ConsumerError> {
    state.check()?;
    if let Some(error) = state.errors.pop_front() {
        return Err(error);
    }
    // Other members may already own the partitions of one that has no generation.
    let is_outside = !state.manual && state.identity.as_ref().is_some_and(|it| it.generation < 0);
    let is_outside = is_outside && !Bug::BusyMemberNeverRejoins.is_planted();
    if is_outside || state.is_handing_over || state.changing_assignment {
        return Ok(Vec::new());
    }
    Ok(state.fetcher.take(max_records)?)
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("client", &self.client).finish_non_exhaustive()
    }
}
