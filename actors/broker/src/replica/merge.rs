//! Merges the replicas' logs after all of them have lost power.
//!
//! Each log then ends at its first lost page, and the longest is elected. Before that replica
//! leads, it appends what the others, and it itself, have kept from beyond their lost pages.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::storage::LogEnd;
use ottla_metadata::MetadataImage;
use ottla_runtime::{ReplyPort, monotonic_ms, sleep};
use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_wire::record::BatchIter;
use tokio::sync::Semaphore;

use super::ReplicaHandles;
use super::plan::Plan;
use crate::interbroker::{CLIENT_ID, Connector, Pool};
use crate::partition::{PartitionSpec, Replicate, SALVAGE_REPLICA_ID};

/// The first version of Fetch with a replica state.
const FETCH_VERSION: i16 = 15;
const FETCH_BYTES: u32 = 4 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(100);

/// The number of partitions that fetch at a time, which bounds the memory for responses.
const MAX_CONCURRENT: usize = 16;

/// The part of the replica manager that withholds a leadership until its log is merged.
pub(super) struct Merges(Rc<Shared>);

struct Shared {
    handles: Arc<ReplicaHandles>,
    pool: Pool,
    turns: Semaphore,
    /// The topic id and leader epoch of each withheld leadership.
    withheld: RefCell<BTreeMap<TopicPartition, (TopicId, LeaderEpoch)>>,
}

impl Merges {
    pub(super) fn new(handles: Arc<ReplicaHandles>) -> Self {
        let connector = Connector::new(&handles.settings, &handles.image, &handles.controller);
        let (pool, turns) = (Pool::new(connector, CLIENT_ID), Semaphore::new(MAX_CONCURRENT));
        Self(Rc::new(Shared { handles, pool, turns, withheld: RefCell::default() }))
    }

    /// Withholds the leaderships of `plan` whose logs must be merged first. Returns the merges that
    /// the step from the image `before` to `image` begins.
    pub(super) fn on_plan(
        &self,
        plan: &mut Plan,
        before: &MetadataImage,
        image: &MetadataImage,
    ) -> Vec<Merge> {
        let (me, mut begun) = (self.0.handles.broker_id, Vec::new());
        let mut withheld = self.0.withheld.borrow_mut();
        let specs = plan.host.iter_mut().map(|hosted| &mut hosted.spec);
        for spec in specs.filter(|spec| spec.leadership.leader == me) {
            let term = (spec.topic_id, spec.leadership.epoch);
            if let Some(sources) = sources(spec, before, image)
                && withheld.insert(spec.partition.clone(), term) != Some(term)
            {
                let (shared, partition) = (Rc::clone(&self.0), spec.partition.clone());
                begun.push(Merge {
                    shared,
                    partition,
                    topic_id: term.0,
                    epoch: term.1,
                    sources,
                    elected_end: OnceCell::new(),
                });
            }
            if withheld.get(&spec.partition) == Some(&term) {
                spec.leadership.leader = BrokerId(-1);
            }
        }
        begun
    }
}

/// The replicas that a merge asks.
struct Sources {
    /// Those that may have quarantined batches, this one included.
    replicas: Vec<BrokerId>,
    /// Whether to wait for one that does not respond.
    are_awaited: bool,
}

/// The sources, if the election of `spec` ends a recovery. After a mere crash there is something to
/// merge only if that crash interrupted a merge, so nobody is waited for.
fn sources(spec: &PartitionSpec, before: &MetadataImage, image: &MetadataImage) -> Option<Sources> {
    let recovery = before.recovery(spec.topic_id, spec.partition.partition)?;
    let is_present = |id: &BrokerId| {
        let report = recovery.reports.iter().find(|report| report.replica == *id);
        report.map_or(image.is_alive(*id), |report| report.log.is_some())
    };
    let replicas = spec.leadership.replicas.iter().copied().filter(is_present).collect();
    let sources = Sources { replicas, are_awaited: recovery.needs_merge() };
    (!recovery.awaited.is_empty() && !Bug::LogsNotMerged.is_planted()).then_some(sources)
}

/// The merge of one partition.
pub(super) struct Merge {
    shared: Rc<Shared>,
    pub(super) partition: TopicPartition,
    topic_id: TopicId,
    epoch: LeaderEpoch,
    sources: Sources,
    /// The log end offset before the first append.
    elected_end: OnceCell<Offset>,
}

/// The result of asking every source once.
enum Round {
    /// The log has grown by these offsets.
    Extended(i64),
    Complete,
    /// The log or a source is not available.
    Failed,
}

impl Merge {
    /// Extends the log as far as possible, and then lets the partition lead. An awaited source gets
    /// as much time as a lagging follower.
    pub(super) async fn run(self) {
        let Self { shared, partition, .. } = &self;
        let patience_ms = shared.handles.settings.replica_lag_time_max_ms.unsigned_abs();
        let (mut progress_ms, mut restored) = (monotonic_ms(), 0);
        while self.withheld_spec().is_some() {
            match self.round().await {
                Round::Extended(count) => {
                    (progress_ms, restored) = (monotonic_ms(), restored + count)
                }
                Round::Complete => break,
                Round::Failed if !self.sources.are_awaited => break,
                Round::Failed if monotonic_ms() < progress_ms + patience_ms => sleep(BACKOFF).await,
                Round::Failed => {
                    tracing::warn!(
                        %partition,
                        "leading without a response from every replica: records that only a \
                         .log.aside file has are not restored"
                    );
                    break;
                }
            }
        }
        if restored > 0 {
            tracing::info!(%partition, restored, "merged the replicas' logs after a power loss");
        }
        if let Some(spec) = self.withheld_spec() {
            let mut spec = PartitionSpec::clone(&spec);
            spec.leadership.leader = shared.handles.broker_id;
            shared.handles.partitions.update(spec);
        }
        let mut withheld = shared.withheld.borrow_mut();
        if withheld.get(partition) == Some(&(self.topic_id, self.epoch)) {
            withheld.remove(partition);
        }
    }

    /// The partition's spec, unless it has been deleted or has had another election.
    fn withheld_spec(&self) -> Option<Arc<PartitionSpec>> {
        let spec = self.shared.handles.partitions.spec(&self.partition);
        spec.filter(|it| (it.topic_id, it.leadership.epoch) == (self.topic_id, self.epoch))
    }

    async fn round(&self) -> Round {
        let _turn = self.shared.turns.acquire().await;
        let partitions = &self.shared.handles.partitions;
        let Ok(log) = partitions.extent(&self.partition, self.epoch).await else {
            return Round::Failed;
        };
        let epoch = match log.epochs.last() {
            Some(last) => last.epoch,
            None if log.start == log.end => LeaderEpoch::NONE,
            // Without epochs, nothing shows that a batch continues this log.
            None => return Round::Complete,
        };
        let end = LogEnd { offset: log.end, epoch };
        let own_end = *self.elected_end.get_or_init(|| log.end);
        let responses =
            join_all(self.sources.replicas.iter().map(|id| self.fetch(*id, own_end, end))).await;
        let runs = responses.iter().flatten().filter_map(|it| Some((end_of(it, end)?, it)));
        let Some((_, records)) = runs.max_by_key(|(end, _)| end.recency()) else {
            return if responses.contains(&None) { Round::Failed } else { Round::Complete };
        };
        let command = LogCommand {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
            epoch: self.epoch,
            action: FollowerAction::Append(records.clone()),
            committed: Offset::NONE,
            leader_start: Offset::NONE,
            expired: None,
        };
        let (reply, applied) = ReplyPort::oneshot();
        partitions.send(&self.partition, Replicate { command, reply });
        match applied.await {
            Ok(position) if position.end > end.offset => {
                Round::Extended(position.end.0 - end.offset.0)
            }
            _ => Round::Failed,
        }
    }

    /// The batches of `source` that follow `end`; `None` if it cannot tell now.
    async fn fetch(&self, source: BrokerId, own_end: Offset, end: LogEnd) -> Option<Bytes> {
        let Shared { handles, pool, .. } = &*self.shared;
        if source == handles.broker_id {
            let found = handles
                .partitions
                .salvage(&self.partition, own_end, end, FETCH_BYTES)
                .await
                .ok()?;
            return found.map_or(Some(Bytes::new()), |it| it.read_to_vec().ok().map(Bytes::from));
        }
        let partition = FetchPartition::default()
            .with_partition(self.partition.partition)
            .with_fetch_offset(end.offset.0)
            .with_last_fetched_epoch(end.epoch.0);
        let topic = FetchTopic::default().with_topic_id(self.topic_id);
        let request = FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(SALVAGE_REPLICA_ID.into()))
            .with_max_bytes(FETCH_BYTES.cast_signed())
            .with_session_epoch(-1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let response = pool.call(source, FETCH_VERSION..=FETCH_VERSION, &request, FETCH_TIMEOUT);
        let topics = response.await.ok()?.responses.into_iter();
        let data = topics.flat_map(|topic| topic.partitions).next()?;
        match ResponseError::try_from_code(data.error_code) {
            Some(ResponseError::KafkaStorageError | ResponseError::UnknownTopicOrPartition) => None,
            // Any other error is from an older release, which keeps no such batches.
            _ => Some(data.records.unwrap_or_default()),
        }
    }
}

/// The end of the log after `records`, if they start at `end`.
fn end_of(records: &[u8], end: LogEnd) -> Option<LogEnd> {
    let mut headers = BatchIter::new(records).map_while(Result::ok).map(|it| it.header).peekable();
    headers.peek().filter(|first| first.base_offset == end.offset)?;
    headers.last().map(|last| LogEnd::after(&last))
}
