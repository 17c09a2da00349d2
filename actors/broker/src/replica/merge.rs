//! Merges the replicas' logs after all of them have lost power.
//!
//! Each log then ends at its first lost page. Before the elected replica leads, it fetches the
//! pending batches that it lacks from the others, and appends them together with its own. The
//! metadata lists the merges that are pending, and interrupts one whose replica is fenced.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::storage::TransactionInDoubt;
use ottla_metadata::{EpochRange, MetadataImage, PendingMerge, TRANSACTION_STATE};
use ottla_runtime::{ReplyPort, monotonic_ms, sleep};
use ottla_wire::base::{Backoff, BrokerId, Bug, LeaderEpoch, Offset, TopicId};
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
const BACKOFF: Backoff = Backoff::from_millis(20, 1_000);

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

/// What a merge lacks, so that it has to be tried again.
#[derive(Clone, Copy)]
enum Unavailable {
    /// The log or the response of a replica.
    Replica(BrokerId),
    /// The response of a transaction coordinator.
    Coordinator,
    /// The operator's choice for a transaction in doubt.
    Resolution,
}

/// The state of a merge's transactions in doubt, which outlasts an attempt.
struct Doubts {
    /// `None` until they have been searched for, which may read two segments.
    found: Option<Vec<TransactionInDoubt>>,
    /// Whether the merge waits for an unknown outcome, instead of aborting the transaction.
    awaits_outcomes: bool,
}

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
    /// `unclean.leader.election.enable` limits the wait.
    async fn finish(&self, mut merge: PendingMerge) -> PendingMerge {
        let patience_ms = self.handles.settings.replica_lag_time_max_ms.unsigned_abs();
        let (mut deadline_ms, mut failures) = (None, 0_u32);
        let mut doubts = Doubts { found: None, awaits_outcomes: merge.may_lack_aborts };
        while let Err(unavailable) = self.merge(&merge, &mut doubts).await {
            if monotonic_ms() >= *deadline_ms.get_or_insert(monotonic_ms() + patience_ms) {
                deadline_ms = None;
                match unavailable {
                    _ if !gives_up(&self.handles.image.load(), &merge, unavailable) => {}
                    Unavailable::Replica(own) if own == self.handles.broker_id => break,
                    Unavailable::Replica(source) => {
                        merge.sources.retain(|id| *id != source);
                        (merge.is_unclean, merge.may_lack_committed) = (true, true);
                    }
                    Unavailable::Coordinator | Unavailable::Resolution => {
                        doubts.awaits_outcomes = false;
                    }
                }
            }
            failures = failures.saturating_add(1);
            sleep(BACKOFF.delay(failures)).await;
        }
        merge
    }

    /// Merges one log. A source that fails does not keep the others from being asked, so that an
    /// unclean election gives up only its records.
    async fn merge(&self, merge: &PendingMerge, doubts: &mut Doubts) -> Result<(), Unavailable> {
        let _turn = self.turns.acquire().await;
        if !self.handles.image.load().is_pending(merge) || Bug::LogsNotMerged.is_planted() {
            return Ok(());
        }
        let log = self.handles.partitions.extent(&merge.partition, merge.leader_epoch).await;
        let log = log.map_err(|_| Unavailable::Replica(self.handles.broker_id))?;
        let common_end = merge.lineage.common_end(&log);
        // Only an earlier attempt has written in the epoch of the merge.
        let last = log.epochs.last().filter(|it| it.epoch < merge.leader_epoch);
        if let Some(last) = last.filter(|_| common_end < log.end) {
            self.apply(merge, FollowerAction::Truncate(last.epoch, common_end)).await?;
        }
        let mut result = Ok(());
        for source in &merge.sources {
            result = result.and(self.fill_gaps(merge, *source).await);
        }
        result?;
        if self
            .handles
            .image
            .load()
            .mirrored_topic(merge.topic_id)
            .is_some_and(|it| it.state.is_copy())
        {
            return self.merge_up_to_gap(merge).await;
        }
        let committed = match merge.may_lack_aborts || log.may_lack_aborts {
            true => self.find_committed(merge, doubts).await?,
            false => BTreeSet::new(),
        };
        // A failed attempt may leave the log longer.
        doubts.found = None;
        self.apply(merge, FollowerAction::Merge(Box::new(merge.clone()), committed)).await
    }

    /// Merges a mirrored log, which must stay a prefix of its source's. Lost offsets are copied
    /// again instead of being skipped.
    async fn merge_up_to_gap(&self, merge: &PendingMerge) -> Result<(), Unavailable> {
        // Any action of a follower first gives up the offsets of a lost tail.
        self.apply(merge, FollowerAction::ReportPosition).await?;
        let prefix = PendingMerge { is_unclean: false, may_lack_committed: false, ..merge.clone() };
        self.apply(merge, FollowerAction::Merge(Box::new(prefix), BTreeSet::new())).await
    }

    /// The last offsets of the transactions in doubt that are to be committed.
    async fn find_committed(
        &self,
        merge: &PendingMerge,
        doubts: &mut Doubts,
    ) -> Result<BTreeSet<Offset>, Unavailable> {
        let ReplicaHandles { partitions, transactions, broker_id, .. } = &*self.handles;
        if doubts.found.is_none() {
            let found = partitions.in_doubt(&merge.partition, Some(merge)).await;
            doubts.found = Some(found.map_err(|_| Unavailable::Replica(*broker_id))?);
        }
        let found = doubts.found.as_deref().unwrap_or_default();
        let outcomes = match transactions.outcomes(&merge.partition, found).await {
            None if doubts.awaits_outcomes => return Err(Unavailable::Coordinator),
            None => found.iter().map(|it| it.is_committed).collect(),
            Some(outcomes) => outcomes,
        };
        if doubts.awaits_outcomes && outcomes.contains(&None) {
            return Err(Unavailable::Resolution);
        }
        let committed = found.iter().zip(outcomes).filter(|(_, outcome)| *outcome == Some(true));
        Ok(committed.map(|(it, _)| it.last_offset).collect())
    }

    /// Copies the pending batches of `source` that this replica lacks.
    async fn fill_gaps(&self, merge: &PendingMerge, source: BrokerId) -> Result<(), Unavailable> {
        let own = self.handles.partitions.extent_and_pending(&merge.partition, merge.leader_epoch);
        let (log, pending) = own.await.map_err(|_| Unavailable::Replica(self.handles.broker_id))?;
        let mut next = log.end;
        for gap in pending.unwrap_or_default().gaps(&merge.lineage, log.end) {
            next = next.max(gap.start);
            // A response may reach into later gaps.
            let end = merge.lineage.end_of(gap.epoch).unwrap_or(gap.end);
            while next < gap.end {
                let fetched = self.fetch(source, merge, EpochRange { start: next, ..gap }).await;
                let mut records = fetched.ok_or(Unavailable::Replica(source))?;
                let batches = BatchIter::new(&records).map_while(Result::ok);
                let batches = batches.take_while(|it| it.header.next_offset() <= end);
                let Some(last) = batches.last().filter(|it| it.header.next_offset() > next) else {
                    break;
                };
                next = last.header.next_offset();
                records.truncate(last.position + last.bytes.len());
                let may_lack_aborts = merge.may_lack_aborts;
                self.apply(merge, FollowerAction::AddPending { records, may_lack_aborts }).await?;
            }
        }
        Ok(())
    }

    async fn apply(&self, merge: &PendingMerge, action: FollowerAction) -> Result<(), Unavailable> {
        let command = LogCommand {
            partition: merge.partition.clone(),
            topic_id: merge.topic_id,
            epoch: merge.leader_epoch,
            action,
            committed: Offset::NONE,
            leader_start: Offset::NONE,
            expired: None,
            late_writes_start: None,
            dropped_end: Offset::ZERO,
        };
        let (reply, applied) = ReplyPort::oneshot();
        self.handles.partitions.send(&merge.partition, Replicate { command, reply });
        applied.await.map(drop).map_err(|_| Unavailable::Replica(self.handles.broker_id))
    }

    /// The first pending batches of `source` from the start of `wanted` on, in its epoch; `None` if
    /// it cannot tell now.
    async fn fetch(
        &self,
        source: BrokerId,
        merge: &PendingMerge,
        wanted: EpochRange,
    ) -> Option<Bytes> {
        let asked_ms = monotonic_ms();
        if self.silent_until_ms.borrow().get(&source).is_some_and(|until| asked_ms < *until) {
            return None;
        }
        let partition = FetchPartition::default()
            .with_partition(merge.partition.partition)
            .with_fetch_offset(wanted.start.0)
            .with_last_fetched_epoch(wanted.epoch.0);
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

/// Logs an overdue merge, and returns whether it ends without what is `unavailable`.
fn gives_up(image: &MetadataImage, merge: &PendingMerge, unavailable: Unavailable) -> bool {
    let partition = &merge.partition;
    let election = format!(
        "`ottla leader-election --election-type unclean --topic {} --partition {}`",
        partition.topic, partition.partition
    );
    let gives_up = image.allows_unclean(merge.topic_id, partition.partition);
    match unavailable {
        Unavailable::Replica(BrokerId(broker)) => {
            let action = match gives_up {
                true => "leading without the records that only it has".to_owned(),
                false => format!("waiting for it; {election} gives up its records"),
            };
            tracing::warn!(
                %partition, broker, "cannot merge a replica's log after a power loss; {action}"
            );
        }
        Unavailable::Coordinator => {
            let action = match gives_up {
                true => "aborting them".to_owned(),
                false => format!("waiting for {TRANSACTION_STATE}; {election} aborts them"),
            };
            tracing::warn!(
                %partition,
                "cannot ask the coordinators about transactions whose markers may be lost; {action}"
            );
        }
        Unavailable::Resolution => {
            let action = match gives_up {
                true => "aborting them".to_owned(),
                false => {
                    format!("set ottla.transaction.in.doubt.resolution; {election} aborts them")
                }
            };
            tracing::warn!(%partition, "cannot merge a log with transactions in doubt; {action}");
        }
    }
    gives_up
}
