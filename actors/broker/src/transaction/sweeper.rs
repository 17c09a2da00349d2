//! `TransactionSweeper`: ends hanging transactions in the partitions that this broker leads.
//!
//! A transaction hangs if a partition has its records and no coordinator owes the partition a
//! marker. That takes a loss of acknowledged writes, such as a power failure of the only replica,
//! or a directory taken over from Kafka. It would stop `read_committed` consumers for ever.
//!
//! A coordinator records a partition before the first write, and forgets it only after the marker.
//! So a transaction hangs if it is open both before and after its coordinator has disowned it.
//! It is committed if the coordinator remembers that decision, in doubt if its log allows both
//! outcomes or may have forgotten the producer, and otherwise aborted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, WrapFuture};
use ottla_coordinator::transaction::{
    Committed, Decision, FORGOTTEN_ID, ListFilter, Producer, TransactionState, TransactionalId,
};
use ottla_runtime::{Child, ExitNotice, LastResort, ReplyPort, run_later};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use ottla_wire::record::Marker;

use super::lookup::PRODUCERS_PER_LOOKUP;
use super::markers::write_and_wait;
use super::{TransactionHost, TransactionsHandle};
use crate::controller::CONTROL_CORE;
use crate::partition::messages::{DescribeProducers, EpochEnd};

/// The shortest pause between two sweeps. Only transactions that were open during all of it are
/// checked.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// How many extra sweeps a single broker makes in its first interval. Its transactions hang right
/// after a start or not at all.
const EARLY_SWEEPS: u32 = 20;

/// Why a hanging transaction is in doubt.
const REASON: &str = "its marker is lost and its coordinator's log allows both outcomes";

pub(super) fn start(transactions: &TransactionsHandle) {
    let own = transactions.clone();
    let factory = move |_: &mut _, notice| TransactionSweeper {
        transactions: own.clone(),
        unstable: BTreeMap::new(),
        early_sweeps: EARLY_SWEEPS,
        _exit_notice: notice,
    };
    let child = Child::new("transaction sweeper", CONTROL_CORE, LastResort::KeepTrying, factory);
    transactions.0.host.supervisor.start(child);
}

/// Looks for hanging transactions at an interval.
///
/// Runs on the control core, owned by the supervisor; never blocks, and receives no messages. A
/// restart delays the next sweep.
struct TransactionSweeper {
    transactions: TransactionsHandle,
    /// The high watermarks of the led partitions that had an open transaction at the last sweep.
    unstable: BTreeMap<TopicPartition, Offset>,
    /// The early sweeps that are left.
    early_sweeps: u32,
    _exit_notice: ExitNotice,
}

impl Actor for TransactionSweeper {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.sweep(ctx);
    }
}

impl TransactionSweeper {
    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let host = &self.transactions.0.host;
        let image = host.image.load();
        let before = std::mem::take(&mut self.unstable);
        let mut stalled = Vec::new();
        for partition in host.partitions.list() {
            let stable = host.partitions.last_stable_offset(&partition);
            let offsets = stable.zip(host.partitions.high_watermark(&partition));
            let Some((stable, end)) = offsets.filter(|(stable, end)| stable < end) else {
                continue;
            };
            let state = image.partition(&partition.topic, partition.partition);
            // The coordinators of a mirrored transaction are in another cluster.
            let mirrored = image.topic(&partition.topic).and_then(|it| image.mirrored_topic(it.id));
            if state.is_some_and(|state| state.leader == host.broker_id) && mirrored.is_none() {
                if let Some(old_end) = before.get(&partition).filter(|old_end| stable < **old_end) {
                    stalled.push((partition.clone(), *old_end));
                }
                self.unstable.insert(partition, end);
            }
        }
        let interval_ms =
            host.dynamic.load().transaction_abort_timed_out_transaction_cleanup_interval_ms;
        let interval = Duration::from_millis(u64::try_from(interval_ms).unwrap_or(0));
        let is_early = self.early_sweeps > 0 && image.brokers().count() <= 1;
        self.early_sweeps = if is_early { self.early_sweeps - 1 } else { 0 };
        let pause = interval.max(MIN_INTERVAL) / if is_early { EARLY_SWEEPS } else { 1 };
        if !is_early {
            self.transactions.expire_doubts();
        }
        let checked = check(self.transactions.clone(), stalled, is_early).into_actor(self);
        ctx.spawn(checked.map(move |(), _, ctx| {
            run_later(ctx, pause, Self::sweep);
        }));
    }
}

/// A transaction that is open in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Open {
    partition: TopicPartition,
    producer: Producer,
    first_offset: Offset,
    last_offset: Offset,
    /// The coordinator epoch of the producer's last marker in the partition, or -1.
    coordinator_epoch: i32,
}

/// Checks the transactions that start below the given offset in each partition.
async fn check(
    transactions: TransactionsHandle,
    stalled: Vec<(TopicPartition, Offset)>,
    is_early: bool,
) {
    let mut suspects = Vec::new();
    for (partition, below) in stalled {
        let open = open_transactions(&transactions.0.host, &partition).await;
        suspects.extend(open.into_iter().filter(|it| it.first_offset < below));
    }
    // An outdated image may name a replaced coordinator that still has its lease, but knows nothing
    // of newer transactions.
    if suspects.is_empty() || !transactions.0.host.controller.catch_up().await {
        return;
    }
    for suspects in suspects.chunks(PRODUCERS_PER_LOOKUP) {
        let producer_ids: BTreeSet<_> = suspects.iter().map(|it| it.producer.id).collect();
        let count = producer_ids.len();
        let all = ListFilter {
            producer_ids: Some(producer_ids),
            includes_replaced: true,
            ..ListFilter::default()
        };
        // Most suspects are merely long, and open transactions are much cheaper to list.
        let states = TransactionState::ALL.into_iter().filter(|it| it.is_open()).collect();
        let open = ListFilter { states: Some(states), ..all.clone() };
        let mut ids = transactions.list_everywhere(open).await;
        if ids.as_ref().is_some_and(|ids| ids.len() < count) {
            ids = transactions.list_everywhere(all).await;
        }
        let Some(ids) = ids else { return };
        for suspect in suspects {
            end_if_hanging(&transactions, suspect, ids.get(&suspect.producer.id), is_early).await;
        }
    }
}

async fn open_transactions(host: &TransactionHost, partition: &TopicPartition) -> Vec<Open> {
    let (reply, producers) = ReplyPort::oneshot();
    host.partitions.send(partition, DescribeProducers { leader_only: true, reply });
    let producers = producers.await.unwrap_or_default().into_iter();
    let open = producers.filter(|it| it.current_txn_start != Offset::NONE).map(|it| Open {
        partition: partition.clone(),
        producer: Producer { id: it.producer_id, epoch: it.producer_epoch },
        first_offset: it.current_txn_start,
        last_offset: it.last_offset,
        coordinator_epoch: it.coordinator_epoch,
    });
    open.collect()
}

/// `id` is the transactional id of the suspect's producer, if any coordinator has one. Returns
/// `None` if no marker was written.
async fn end_if_hanging(
    transactions: &TransactionsHandle,
    suspect: &Open,
    id: Option<&TransactionalId>,
    is_early: bool,
) -> Option<()> {
    let (host, Open { partition, producer, .. }) = (Arc::clone(&transactions.0.host), suspect);
    let is_forgotten = id.is_some_and(|id| **id == *FORGOTTEN_ID);
    let id = id.filter(|_| !is_forgotten);
    let known = match id {
        Some(id) => Some(transactions.describe_anywhere(id, partition).await?),
        None => None,
    };
    if known.as_ref().is_some_and(|it| it.owes_marker(*producer))
        || !open_transactions(&host, partition).await.contains(suspect)
    {
        return None;
    }
    // A producer that still has this epoch could add records to the hanging transaction, and then
    // commit without them.
    if let Some((id, known)) = id.zip(known).filter(|(_, known)| known.producer == *producer) {
        // Many clients do not survive the bump, so the producer gets a whole interval to return.
        // A commit needs none if the id was retired before this single broker loaded its
        // coordinators: they let it add no partition.
        let is_retired = producer.id < host.image.load().min_producer_id();
        if !is_early {
            transactions.bump_anywhere(id, &known).await?;
        } else if !(is_retired && was_committed(transactions, id, suspect).await?) {
            return None;
        }
    }
    // The producer's own commit, or its next batch, may have come just before the bump.
    let mut open = open_transactions(&host, partition).await.into_iter();
    let hanging =
        open.find(|it| (it.producer, it.first_offset) == (*producer, suspect.first_offset))?;
    let commit = match id {
        Some(id) => was_committed(transactions, id, &hanging).await?,
        None if is_forgotten => transactions.resolution(partition, *producer, REASON, None)?,
        None => false,
    };
    let marker = Marker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        coordinator_epoch: suspect.coordinator_epoch.max(0),
        commit,
    };
    write_and_wait(&host, partition, marker).await?;
    tracing::warn!(
        %partition,
        transactional_id = id.map(tracing::field::debug),
        producer_id = %producer.id,
        producer_epoch = %producer.epoch,
        first_offset = %suspect.first_offset,
        "{} a hanging transaction, for which no coordinator would send a marker",
        if commit { "committed" } else { "aborted" }
    );
    Some(())
}

/// Whether `open` was committed; `None` if the coordinator of `id` did not answer, or the
/// transaction is in doubt.
async fn was_committed(
    transactions: &TransactionsHandle,
    id: &TransactionalId,
    open: &Open,
) -> Option<bool> {
    let Open { partition, producer, first_offset, last_offset, .. } = open;
    let partitions = &transactions.0.host.partitions;
    let range = match transactions.committed_anywhere(id, *producer, partition).await? {
        Some(Committed::Range(it)) if it.end.topic_id == partitions.topic_id(partition)? => it,
        Some(Committed::Range(_)) | None => return Some(false),
        Some(Committed::Epoch(Decision::Forgotten)) => {
            return transactions.resolution(partition, *producer, REASON, None);
        }
        Some(known) => {
            return transactions.hanging_outcome(partition, *producer, *last_offset, &known).await;
        }
    };
    // Records of a later leader epoch were written after the marker, whatever their offsets.
    let (reply, epoch_end) = ReplyPort::oneshot();
    let (epoch, current_leader_epoch) = (range.end.leader_epoch, LeaderEpoch::NONE);
    partitions.send(partition, EpochEnd { epoch, current_leader_epoch, reply });
    let end = epoch_end.await.ok()?.map_or(Offset::ZERO, |(_, end)| end.min(range.end.offset));
    Some(range.start <= *first_offset && *last_offset < end)
}
