//! What the records of Kafka and version 0.1.0 show to be committed, for partitions that have lost
//! a marker under them.
//!
//! Those records hold neither [`Outcomes`](super::Outcomes) nor offsets, and any of them may have
//! been lost or compacted. But if consecutive records have no abort of a producer in a partition,
//! then it has committed everything there from their start to its last commit.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use ottla_wire::base::{Offset, ProducerId, TopicPartition};

use super::{
    Committed, Producer, Transaction, TransactionRecord, TransactionState, TransactionVersion,
};

/// The bound of each collection. Only the last seconds before a power loss matter.
const MAX_ENTRIES: usize = 16_384;

/// A point in a producer's life: an epoch, and a time in it by the coordinator's clock.
type Point = (i16, i64);

type Key = (ProducerId, TopicPartition);

/// The transaction that follows any point from `from` to `to` was committed.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: Point,
    to: Option<Point>,
    /// The start of the aborted transaction that the span follows.
    abort: Option<Point>,
}

/// What is known of the transactions of one producer epoch in a partition, by the coordinator's
/// clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Periods {
    /// A transaction was committed if it follows a marker from one of these times.
    pub(super) committed: Vec<RangeInclusive<i64>>,
    /// When the last aborted transaction started.
    pub(super) last_abort_ms: Option<i64>,
}

impl Periods {
    /// The outcome of the transaction whose predecessor got its marker at one of the times in
    /// `follows`: committed if that is certain, or else aborted if it is not later than an abort.
    #[must_use]
    pub fn is_committed(&self, follows: &RangeInclusive<i64>) -> Option<bool> {
        let (earliest, latest) = (follows.start(), follows.end());
        let is_committed =
            self.committed.iter().any(|it| it.contains(earliest) && it.contains(latest));
        (is_committed || Some(*latest) <= self.last_abort_ms).then_some(is_committed)
    }
}

/// The latest spans without an abort, by producer and partition.
#[derive(Debug, Default)]
pub(super) struct LegacyCommits {
    next_offset: Offset,
    /// For each producer, where its records start after the last offset gap.
    starts: BTreeMap<ProducerId, Point>,
    /// The spans that a later commit extends.
    open: BTreeMap<Key, Span>,
    closed: VecDeque<(Key, Span)>,
}

impl LegacyCommits {
    /// Replays the loaded record at `offset`, which replaces the state `old` of its id.
    pub(super) fn replay(
        &mut self,
        offset: Offset,
        old: Option<&Transaction>,
        record: &TransactionRecord,
    ) {
        let expected = std::mem::replace(&mut self.next_offset, offset.plus(1));
        let is_full = self.open.len().max(self.starts.len()) >= MAX_ENTRIES;
        // A later version may have written its record in the place of a lost one.
        if offset != expected || is_full || !record.may_be_legacy {
            self.starts.clear();
            std::mem::take(&mut self.open).into_iter().for_each(|(key, it)| self.close(key, it));
        }
        let Some(it) = record.transaction.as_ref().filter(|_| record.may_be_legacy) else { return };
        // Kafka may still abort after a PrepareCommit whose append timed out.
        if let Some(decision) = old.filter(|_| it.state == TransactionState::CompleteCommit) {
            self.on_commit(decision);
        }
        let (id, epoch) = (it.producer.id, it.producer.epoch.0);
        let is_new = old.is_none_or(|old| old.producer != it.producer);
        let begins_epoch = has_bumped(it) || it.state == TransactionState::Empty && is_new;
        let after = |ms: i64| (epoch, if begins_epoch { i64::MIN } else { ms.saturating_add(1) });
        let from = *self.starts.entry(id).or_insert(after(it.updated_ms));
        if it.state == TransactionState::PrepareAbort {
            // The abort's marker may have the millisecond of its decision, but not of its start.
            let abort = Some((epoch, it.started_ms)).filter(|_| !has_bumped(it));
            let next = Span { from: after(it.started_ms).max(from), to: None, abort };
            for key in it.partitions.iter().map(|partition| (id, partition.clone())) {
                if let Some(span) = self.open.insert(key.clone(), next) {
                    self.close(key, span);
                }
            }
        }
    }

    /// Extends the spans if `decision`, the last record of its id, is a commit that takes effect.
    pub(super) fn on_commit(&mut self, decision: &Transaction) {
        let Transaction { producer: Producer { id, epoch }, state, partitions, .. } = decision;
        let start = self.starts.get(id).filter(|_| *state == TransactionState::PrepareCommit);
        let Some(&from) = start else { return };
        let to = Some(match has_bumped(decision) {
            true => (epoch.0.saturating_sub(1), i64::MAX),
            false => (epoch.0, decision.updated_ms.saturating_sub(1)),
        });
        for key in partitions.iter().map(|partition| (*id, partition.clone())) {
            self.open.entry(key).or_insert(Span { from, to, abort: None }).to = to;
        }
    }

    fn close(&mut self, key: Key, span: Span) {
        if Some(span.from) <= span.to || span.abort.is_some() {
            if self.closed.len() == MAX_ENTRIES {
                self.closed.pop_front();
            }
            self.closed.push_back((key, span));
        }
    }

    pub(super) fn get(&self, producer: Producer, partition: &TopicPartition) -> Option<Committed> {
        let (key, epoch) = ((producer.id, partition.clone()), producer.epoch.0);
        let closed = self.closed.iter().filter(|(of, _)| *of == key).map(|(_, span)| span);
        let spans = closed.chain(self.open.get(&key));
        let in_epoch = |span: &Span| {
            let (from, to) = (span.from.max((epoch, i64::MIN)), span.to?.min((epoch, i64::MAX)));
            (from <= to).then_some(from.1..=to.1)
        };
        let committed: Vec<_> = spans.clone().filter_map(in_epoch).collect();
        if committed.contains(&(i64::MIN..=i64::MAX)) {
            return Some(Committed::Epoch);
        }
        let aborts = spans.filter_map(|span| span.abort).filter(|(of, _)| *of == epoch);
        let last_abort_ms = aborts.map(|(_, started_ms)| started_ms).max();
        let is_known = !committed.is_empty() || last_abort_ms.is_some();
        is_known.then_some(Committed::Periods(Periods { committed, last_abort_ms }))
    }
}

/// Whether `record` is of a transaction that has ended its epoch.
fn has_bumped(record: &Transaction) -> bool {
    record.version == TransactionVersion::V2 && record.state.is_committed().is_some()
}
