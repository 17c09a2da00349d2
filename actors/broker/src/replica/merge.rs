//! Merges the replicas' logs after all of them have lost power.
//!
//! Each log then ends at its first lost page, and the longest is elected. Before that replica
//! leads, it appends what the others, and it itself, have kept from beyond their lost pages. The
//! metadata lists the merges that are pending, and interrupts one whose replica is fenced.

use std::cell::Cell;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::storage::LogEnd;
use ottla_metadata::{MetadataImage, PendingMerge};
use ottla_runtime::{ReplyPort, blocking, monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset};
use ottla_wire::record::BatchIter;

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

/// The part of the replica manager that finishes this broker's pending merges.
pub(super) struct Merger {
    handles: Arc<ReplicaHandles>,
    pool: Pool,
    is_running: Cell<bool>,
}

/// A replica whose log or response is missing, so that the merge has to be tried again.
struct Unavailable(BrokerId);

impl Merger {
    pub(super) fn new(handles: Arc<ReplicaHandles>) -> Rc<Self> {
        let connector = Connector::new(&handles.settings, &handles.image, &handles.controller);
        Rc::new(Self { handles, pool: Pool::new(connector, CLIENT_ID), is_running: false.into() })
    }

    /// Returns the work that an applied image calls for, unless it is already in progress.
    pub(super) fn on_image(
        self: &Rc<Self>,
        image: &MetadataImage,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let has_work = !self.pending(image).is_empty();
        (has_work && !self.is_running.replace(true)).then(|| Rc::clone(self).run())
    }

    /// An election before this process has registered was its predecessor's.
    fn pending(&self, image: &MetadataImage) -> Vec<PendingMerge> {
        let ReplicaHandles { broker_id, incarnation_id, .. } = *self.handles;
        let is_registered =
            image.broker(broker_id).is_some_and(|it| it.incarnation_id == incarnation_id);
        if is_registered { image.pending_merges(broker_id) } else { Vec::new() }
    }

    /// Merges until the newest image has no pending merge. Only `unclean.leader.election.enable`
    /// ends the wait for a replica.
    async fn run(self: Rc<Self>) {
        let patience_ms = self.handles.settings.replica_lag_time_max_ms.unsigned_abs();
        let mut deadline_ms = monotonic_ms() + patience_ms;
        loop {
            let image = self.handles.image.load_full();
            let merges = self.pending(&image);
            if merges.is_empty() {
                return self.is_running.set(false);
            }
            let is_overdue = monotonic_ms() >= deadline_ms;
            let results = stream::iter(merges).map(|it| self.finish(it, is_overdue));
            let ended: Vec<_> = results.buffered(MAX_CONCURRENT).filter_map(ready).collect().await;
            if is_overdue || !ended.is_empty() {
                deadline_ms = monotonic_ms() + patience_ms;
            }
            if !ended.is_empty() {
                // After a failure, the next pass finds the same merges complete.
                self.handles.controller.try_request(BrokerRequest::EndMerges(ended)).await;
            }
            if self.handles.image.load().offset() == image.offset() {
                sleep(BACKOFF).await;
            }
        }
    }

    /// Returns the merge if it has ended.
    async fn finish(&self, mut merge: PendingMerge, is_overdue: bool) -> Option<PendingMerge> {
        while let Err(Unavailable(source)) = self.extend(&merge).await {
            if !is_overdue || !gives_up(&self.handles.image.load(), &merge, source) {
                return None;
            }
            if source == self.handles.broker_id {
                break;
            }
            merge.sources.retain(|id| *id != source);
        }
        Some(merge)
    }

    /// Extends one log as far as possible.
    async fn extend(&self, merge: &PendingMerge) -> Result<(), Unavailable> {
        let PendingMerge { partition, topic_id, leader_epoch: epoch, .. } = merge;
        let (partitions, me) = (&self.handles.partitions, self.handles.broker_id);
        let mut first_end = None;
        while self.handles.image.load().is_pending(merge) && !Bug::LogsNotMerged.is_planted() {
            let log = partitions.extent(partition, *epoch).await.map_err(|_| Unavailable(me))?;
            let last_epoch = match log.epochs.last() {
                Some(last) => last.epoch,
                None if log.start == log.end => LeaderEpoch::NONE,
                // Without epochs, nothing shows that a batch continues this log.
                None => break,
            };
            let end = LogEnd { offset: log.end, epoch: last_epoch };
            let start = *first_end.get_or_insert(log.end.min(merge.start.unwrap_or(log.end)));
            let Some(records) = self.continuation(merge, start, end).await? else {
                let restored = log.end.0 - start.0;
                if restored > 0 {
                    tracing::info!(%partition, restored, "merged the replicas' logs after a power loss");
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
            applied.await.ok().filter(|it| it.end > end.offset).ok_or(Unavailable(me))?;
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
        let response = self.pool.call(source, versions, &request, FETCH_TIMEOUT).await.ok()?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next()?;
        match ResponseError::try_from_code(data.error_code) {
            // A log that has failed has nothing to offer.
            None | Some(ResponseError::KafkaStorageError) => Some(data.records.unwrap_or_default()),
            Some(_) => None,
        }
    }
}

/// Logs an overdue merge, and returns whether it ends without `source`.
fn gives_up(image: &MetadataImage, merge: &PendingMerge, source: BrokerId) -> bool {
    let (partition, broker) = (&merge.partition, source.0);
    let gives_up = image.allows_unclean(merge.topic_id, partition.partition);
    let action = match gives_up {
        true => "leading without the records that only it has",
        false => "waiting for it, unless the topic gets unclean.leader.election.enable=true",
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
