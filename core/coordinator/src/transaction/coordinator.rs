//! The transaction coordinator's state, and its connection to the coordinator runtime.

use std::collections::{BTreeMap, btree_map};
use std::convert::Infallible;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Offset, ProducerId, Tick, TimerId, TimerWheel};

use super::commit_ranges::CommitRanges;
use super::forgotten::{FORGOTTEN_ID, Forgotten};
use super::legacy_commits::LegacyCommits;
use super::outcomes::EarlierCommits;
use super::parking::Parked;
use super::stats::{TransactionStats, adjust};
use super::{
    Call, ClusterState, MarkerOutcome, Markers, MarkersDone, RecordError, Request, Response,
    Transaction, TransactionRecord, TransactionVersion, TransactionalId, by_topic,
};
use crate::runtime::{Coordinator, EncodedRecord, Origin, Outbox, Sequence, Waiter};

/// The memory that one id takes apart from its name and its outcomes, including its share of the
/// map.
const ENTRY_BYTES: usize = 256;

/// The most timers that one call handles.
const TIMERS_PER_CALL: usize = 1_000;

/// How long timers pause while the log is behind with its writes.
const PAUSE_MS: u64 = 10;

/// The delay before markers go to a sender that has dropped them, which is restarting.
const RESEND_DELAY_MS: u64 = 100;

/// The settings of one transaction coordinator. The default is good only for replaying a log.
#[derive(Clone, Debug, Default)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: u64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval_ms: u64,
    /// This coordinator's share of `ottla.transactional.id.memory.bytes`.
    pub id_memory_bytes: usize,
    /// The topic's `max.message.bytes`, which limits the partitions of a transaction.
    pub max_batch_bytes: usize,
    /// Producer ids below this one are rotated, because the log may have lost their last epochs.
    pub min_unrotated_producer_id: ProducerId,
    /// Producer ids below this one are retired, because even their fsynced records may be lost.
    pub min_producer_id: ProducerId,
    /// Producer ids below this one were handed out before the cluster was restored.
    pub first_id_after_restore: ProducerId,
    /// Whether partitions may have lost markers under Kafka or version 0.1.0.
    pub has_legacy_loss: bool,
}

/// One transactional id.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) transaction: Transaction,
    /// The id's latest record. Responses about the id wait for it, and for no later record.
    sequence: Sequence,
    /// The monotonic time of that record; `None` if it was loaded.
    pub(super) written_at: Option<u64>,
    /// The newest connection on which a transaction was ended; 0 if none.
    pub(super) end_connection: u64,
    /// How many requests were refused because the producer id is retired.
    pub(super) refusals: u8,
}

/// The volatile state of a transaction that is ongoing or completing.
#[derive(Debug, Default)]
pub(super) struct OpenTransaction {
    /// While ongoing, the timeout; while completing, the end of the wait of parked requests.
    pub(super) timer: Option<TimerId>,
    /// The monotonic time until which requests wait for the completion.
    pub(super) parks_until: u64,
    pub(super) parked: Vec<Parked>,
    /// The oldest connection on which the transaction may be ended without an epoch bump.
    pub(super) oldest_connection: u64,
    /// Whether Kafka or version 0.1.0 has begun it, in transaction version 0 or 1.
    pub(super) is_legacy: bool,
}

#[derive(Debug)]
pub(super) enum Timer {
    Timeout(TransactionalId),
    Unpark(TransactionalId),
    Resend(TransactionalId),
    /// Continues the search for expired ids after this one, or starts it.
    Expiry(Option<TransactionalId>),
}

/// How a request ends, unless it fails.
pub(super) enum Step {
    Respond(Response),
    /// The request is handled again when the id's transaction has completed.
    Park,
}

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionCoordinator {
    pub(super) settings: TransactionSettings,
    pub(super) stats: Arc<TransactionStats>,
    /// A tree, so that scans can resume and growth never rehashes a million ids at once.
    pub(super) entries: BTreeMap<TransactionalId, Entry>,
    pub(super) open: BTreeMap<TransactionalId, OpenTransaction>,
    pub(super) commit_ranges: CommitRanges,
    pub(super) earlier_commits: EarlierCommits,
    pub(super) legacy_commits: LegacyCommits,
    pub(super) forgotten: Forgotten,
    pub(super) timers: TimerWheel<Timer>,
    pub(super) loaded_at: Tick,
    /// The number of parked requests.
    pub(super) parked: usize,
    /// The estimated memory of `entries`.
    pub(super) id_bytes: usize,
    /// The estimated memory of their partitions, which has a budget of the same size.
    pub(super) partition_bytes: usize,
    paused_until: u64,
}

impl TransactionCoordinator {
    /// Creates a coordinator without ids, which counts in `stats`.
    #[must_use]
    pub fn new(settings: TransactionSettings, stats: Arc<TransactionStats>) -> Self {
        adjust(&stats.max_id_bytes, 0, settings.id_memory_bytes);
        Self {
            settings,
            stats,
            entries: BTreeMap::new(),
            open: BTreeMap::new(),
            commit_ranges: CommitRanges::default(),
            earlier_commits: EarlierCommits::default(),
            legacy_commits: LegacyCommits::default(),
            forgotten: Forgotten::NONE,
            timers: TimerWheel::new(),
            loaded_at: Tick::default(),
            parked: 0,
            id_bytes: 0,
            partition_bytes: 0,
            paused_until: 0,
        }
    }

    /// The producers whose transactions are committed, but may still lack markers.
    pub fn committing_producers(&self) -> impl Iterator<Item = super::Producer> {
        let open = self.open.keys().filter_map(|id| self.transaction(id));
        open.filter(|it| it.state.is_committed() == Some(true)).map(|it| it.producer)
    }

    pub(super) fn transaction(&self, id: &str) -> Option<&Transaction> {
        self.entries.get(id).map(|entry| &entry.transaction)
    }

    /// Whether the memory budget allows one more id.
    pub(super) fn has_memory_for(&self, id: &str) -> bool {
        self.id_bytes + ENTRY_BYTES + id.len() <= self.settings.id_memory_bytes
    }

    /// Whether the memory budget allows the partitions of a transaction to grow like this.
    pub(super) fn has_memory_to_grow(&self, from: &Transaction, to: &Transaction) -> bool {
        self.partition_bytes - partition_bytes(from) + partition_bytes(to)
            <= self.settings.id_memory_bytes
    }

    /// Changes the state of `id` and writes it to the log.
    pub(super) fn store(
        &mut self,
        now: Tick,
        id: &TransactionalId,
        transaction: Transaction,
        out: &mut Outbox<Self>,
    ) -> Result<&mut Entry, ResponseError> {
        self.store_record(now, TransactionRecord::new(Arc::clone(id), Some(transaction)), out)
    }

    pub(super) fn store_record(
        &mut self,
        now: Tick,
        record: TransactionRecord,
        out: &mut Outbox<Self>,
    ) -> Result<&mut Entry, ResponseError> {
        let id = Arc::clone(&record.transactional_id);
        let change = self.transaction(&id).zip(record.transaction.as_ref());
        self.forget(now, change.and_then(|(old, new)| old.dropped_by(new)), out);
        let sequence = out.apply(self, record)?;
        let entry = self.entries.get_mut(&id).expect("the record has been applied");
        entry.sequence = sequence;
        entry.written_at = Some(now.monotonic_ms);
        Ok(entry)
    }

    /// Replaces the timer of the open transaction of `id`.
    pub(super) fn set_timer(&mut self, id: &str, timer: Option<TimerId>) {
        let open = self.open.get_mut(id).expect("the transaction is open");
        if let Some(replaced) = std::mem::replace(&mut open.timer, timer) {
            self.timers.cancel(replaced);
        }
    }

    /// Sends a response about `id` once the state that it reveals is committed.
    pub(super) fn respond(
        &self,
        id: Option<&TransactionalId>,
        waiter: Waiter,
        response: Response,
        out: &mut Outbox<Self>,
    ) {
        match id.and_then(|id| self.entries.get(id)) {
            Some(entry) => out.reply_after(entry.sequence, waiter, response),
            None => out.reply(waiter, response),
        }
    }
}

impl Coordinator for TransactionCoordinator {
    type Request = Call;
    type Response = Response;
    type Record = TransactionRecord;
    type RecordError = RecordError;
    type Completion = Infallible;
    type Effect = Markers;
    type Event = MarkersDone;
    type Image = ClusterState;

    fn error_response(_: &Call, error: ResponseError) -> Response {
        Response::Failed(error)
    }

    fn encode(record: &TransactionRecord) -> Result<EncodedRecord, RecordError> {
        record.encode()
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<TransactionRecord, RecordError> {
        TransactionRecord::decode(key, value.map(|value| &**value))
    }

    fn replay(&mut self, origin: Origin, record: TransactionRecord) {
        if origin.offset != Offset::NONE {
            let old = self.entries.get(&record.transactional_id).map(|it| &it.transaction);
            self.legacy_commits.replay(origin.offset, old, &record);
        }
        let TransactionRecord { transactional_id: id, transaction, bounds, may_be_legacy } = record;
        if *id == *FORGOTTEN_ID {
            return transaction.iter().for_each(|it| self.forgotten.replay(it));
        }
        if let Some(transaction) = &transaction {
            self.commit_ranges.replay(transaction, bounds);
        }
        let (ids, open, bytes) = (self.entries.len(), self.open.len(), self.id_bytes);
        if let Some(it) = transaction.as_ref().filter(|it| it.state.is_open()) {
            let is_legacy = may_be_legacy && it.version == TransactionVersion::V1;
            let new = || OpenTransaction { is_legacy, ..OpenTransaction::default() };
            self.open.entry(Arc::clone(&id)).or_insert_with(new);
        } else if let Some(closed) = self.open.remove(&id) {
            assert!(closed.parked.is_empty(), "parked requests of {id} would get no response");
            if let Some(timer) = closed.timer {
                self.timers.cancel(timer);
            }
        }
        if let Some(new) = &transaction {
            self.id_bytes += id_bytes(&id, new);
            self.partition_bytes += partition_bytes(new);
        }
        let replaced = match (self.entries.entry(Arc::clone(&id)), transaction) {
            (btree_map::Entry::Occupied(known), Some(transaction)) => {
                let old = &mut known.into_mut().transaction;
                self.earlier_commits.replay(&id, &old.outcomes, &transaction.outcomes);
                Some(std::mem::replace(old, transaction))
            }
            (btree_map::Entry::Occupied(known), None) => Some(known.remove().transaction),
            (btree_map::Entry::Vacant(free), Some(transaction)) => {
                free.insert(Entry {
                    transaction,
                    sequence: Sequence::default(),
                    written_at: None,
                    end_connection: 0,
                    refusals: 0,
                });
                None
            }
            (btree_map::Entry::Vacant(_), None) => None,
        };
        if let Some(old) = &replaced {
            self.id_bytes -= id_bytes(&id, old);
            self.partition_bytes -= partition_bytes(old);
        }
        adjust(&self.stats.ids, ids, self.entries.len());
        adjust(&self.stats.open, open, self.open.len());
        adjust(&self.stats.id_bytes, bytes, self.id_bytes);
    }

    fn on_loaded(&mut self, now: Tick, out: &mut Outbox<Self>) {
        self.loaded_at = now;
        for entry in self.open.keys().filter_map(|id| self.entries.get(id)) {
            self.legacy_commits.on_commit(&entry.transaction);
        }
        self.note_legacy_ids(now, out);
        for id in self.open.keys().cloned().collect::<Vec<_>>() {
            if self.transaction(&id).is_some_and(|it| it.state.is_completing()) {
                self.start_completing(now, &id, out);
            } else {
                self.start_timeout(now, &id);
            }
        }
        self.schedule_first_expiry(now);
    }

    fn on_request(&mut self, now: Tick, call: Call, waiter: Waiter, out: &mut Outbox<Self>) {
        let step = match &call.request {
            Request::Init(init) => self.init(now, init, call.fresh_id, out),
            Request::Add(add) => self.add(now, add, out),
            Request::End(end) => self
                .check_connection(end, call.connection)
                .and_then(|()| self.end(now, end, call.fresh_id, out)),
            Request::Describe(id) => self.describe(id).map(Step::Respond),
            Request::Committed { transactional_id, producer, partition } => {
                Ok(Step::Respond(self.committed(transactional_id, *producer, partition)))
            }
            Request::List { filter, after } => {
                Ok(Step::Respond(self.list(now, filter, after.as_deref())))
            }
        };
        let response = match step {
            Ok(Step::Park) => return self.park(now, Parked { call, waiter }, out),
            Ok(Step::Respond(response)) => response,
            Err(error) => Response::Failed(error),
        };
        self.note_connection(&call, &response);
        self.respond(call.request.transactional_id(), waiter, response, out);
    }

    fn on_event(&mut self, now: Tick, done: MarkersDone, out: &mut Outbox<Self>) {
        let id = done.transactional_id;
        match done.outcome {
            MarkerOutcome::Written(bounds) => self.complete(now, &id, bounds, out),
            MarkerOutcome::Dropped => {
                self.timers.insert(now.monotonic_ms + RESEND_DELAY_MS, Timer::Resend(id));
            }
        }
    }

    fn on_image(&mut self, now: Tick, state: ClusterState, out: &mut Outbox<Self>) {
        self.settings.max_batch_bytes = state.max_batch_bytes;
        if let Some(min) = state.legacy_loss_below {
            self.settings.has_legacy_loss = true;
            self.settings.min_producer_id = self.settings.min_producer_id.max(min);
            self.note_legacy_ids(now, out);
        }
    }

    fn on_time(&mut self, now: Tick, out: &mut Outbox<Self>) {
        for _ in 0..TIMERS_PER_CALL {
            if out.is_full() {
                self.paused_until = now.monotonic_ms + PAUSE_MS;
                return;
            }
            match self.timers.next_due(now.monotonic_ms) {
                Some(Timer::Timeout(id)) => self.time_out(now, &id, out),
                Some(Timer::Unpark(id)) => self.reject_parked(&id, out),
                Some(Timer::Resend(id)) => self.send_markers(&id, out),
                Some(Timer::Expiry(after)) => self.expire_ids(now, after.as_deref(), out),
                None => return,
            }
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        self.timers.next_deadline().map(|deadline| deadline.max(self.paused_until))
    }

    fn validate(&self) -> usize {
        self.validate_state()
    }
}

impl Drop for TransactionCoordinator {
    fn drop(&mut self) {
        adjust(&self.stats.ids, self.entries.len(), 0);
        adjust(&self.stats.open, self.open.len(), 0);
        adjust(&self.stats.id_bytes, self.id_bytes, 0);
        adjust(&self.stats.max_id_bytes, self.settings.id_memory_bytes, 0);
    }
}

pub(super) fn id_bytes(id: &str, transaction: &Transaction) -> usize {
    ENTRY_BYTES + id.len() + transaction.outcomes.bytes()
}

pub(super) fn partition_bytes(transaction: &Transaction) -> usize {
    let names = by_topic(&transaction.partitions).map(|(topic, _)| topic.len());
    size_of_val(&*transaction.partitions) + names.sum::<usize>()
}

/// The entries of `map` whose ids sort after `after`, or all.
pub(super) fn entries_after<'a, T>(
    map: &'a BTreeMap<TransactionalId, T>,
    after: Option<&str>,
) -> btree_map::Range<'a, TransactionalId, T> {
    map.range::<str, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
}
