//! Merges the replicas' logs after all of them have lost power.
//!
//! Each log then ends at its first lost page, and the longest is elected. Before that replica
//! leads, it appends what the others, and it itself, have kept from beyond their lost pages. The
//! metadata lists the merges that are pending, and interrupts one whose replica is fenced.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::storage::LogEnd;
use ottla_metadata::{MetadataImage, PendingMerge};
use ottla_runtime::{ReplyPort, blocking, monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, TopicId};
use ottla_wire::record::BatchIter;
use tokio::sync::Semaphore;

use super::ReplicaHandles;
use crate::controller::BrokerRequest;
use crate::interbroker::{CLIENT_ID, Connector, Pool};
use crate::partition::{Replicate, SALVAGE_REPLICA_ID};

/// The first version of Fetch with a replica state.
const FETCH_VERSION: i16 = 15;
const FETCH_BYTES: u32 = 4 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(100);

/// The number of partitions that fetch at a time, which bounds the memory for responses.
const MAX_CONCURRENT: usize = 16;
/// The most merges that one request to the controller ends.
const MAX_ENDED: usize = 1_024;

/// The part of the replica manager that finishes this broker's pending merges.
pub(super) struct Merger {
    handles: Arc<ReplicaHandles>,
    pool: Pool,
    turns: Semaphore,
    /// The topic id, partition and leader epoch of the pending merges that have begun.
    begun: RefCell<BTreeSet<(TopicId, i32, LeaderEpoch)>>,
    /// Until when a broker that has not responded is not asked, so that it takes no more turns.
    silent_until_ms: RefCell<BTreeMap<BrokerId, u64>>,
}

/// A replica whose log or response is missing, so that the merge has to be tried again.
struct Unavailable(BrokerId);

impl Merger {
    pub(super) fn new(handles: Arc<ReplicaHandles>) -> Rc<Self> {
        let connector = Connector::new(&handles.settings, &handles.image, &handles.controller);
        let (pool, turns) = (Pool::new(connector, CLIENT_ID), Semaphore::new(MAX_CONCURRENT));
        let (begun, silent_until_ms) = Default::default();
        Rc::new(Self { handles, pool, turns, begun, silent_until_ms })
    }

    /// Returns the work for the merges that `image` adds. It must hold this process's registration.
    pub(super) fn on_image(
        self: &Rc<Self>,
        image: &MetadataImage,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let key = |it: &PendingMerge| (it.topic_id, it.partition.partition, it.leader_epoch);
        let mut merges = image.pending_merges(self.handles.broker_id);
        let begun = self.begun.replace(merges.iter().map(key).collect());
        merges.retain(|merge| !begun.contains(&key(merge)));
        (!merges.is_empty()).then(|| Rc::clone(self).run(merges))
    }

    async fn run(self: Rc<Self>, merges: Vec<PendingMerge>) {
        let finishing: FuturesUnordered<_> = merges.into_iter().map(|it| self.finish(it)).collect();
        let mut finished = finishing.ready_chunks(MAX_ENDED);
        while let Some(merges) = finished.next().await {
            self.handles.controller.request(BrokerRequest::EndMerges(merges)).await;
        }
    }

    /// Retries a merge until it is complete or no longer pending. Only
    /// `unclean.leader.election.enable` limits the wait for a replica.
    async fn finish(&self, mut merge: PendingMerge) -> PendingMerge {
        let patience_ms = self.handles.settings.replica_lag_time_max_ms.unsigned_abs();
        let mut deadline_ms = None;
        while let Err(Unavailable(source)) = self.extend(&merge).await {
            if monotonic_ms() >= *deadline_ms.get_or_insert(monotonic_ms() + patience_ms) {
                deadline_ms = None;
                match gives_up(&self.handles.image.load(), &merge, source) {
                    true if source == self.handles.broker_id => break,
                    true => merge.sources.retain(|id| *id != source),
                    false => {}
                }
            }
            sleep(BACKOFF).await;
        }
        merge
    }

    /// Extends one log as far as possible.
    async fn extend(&self, merge: &PendingMerge) -> Result<(), Unavailable> {
        let PendingMerge { partition, topic_id, leader_epoch: epoch, .. } = merge;
        let (partitions, me) = (&self.handles.partitions, self.handles.broker_id);
        let (mut first_end, mut restored) = (None, 0);
        while self.handles.image.load().is_pending(merge) && !Bug::LogsNotMerged.is_planted() {
            let _turn = self.turns.acquire().await;
            let log = partitions.extent(partition, *epoch).await.map_err(|_| Unavailable(me))?;
            let last_epoch = match log.epochs.last() {
                Some(last) => last.epoch,
                None if log.start == log.end => LeaderEpoch::NONE,
                // Without epochs, nothing shows that a batch continues this log.
                None => break,
            };
            let end = LogEnd { offset: log.end, epoch: last_epoch };
            let start = *first_end.get_or_insert(log.records_end());
            let start = merge.start.map_or(start, |earlier| earlier.min(start));
            let Some(records) = self.continuation(merge, start, end).await? else {
                if restored > 0 {
                    tracing::info!(
                        %partition,
                        restored,
                        "merged the replicas' logs after a power loss"
                    );
                }
                break;
            };
            let command = LogCommand {
                partition: partition.clone(),
                topic_id: *topic_id,
                epoch: *epoch,
                action: FollowerAction::Append(records),
                committed: Offset::NONE,
                leader_start: Offset::NONE,
                expired: None,
            };
            let (reply, applied) = ReplyPort::oneshot();
            partitions.send(partition, Replicate { command, reply });
            let applied = applied.await.ok().filter(|it| it.end > end.offset);
            restored += applied.ok_or(Unavailable(me))?.end.0 - end.offset.0;
        }
        Ok(())
    }

    /// The most recent batches that follow `end`. Every source must respond, because the batches of
    /// one may be an uncommitted tail that those of another have replaced.
    async fn continuation(
        &self,
        merge: &PendingMerge,
        start: Offset,
        end: LogEnd,
    ) -> Result<Option<Bytes>, Unavailable> {
        let ask = async |source: &BrokerId| match *source == self.handles.broker_id {
            true => self.read_own(merge, start, end).await.ok_or(Unavailable(*source)),
            false => self.fetch(*source, merge, end).await.ok_or(Unavailable(*source)),
        };
        let responses = try_join_all(merge.sources.iter().map(ask)).await?;
        let runs = responses.into_iter().filter_map(|it| Some((end_of(&it, end)?, it)));
        Ok(runs.max_by_key(|(end, _)| end.recency()).map(|(_, records)| records))
    }

    async fn read_own(&self, merge: &PendingMerge, start: Offset, end: LogEnd) -> Option<Bytes> {
        let found = self.handles.partitions.salvage(&merge.partition, start, end, FETCH_BYTES);
        let Some(slice) = found.await.ok()? else { return Some(Bytes::new()) };
        blocking(move || slice.read_to_vec()).await.ok()?.ok().map(Bytes::from)
    }

    /// The batches of `source` that follow `end`; `None` if it cannot tell now.
    async fn fetch(&self, source: BrokerId, merge: &PendingMerge, end: LogEnd) -> Option<Bytes> {
        let asked_ms = monotonic_ms();
        if self.silent_until_ms.borrow().get(&source).is_some_and(|until| asked_ms < *until) {
            return None;
        }
        let partition = FetchPartition::default()
            .with_partition(merge.partition.partition)
            .with_fetch_offset(end.offset.0)
            .with_last_fetched_epoch(end.epoch.0);
        let topic = FetchTopic::default().with_topic_id(merge.topic_id);
        let request = FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(SALVAGE_REPLICA_ID.into()))
            .with_max_bytes(FETCH_BYTES.cast_signed())
            .with_session_epoch(-1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let versions = FETCH_VERSION..=FETCH_VERSION;
        let Ok(response) = self.pool.call(source, versions, &request, FETCH_TIMEOUT).await else {
            // For as long again as this call took.
            self.silent_until_ms.borrow_mut().insert(source, 2 * monotonic_ms() - asked_ms);
            return None;
        };
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next()?;
        (data.error_code == 0).then(|| data.records.unwrap_or_default())
    }
}

/// Logs an overdue merge, and returns whether it ends without `source`.
fn gives_up(image: &MetadataImage, merge: &PendingMerge, source: BrokerId) -> bool {
    let (partition, broker) = (&merge.partition, source.0);
    let gives_up = image.allows_unclean(merge.topic_id, partition.partition);
    let action = match gives_up {
        true => "leading without the records that only it has",
        false => {
            "waiting for it; `ottla leader-election --election-type unclean` gives up its records"
        }
    };
    tracing::warn!(%partition, broker, "cannot merge a replica's log after a power loss; {action}");
    gives_up
}

/// The end of the log after `records`, if they start at `end`.
fn end_of(records: &[u8], end: LogEnd) -> Option<LogEnd> {
    let mut headers = BatchIter::new(records).map_while(Result::ok).map(|it| it.header).peekable();
    headers.peek().filter(|first| first.base_offset == end.offset)?;
    headers.last().map(|last| LogEnd::after(&last))
}
