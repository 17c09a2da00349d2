//! A partition's state for idempotent and transactional producers (KIP-98, KIP-360).
//!
//! Like Kafka's `ProducerStateManager`, it keeps the epoch and the last five batches of each
//! producer id. A retried batch gets its original offset, a sequence gap is rejected, and a
//! producer fenced by a newer epoch cannot write. The live path and recovery change the state
//! through the same two functions: [`ProducerStates::apply`] and [`ProducerStates::apply_marker`].
//!
//! A producer with an open transaction neither expires nor is evicted, because its records would
//! then count as committed. The number of open transactions is limited instead.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry as MapEntry;
use std::ops::Range;

use ottla_wire::base::{Bug, HashMap, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::Marker;

use super::transactions::{CompletedTxn, marker_ends};

/// The number of batches retained per producer (`ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub(crate) const BATCHES_TO_RETAIN: usize = 5;

/// The number of producers per partition above which the longest idle ones are evicted.
pub(crate) const DEFAULT_MAX_PRODUCERS: usize = 200_000;

/// Kafka and earlier releases count producer ids from 0, so producers from two clusters may share
/// an id below this one. The higher ones start at random, or follow from the clock.
const FIRST_UNIQUE_ID: ProducerId = ProducerId(1 << 40);

/// The fields of a batch that the sequence check needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerBatch {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub base_sequence: i32,
    /// Offset of the first record; before offsets are assigned, any value.
    pub base_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// The batch's largest timestamp.
    pub max_timestamp: i64,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
    /// Whether the batch holds control records, such as a transaction marker.
    pub control: bool,
}

impl ProducerBatch {
    /// Whether another cluster may have given the same id to another producer.
    pub(crate) fn may_share_id(&self) -> bool {
        (0..FIRST_UNIQUE_ID.0).contains(&self.producer_id.0)
    }

    /// Sequence of the last record; sequences wrap from `i32::MAX` to 0.
    #[must_use]
    pub(crate) fn last_sequence(&self) -> i32 {
        increment_sequence(self.base_sequence, self.offset_delta)
    }

    /// Offset of the last record.
    #[must_use]
    pub(crate) fn last_offset(&self) -> Offset {
        self.base_offset.plus(i64::from(self.offset_delta))
    }
}

/// The metadata retained for one batch, to detect duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchMetadata {
    /// Sequence of the batch's last record.
    pub last_sequence: i32,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Offset of the batch's last record.
    pub last_offset: Offset,
    /// The batch's largest timestamp.
    pub timestamp: i64,
}

impl BatchMetadata {
    /// Sequence of the batch's first record.
    #[must_use]
    pub fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    /// Offset of the batch's first record.
    #[must_use]
    pub(crate) fn first_offset(&self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

/// What compaction must keep of an active producer, so that its state can be rebuilt from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRecord {
    /// The last offset of the producer's last batch; `None` if its epoch has only a marker.
    pub last_data_offset: Option<Offset>,
    /// The last offset of the oldest batch whose retry the leader must still recognise.
    pub oldest_retriable: Option<Offset>,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    epoch: ProducerEpoch,
    /// The coordinator's epoch in the last transaction marker; -1 if none.
    pub coordinator_epoch: i32,
    /// When the producer last wrote, by its own timestamps.
    pub last_timestamp: i64,
    /// When the producer last wrote a batch with an old timestamp, by this broker's clock; or -1.
    pub(super) late_write_ms: i64,
    /// The first offset of the open transaction.
    pub current_txn_first_offset: Option<Offset>,
    batches: [BatchMetadata; BATCHES_TO_RETAIN],
    batch_count: u8,
}

impl ProducerState {
    /// Creates the state of an unknown producer.
    #[must_use]
    pub(crate) fn empty() -> Self {
        Self {
            epoch: ProducerEpoch::NONE,
            coordinator_epoch: -1,
            last_timestamp: -1,
            late_write_ms: -1,
            current_txn_first_offset: None,
            batches: [BatchMetadata::default(); BATCHES_TO_RETAIN],
            batch_count: 0,
        }
    }

    /// Creates a producer's state from a snapshot entry.
    #[must_use]
    pub(crate) fn restored(
        epoch: ProducerEpoch,
        last: Option<BatchMetadata>,
        last_timestamp: i64,
        coordinator_epoch: i32,
        current_txn_first_offset: Option<Offset>,
    ) -> Self {
        let mut state = Self { epoch, coordinator_epoch, last_timestamp, ..Self::empty() };
        state.current_txn_first_offset = current_txn_first_offset;
        if let Some(last) = last {
            state.push(last);
        }
        state
    }

    /// Merges in `newer`, a later snapshot entry, keeping the earlier batches of the same epoch.
    fn merge_newer(&mut self, newer: Self) {
        let mut older = std::mem::replace(self, newer);
        // An entry without a batch before another one only carries the time of a late write.
        let late_write_ms =
            if older.batch_count == 0 { older.last_timestamp } else { older.late_write_ms };
        self.late_write_ms = self.late_write_ms.max(late_write_ms);
        if older.epoch == self.epoch {
            self.batches().iter().for_each(|batch| older.push(*batch));
            (self.batches, self.batch_count) = (older.batches, older.batch_count);
        }
    }

    /// The producer's current epoch, -1 if unknown.
    #[must_use]
    pub fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// The retained batches, oldest first.
    #[must_use]
    pub(crate) fn batches(&self) -> &[BatchMetadata] {
        self.batches.get(..usize::from(self.batch_count)).unwrap_or_default()
    }

    /// The newest retained batch.
    #[must_use]
    pub fn last_batch(&self) -> Option<&BatchMetadata> {
        self.batches().last()
    }

    /// Whether a batch of this epoch is missing between the retained ones, or before them if
    /// `checks_front` and there is room for it.
    pub(crate) fn lacks(&self, batch: &BatchMetadata, checks_front: bool) -> bool {
        let batches = self.batches();
        match batches.binary_search_by_key(&batch.last_offset, |it| it.last_offset) {
            Ok(_) => false,
            Err(0) => checks_front && batches.len() < BATCHES_TO_RETAIN,
            Err(_) => true,
        }
    }

    /// Sequence of the last record written in this epoch, -1 if none.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(-1, |batch| batch.last_sequence)
    }

    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batch_count = 0;
        }
    }

    fn push(&mut self, batch: BatchMetadata) {
        if usize::from(self.batch_count) == BATCHES_TO_RETAIN {
            self.batches.rotate_left(1);
            self.batch_count -= 1;
        }
        if let Some(free) = self.batches.get_mut(usize::from(self.batch_count)) {
            *free = batch;
            self.batch_count += 1;
        }
    }

    /// Removes the batches that start at or after `from`.
    fn truncate_from(&mut self, from: Offset) {
        while let Some(last) = self.last_batch()
            && last.first_offset() >= from
        {
            self.batch_count -= 1;
        }
        if let Some(last) = self.last_batch() {
            self.last_timestamp = last.timestamp;
        }
        self.current_txn_first_offset.take_if(|first| *first >= from);
    }

    /// The retained batches of this epoch that have the sequences of `batch`. The newest comes
    /// first, because it may have been written in place of a lost one.
    fn duplicates_of(&self, batch: &ProducerBatch) -> impl Iterator<Item = BatchMetadata> {
        let batches = if self.epoch == batch.producer_epoch { self.batches() } else { &[] };
        let first = batch.base_sequence;
        let last = batch.last_sequence();
        batches
            .iter()
            .rev()
            .filter(move |seen| seen.last_sequence == last && seen.first_sequence() == first)
            .copied()
    }

    fn apply(&mut self, batch: &ProducerBatch) {
        self.set_epoch(batch.producer_epoch);
        self.push(BatchMetadata {
            last_sequence: batch.last_sequence(),
            offset_delta: batch.offset_delta,
            last_offset: batch.last_offset(),
            timestamp: batch.max_timestamp,
        });
        self.last_timestamp = batch.max_timestamp;
    }

    /// Opens a transaction if `batch` is the first of one, and returns its first offset.
    fn begin_transaction(&mut self, batch: &ProducerBatch) -> Option<Offset> {
        let begins = batch.transactional && self.current_txn_first_offset.is_none();
        begins.then(|| *self.current_txn_first_offset.insert(batch.base_offset))
    }

    fn fenced(&self, producer_id: ProducerId, incoming: ProducerEpoch) -> SequenceError {
        SequenceError::InvalidProducerEpoch { producer_id, current: self.epoch, incoming }
    }

    /// Validates the batch's epoch and sequence, like Kafka's `ProducerAppendInfo`.
    fn check(&self, known_before: bool, batch: &ProducerBatch) -> Result<(), SequenceError> {
        if batch.producer_epoch < self.epoch {
            return Err(self.fenced(batch.producer_id, batch.producer_epoch));
        }
        if self.current_txn_first_offset.is_some() && !batch.transactional {
            return Err(SequenceError::OpenTransaction { producer_id: batch.producer_id });
        }
        let out_of_order = Err(SequenceError::OutOfOrder {
            producer_id: batch.producer_id,
            last_sequence: self.last_sequence(),
            incoming: batch.base_sequence,
        });
        if batch.producer_epoch != self.epoch {
            // A new epoch starts at sequence 0. An unknown producer may start anywhere, because
            // retention may have deleted its records (Kafka 2.5 and later).
            let known = self.epoch != ProducerEpoch::NONE;
            return if batch.base_sequence != 0 && known { out_of_order } else { Ok(()) };
        }
        let is_next = in_sequence(self.last_sequence(), batch.base_sequence);
        if known_before && !is_next && !self.has_gap_for(batch) {
            return out_of_order;
        }
        Ok(())
    }

    /// Whether `batch` is the retry of one that a power loss took from between retained ones, or
    /// the next new batch after such a retry. Rejecting the retry would make the producer send the
    /// surviving batches again in a new epoch.
    fn has_gap_for(&self, batch: &ProducerBatch) -> bool {
        // Positions relative to the batch's first sequence, across a wrap-around.
        let position = |sequence: i32| sequence.wrapping_sub(batch.base_sequence) << 1 >> 1;
        let before =
            self.batches().iter().map(|it| position(it.last_sequence)).filter(|it| *it < 0);
        let rest = self.batches().iter().filter(|it| position(it.last_sequence) >= 0);
        match (before.max(), rest.map(|it| position(it.first_sequence())).min()) {
            (Some(_), Some(next)) => batch.offset_delta < next,
            (previous, _) => previous == Some(-1),
        }
    }
}

/// The result of the sequence check for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceVerdict {
    /// The batch is new and must be written.
    Fresh,
    /// The batch was already written: respond with its original offset.
    Duplicate(BatchMetadata),
}

/// Why the producer state does not allow a batch or a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SequenceError {
    /// The batch's sequence does not follow the producer's last batch.
    #[error(
        "out of order sequence number for producer {producer_id}: {incoming} (incoming), \
         {last_sequence} (current end)"
    )]
    OutOfOrder {
        /// The producer id.
        producer_id: ProducerId,
        /// Sequence of the last record written.
        last_sequence: i32,
        /// The first sequence of the rejected batch.
        incoming: i32,
    },
    /// The producer was fenced by a newer epoch.
    #[error("epoch {incoming} of producer {producer_id} is fenced: it has reached {current}")]
    InvalidProducerEpoch {
        /// The producer id.
        producer_id: ProducerId,
        /// The current producer epoch.
        current: ProducerEpoch,
        /// The rejected batch's epoch.
        incoming: ProducerEpoch,
    },
    /// The batch is not transactional, but its producer has an open transaction.
    #[error("producer {producer_id} has an open transaction, but the batch is in none")]
    OpenTransaction {
        /// The producer id.
        producer_id: ProducerId,
    },
    /// The producer has an open transaction of an earlier epoch, whose marker was lost. That one
    /// must end first, or it would share the outcome of the later one.
    #[error("an earlier transaction of producer {producer_id} has no marker yet")]
    EarlierTransactionOpen {
        /// The producer id.
        producer_id: ProducerId,
    },
    /// The marker is from a coordinator that has been replaced.
    #[error("coordinator epoch {incoming} is below the last seen, {current}")]
    CoordinatorFenced {
        /// The coordinator epoch of the producer's last marker.
        current: i32,
        /// The rejected marker's coordinator epoch.
        incoming: i32,
    },
    /// The partition has its maximum number of open transactions.
    #[error("the partition has too many open transactions")]
    TooManyTransactions,
    /// The batch may repeat or follow one that is damaged here, and that another replica has.
    #[error("the batch may repeat or follow a damaged one: waiting for the repair of the log")]
    AwaitsRepair,
}

/// The previous state of producers that a pending write adds or moves to a new epoch, for rollback.
#[derive(Debug, Default)]
pub(crate) struct ProducerUndo(Vec<(ProducerId, Option<ProducerState>)>);

/// The state of all producers of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerStates {
    producers: HashMap<ProducerId, ProducerState>,
    /// The first offsets of the open transactions.
    open: BTreeSet<Offset>,
    expiration_ms: i64,
    max_producers: usize,
}

impl ProducerStates {
    /// Creates an empty state; producers expire after `expiration_ms` without a write
    /// (`producer.id.expiration.ms`).
    #[must_use]
    pub(crate) fn new(expiration_ms: i64) -> Self {
        Self::bounded(expiration_ms, DEFAULT_MAX_PRODUCERS)
    }

    /// Like [`Self::new`], but keeps at most `max_producers`.
    #[must_use]
    pub(crate) fn bounded(expiration_ms: i64, max_producers: usize) -> Self {
        let (producers, open) = (HashMap::default(), BTreeSet::new());
        Self { producers, open, expiration_ms, max_producers: max_producers.max(1) }
    }

    /// The number of known producers.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether no producer is known.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// The state of one producer.
    #[must_use]
    pub(crate) fn get(&self, producer: ProducerId) -> Option<&ProducerState> {
        self.producers.get(&producer)
    }

    /// All known producers, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.producers.iter().map(|(id, state)| (*id, state))
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open_offset(&self) -> Option<Offset> {
        self.open.first().copied()
    }

    /// Whether any known producer has had a marker. Visits every producer.
    pub(crate) fn has_markers(&self) -> bool {
        self.producers.values().any(|state| state.coordinator_epoch >= 0)
    }

    /// Validates that an unknown producer starts at the sequence `first`.
    pub(crate) fn check_start(
        &self,
        batch: &ProducerBatch,
        first: i32,
    ) -> Result<(), SequenceError> {
        let (producer_id, incoming) = (batch.producer_id, batch.base_sequence);
        if incoming == first || self.producers.contains_key(&producer_id) {
            return Ok(());
        }
        let last_sequence = first.saturating_sub(1);
        Err(SequenceError::OutOfOrder { producer_id, last_sequence, incoming })
    }

    /// Validates a transactional batch, apart from its sequence.
    pub(crate) fn check_transactional(&self, batch: &ProducerBatch) -> Result<(), SequenceError> {
        let producer_id = batch.producer_id;
        match self.producers.get(&producer_id) {
            Some(known) if batch.producer_epoch < known.epoch => {
                Err(known.fenced(producer_id, batch.producer_epoch))
            }
            Some(known) if known.current_txn_first_offset.is_some() => {
                match batch.producer_epoch == known.epoch {
                    true => Ok(()),
                    false => Err(SequenceError::EarlierTransactionOpen { producer_id }),
                }
            }
            _ if self.open.len() >= self.max_producers / 2 => {
                Err(SequenceError::TooManyTransactions)
            }
            _ => Ok(()),
        }
    }

    /// Validates a marker; `bumps_epoch` means transaction version 2. A repeated marker is valid,
    /// because a coordinator resends its markers after a failover.
    pub(crate) fn check_marker(
        &self,
        marker: &Marker,
        bumps_epoch: bool,
    ) -> Result<(), SequenceError> {
        let Some(known) = self.producers.get(&marker.producer_id) else { return Ok(()) };
        let is_strict = bumps_epoch && known.current_txn_first_offset.is_some();
        if !marker_ends(known.epoch, marker.producer_epoch, is_strict) {
            return Err(known.fenced(marker.producer_id, marker.producer_epoch));
        }
        let (current, incoming) = (known.coordinator_epoch, marker.coordinator_epoch);
        if incoming < current {
            return Err(SequenceError::CoordinatorFenced { current, incoming });
        }
        // The end of a transaction bumps the epoch at most once.
        let is_later = marker.producer_epoch.0 > known.epoch.0.saturating_add(1);
        if is_later && known.current_txn_first_offset.is_some() {
            return Err(SequenceError::EarlierTransactionOpen { producer_id: marker.producer_id });
        }
        Ok(())
    }

    /// Records a marker that is in the log, in the control batch `batch`. Returns the transaction
    /// that it ends, if one was open.
    pub(crate) fn apply_marker(
        &mut self,
        batch: &ProducerBatch,
        marker: &Marker,
    ) -> Option<CompletedTxn> {
        if marker.producer_id.0 < 0 {
            return None;
        }
        let state = self.state_of(marker.producer_id);
        state.set_epoch(state.epoch.max(marker.producer_epoch));
        state.coordinator_epoch = match marker.coordinator_epoch {
            // A marker without a coordinator lifts no fence, and counts for `has_markers`.
            ..0 => state.coordinator_epoch.max(0),
            epoch => epoch,
        };
        state.last_timestamp = batch.max_timestamp;
        let first_offset = state.current_txn_first_offset.take()?;
        self.open.remove(&first_offset);
        Some(CompletedTxn { first_offset, last_offset: batch.base_offset })
    }

    /// The producers with their retained batches below `end`, and without open transactions.
    pub(crate) fn below(&self, end: Offset) -> Self {
        let mut earlier = Self::bounded(self.expiration_ms, self.max_producers);
        for (id, state) in self.iter() {
            let mut state = ProducerState { current_txn_first_offset: None, ..*state };
            state.truncate_from(end);
            if state.last_batch().is_some_and(|batch| batch.last_offset < end) {
                earlier.producers.insert(id, state);
            }
        }
        earlier
    }

    /// The state of a producer, which is added without any batch if it is unknown.
    fn state_of(&mut self, id: ProducerId) -> &mut ProducerState {
        if let MapEntry::Vacant(free) = self.producers.entry(id) {
            free.insert(ProducerState::empty());
            self.evict_oldest();
        }
        // Eviction removes producers without a batch first, so this one may need adding again.
        self.producers.entry(id).or_insert_with(ProducerState::empty)
    }

    /// Validates the batches of one client append against the producer state, without changing it.
    ///
    /// # Errors
    /// When a batch is out of sequence or fenced.
    pub(crate) fn check(
        &self,
        batches: &[ProducerBatch],
    ) -> Result<SequenceVerdict, SequenceError> {
        let mut scratch: Option<(ProducerId, ProducerState)> = None;
        for batch in batches {
            if batch.producer_id.0 < 0 {
                continue;
            }
            let known = self.producers.get(&batch.producer_id);
            if let Some(seen) = known.and_then(|state| state.duplicates_of(batch).next()) {
                return Ok(SequenceVerdict::Duplicate(seen));
            }
            let mut state = match scratch.take() {
                Some((id, state)) if id == batch.producer_id => state,
                _ => known.cloned().unwrap_or_else(ProducerState::empty),
            };
            state.check(known.is_some(), batch)?;
            if batches.len() > 1 {
                state.apply(batch);
                scratch = Some((batch.producer_id, state));
            }
        }
        Ok(SequenceVerdict::Fresh)
    }

    /// Takes the place of [`Self::check`] if the producer's state may come from another cluster:
    /// the log was mirrored up to `mirrored_end`, or the id may be shared. Then equal sequences
    /// prove nothing, and `is_retry_of` decides.
    ///
    /// Mirrored batches serve to recognise retries, but reject no sequence: they may be those of
    /// another producer with the same id, and a failover may have lost their successors. For
    /// librdkafka, every sequence error is fatal once it has retried the batch.
    pub(crate) fn check_across_clusters(
        &mut self,
        batch: &ProducerBatch,
        mirrored_end: Option<Offset>,
        mut is_retry_of: impl FnMut(&BatchMetadata) -> bool,
    ) -> Result<SequenceVerdict, SequenceError> {
        let id = batch.producer_id;
        let Some(known) = self.producers.get(&id) else { return self.check(&[*batch]) };
        let is_retry = |seen: &BatchMetadata| !batch.may_share_id() || is_retry_of(seen);
        if let Some(seen) = known.duplicates_of(batch).find(is_retry) {
            return Ok(SequenceVerdict::Duplicate(seen));
        }
        let is_of_source = mirrored_end.is_some_and(|end| match known.last_batch() {
            Some(last) => last.last_offset < end,
            // A producer without transactions has no markers.
            None => known.coordinator_epoch >= 0 && !batch.transactional,
        });
        // The followers keep the higher epoch, and would reject the marker after an election.
        let is_fenced = batch.transactional && batch.producer_epoch < known.epoch;
        if !is_of_source || is_fenced || known.current_txn_first_offset.is_some() {
            known.check(true, batch)?;
        } else if batch.producer_epoch < known.epoch {
            self.producers.remove(&id);
        }
        Ok(SequenceVerdict::Fresh)
    }

    /// Records a batch of data that is in the log. Called after each append, and for each batch in
    /// recovery. Control batches are ignored; see [`Self::apply_marker`].
    pub(crate) fn apply(&mut self, batch: &ProducerBatch) {
        self.apply_with_undo(batch, None);
    }

    /// Records when a batch was applied, if its timestamp is much older. An event time must not
    /// make a producer expire while it may still retry.
    pub(crate) fn note_write_time(&mut self, batch: &ProducerBatch, now_ms: i64) {
        if now_ms.saturating_sub(batch.max_timestamp) > self.expiration_ms / 8
            && let Some(state) = self.producers.get_mut(&batch.producer_id)
        {
            state.late_write_ms = now_ms;
        }
    }

    /// Takes over the times of late writes from `other`, because no batch records them.
    pub(crate) fn copy_write_times(&mut self, other: &Self) {
        for (id, known) in other.iter() {
            if let Some(state) = self.producers.get_mut(&id) {
                state.late_write_ms = state.late_write_ms.max(known.late_write_ms);
            }
        }
    }

    /// The lowest offset of a retained batch whose producer may be kept by its write time alone.
    pub(crate) fn first_late_write(&self, now_ms: i64) -> Option<Offset> {
        let is_late = |it: &&ProducerState| {
            it.late_write_ms >= 0 && now_ms.saturating_sub(it.late_write_ms) < self.expiration_ms
        };
        let batches = self.producers.values().filter(is_late).flat_map(ProducerState::batches);
        batches.map(|it| it.last_offset).min()
    }

    /// The offset after the last batch of any expired producer. No batch below it is recent.
    pub(crate) fn expired_end(&self, now_ms: i64) -> Offset {
        let expired = self.producers.values().filter(|state| self.expired(state, now_ms));
        let ends = expired.filter_map(|state| Some(state.last_batch()?.last_offset.plus(1)));
        ends.max().unwrap_or(Offset::ZERO)
    }

    /// Removes one producer, if it has expired.
    pub(crate) fn remove_if_expired(&mut self, id: ProducerId, now_ms: i64) {
        if self.producers.get(&id).is_some_and(|state| self.expired(state, now_ms)) {
            self.producers.remove(&id);
        }
    }

    /// Records a batch that is about to be written, so that [`Self::roll_back`] can undo it.
    pub(crate) fn apply_pending(&mut self, batch: &ProducerBatch, before: &mut ProducerUndo) {
        self.apply_with_undo(batch, Some(before));
    }

    fn apply_with_undo(&mut self, batch: &ProducerBatch, before: Option<&mut ProducerUndo>) {
        let id = batch.producer_id;
        if id.0 < 0 || batch.control {
            return;
        }
        match self.producers.entry(id) {
            MapEntry::Occupied(mut known) => {
                if batch.producer_epoch > known.get().epoch
                    && let Some(before) = before
                {
                    before.0.push((id, Some(known.get().clone())));
                }
                // A replayed log may have an older epoch after a newer one; the newer one wins.
                if batch.producer_epoch >= known.get().epoch {
                    known.get_mut().apply(batch);
                }
                self.open.extend(known.get_mut().begin_transaction(batch));
            }
            MapEntry::Vacant(free) => {
                if let Some(before) = before {
                    before.0.push((id, None));
                }
                let mut state = ProducerState::empty();
                state.apply(batch);
                self.open.extend(state.begin_transaction(batch));
                free.insert(state);
                self.evict_oldest();
            }
        }
    }

    /// Undoes the batches of `producers` from offset `from` on, which were recorded with
    /// `apply_pending` but not written. If such a batch displaced the oldest of a producer's
    /// [`BATCHES_TO_RETAIN`] retained batches, that one is not restored. This is harmless: it was
    /// acknowledged before the producer sent that many more, so it will not be retried.
    pub(crate) fn roll_back(
        &mut self,
        before: ProducerUndo,
        producers: impl Iterator<Item = ProducerId>,
        from: Offset,
    ) {
        for (id, state) in before.0.into_iter().rev() {
            match state {
                Some(state) => _ = self.producers.insert(id, state),
                None => _ = self.producers.remove(&id),
            }
        }
        for id in producers {
            if let Some(state) = self.producers.get_mut(&id) {
                state.truncate_from(from);
            }
        }
        self.open.retain(|first| *first < from);
    }

    /// Records that a batch was rejected with a transient error. If it was the first batch of its
    /// producer or epoch, the producer's epoch is recorded, so that the batches pipelined after it
    /// fail the sequence check instead of being written ahead of its retry.
    pub(crate) fn on_rejected(&mut self, batch: &ProducerBatch) {
        if batch.producer_id.0 < 0 || batch.base_sequence != 0 {
            return;
        }
        let state = self.state_of(batch.producer_id);
        // An open transaction is identified by its epoch.
        if batch.producer_epoch > state.epoch && state.current_txn_first_offset.is_none() {
            state.set_epoch(batch.producer_epoch);
            state.last_timestamp = batch.max_timestamp;
        }
    }

    /// Restores one snapshot entry, unless its producer has expired by `now_ms`. A producer may
    /// have several entries, newest last.
    pub(crate) fn restore(&mut self, id: ProducerId, state: ProducerState, now_ms: i64) {
        let is_active = self.producers.contains_key(&id) || !self.expired(&state, now_ms);
        if id.0 >= 0 && is_active && !Bug::ProducerStateLost.is_planted() {
            let known = self.producers.entry(id).or_insert_with(ProducerState::empty);
            if let Some(first) = known.current_txn_first_offset {
                self.open.remove(&first);
            }
            self.open.extend(state.current_txn_first_offset);
            known.merge_newer(state);
            self.evict_oldest();
        }
    }

    /// Gives a producer an earlier `state`. It is removed if it had none, or that has expired.
    pub(super) fn reset(&mut self, id: ProducerId, state: Option<ProducerState>, now_ms: i64) {
        if let Some(first) = self.producers.remove(&id).and_then(|it| it.current_txn_first_offset) {
            self.open.remove(&first);
        }
        if let Some(state) = state.filter(|state| !self.expired(state, now_ms)) {
            self.open.extend(state.current_txn_first_offset);
            self.producers.insert(id, state);
        }
    }

    /// Removes expired producers and returns their number.
    pub(crate) fn remove_expired(&mut self, now_ms: i64) -> usize {
        let before = self.producers.len();
        let expiration_ms = self.expiration_ms;
        self.producers.retain(|_, state| !is_expired(state, now_ms, expiration_ms));
        before - self.producers.len()
    }

    /// Removes the producers whose last batch is within `offsets` and has an expired timestamp,
    /// whenever it was written.
    pub(crate) fn expire_by_timestamp(&mut self, offsets: Range<Offset>, now_ms: i64) {
        let expiration_ms = self.expiration_ms;
        self.producers.retain(|_, state| {
            state.current_txn_first_offset.is_some()
                || state.last_batch().is_none_or(|batch| !offsets.contains(&batch.last_offset))
                || now_ms.saturating_sub(state.last_timestamp) < expiration_ms
        });
    }

    /// Changes `producer.id.expiration.ms`.
    pub(crate) fn set_expiration_ms(&mut self, expiration_ms: i64) {
        self.expiration_ms = expiration_ms;
    }

    fn expired(&self, state: &ProducerState, now_ms: i64) -> bool {
        is_expired(state, now_ms, self.expiration_ms)
    }

    /// When over the limit, evicts the least recently active eighth of the producers, but none with
    /// an open transaction. Ranks by offset, not by time, so that recovery evicts the same ones.
    fn evict_oldest(&mut self) {
        if self.producers.len() <= self.max_producers {
            return;
        }
        let last = |state: &ProducerState| state.last_batch().map_or(-1, |b| b.last_offset.0);
        let is_idle = |state: &ProducerState| state.current_txn_first_offset.is_none();
        let mut ages: Vec<i64> =
            self.producers.values().filter(|it| is_idle(it)).map(last).collect();
        let Some(newest) = ages.len().checked_sub(1) else { return };
        let pivot = newest.min(self.max_producers / 8);
        let (_, oldest_kept, _) = ages.select_nth_unstable(pivot);
        let oldest_kept = *oldest_kept;
        self.producers.retain(|_, state| !is_idle(state) || last(state) > oldest_kept);
    }
}

fn is_expired(state: &ProducerState, now_ms: i64, expiration_ms: i64) -> bool {
    state.current_txn_first_offset.is_none()
        && now_ms.saturating_sub(state.last_timestamp.max(state.late_write_ms)) >= expiration_ms
}

fn in_sequence(last: i32, next: i32) -> bool {
    next == last.wrapping_add(1) && last != i32::MAX || next == 0 && last == i32::MAX
}

/// `sequence + delta`, where 0 follows `i32::MAX`.
fn increment_sequence(sequence: i32, delta: i32) -> i32 {
    if sequence > i32::MAX.saturating_sub(delta) {
        delta.wrapping_sub(i32::MAX.wrapping_sub(sequence)).wrapping_sub(1)
    } else {
        sequence.wrapping_add(delta)
    }
}

/// `sequence - delta`, where `i32::MAX` comes before 0.
fn decrement_sequence(sequence: i32, delta: i32) -> i32 {
    if sequence < delta {
        i32::MAX.wrapping_sub(delta.wrapping_sub(sequence)).wrapping_add(1)
    } else {
        sequence.wrapping_sub(delta)
    }
}

#[cfg(test)]
#[path = "producers_tests.rs"]
mod tests;
