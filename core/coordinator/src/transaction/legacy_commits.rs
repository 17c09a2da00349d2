//! What the records of Kafka and version 0.1.0 show of a transaction's outcome, for partitions that
//! have lost a marker under them.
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

/// The times that a marker may have if nothing is known of it.
pub const ANY_TIME: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// A point in a producer's life: an epoch, and a time in it by the coordinator's clock.
type Point = (i16, i64);

type Key = (ProducerId, TopicPartition);

/// The transaction that follows any point from `from` to `to` was committed.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: Point,
    to: Option<Point>,
    /// The same bounds for the aborted transactions that the span follows.
    aborted: Option<(Point, Point)>,
}

/// The consecutive records of a producer.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Where they start.
    from: Point,
    /// The end of the commit with which they end, if it is not completed.
    prepared: Option<Point>,
}

/// What the coordinator's log shows of a transaction whose marker may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It was committed.
    Commit,
    /// It was aborted.
    Abort,
    /// It was not committed before the records end.
    Absent,
    /// The records allow either outcome.
    Ambiguous,
    /// It was decided in version 2, but the record of that has been compacted.
    Forgotten,
}

/// What is known of the transactions of one producer epoch in a partition, by the coordinator's
/// clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Periods {
    /// A transaction was committed if it follows a marker from one of these times.
    pub(super) committed: Vec<RangeInclusive<i64>>,
    /// The same for aborted transactions.
    pub(super) aborted: Vec<RangeInclusive<i64>>,
    /// The same for those that were not committed before the records end.
    pub(super) undecided: Option<RangeInclusive<i64>>,
}

impl Committed {
    /// The decision for the transaction whose predecessor got its marker at one of the times in
    /// `follows`. A range of offsets says nothing about it.
    #[must_use]
    pub fn decision(&self, follows: &RangeInclusive<i64>) -> Decision {
        let covers = |periods: &[RangeInclusive<i64>]| {
            periods.iter().any(|it| it.contains(follows.start()) && it.contains(follows.end()))
        };
        match self {
            Self::Epoch(decision) => *decision,
            Self::Periods(it) if covers(&it.committed) => Decision::Commit,
            Self::Periods(it) if covers(&it.aborted) => Decision::Abort,
            Self::Periods(it) if covers(it.undecided.as_slice()) => Decision::Absent,
            Self::Periods(_) | Self::Range(_) => Decision::Ambiguous,
        }
    }

    /// Whether a commit may be that of the transaction whose predecessor got its marker at one of
    /// the times in `follows`.
    #[must_use]
    pub fn may_include(&self, follows: &RangeInclusive<i64>) -> bool {
        let overlaps =
            |it: &RangeInclusive<i64>| it.start() <= follows.end() && follows.start() <= it.end();
        match self {
            Self::Epoch(decision) => !matches!(decision, Decision::Abort | Decision::Absent),
            Self::Periods(it) => it.committed.iter().any(overlaps),
            Self::Range(_) => false,
        }
    }

    /// What remains of this for a partition whose markers have the time of another clock.
    #[must_use]
    pub fn untimed(self) -> Self {
        match self {
            Self::Periods(_) => Self::Epoch(self.decision(&ANY_TIME)),
            other => other,
        }
    }
}

/// The latest spans without an abort, by producer and partition.
#[derive(Debug, Default)]
pub(super) struct LegacyCommits {
    next_offset: Offset,
    highest_id: Option<ProducerId>,
    /// Whether a record of a later version has followed the last one of Kafka or 0.1.0.
    has_ended: bool,
    /// The producers that have records after the last offset gap.
    producers: BTreeMap<ProducerId, Progress>,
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
        if !record.may_be_legacy {
            self.has_ended = true;
            // During an upgrade, a partition on 0.1.0 may lose the marker of this commit too.
            if let Some(it) = &record.transaction
                && it.state.is_committed() == Some(true)
            {
                self.producers.remove(&it.producer.id);
            }
            return;
        }
        let expected = std::mem::replace(&mut self.next_offset, offset.plus(1));
        let is_full = self.open.len().max(self.producers.len()) >= MAX_ENTRIES;
        // A later version may have written its record in the place of a lost one.
        if std::mem::take(&mut self.has_ended) || offset != expected || is_full {
            self.producers.clear();
            std::mem::take(&mut self.open).into_iter().for_each(|(key, it)| self.close(key, it));
        }
        let Some(it) = &record.transaction else { return };
        self.highest_id = self.highest_id.max(Some(it.producer.id));
        // The append of a PrepareAbort may time out after it was written, and have no effect.
        let is_revoked = |old: &&Transaction| {
            old.state == TransactionState::PrepareAbort && it.state.is_committed() != Some(false)
        };
        if let Some(old) = old.filter(is_revoked) {
            self.producers.remove(&old.producer.id);
            self.open.retain(|(id, _), _| *id != old.producer.id);
        }
        // Kafka may still abort after a PrepareCommit whose append timed out.
        if let Some(decision) = old.filter(|_| it.state == TransactionState::CompleteCommit) {
            self.on_commit(decision);
        }
        let (id, epoch) = (it.producer.id, it.producer.epoch.0);
        let is_new = old.is_none_or(|old| old.producer != it.producer);
        let begins_epoch = has_bumped(it) || it.state == TransactionState::Empty && is_new;
        let after = |ms: i64| (epoch, if begins_epoch { i64::MIN } else { ms.saturating_add(1) });
        let first = Progress { from: after(it.updated_ms), prepared: None };
        let progress = self.producers.entry(id).or_insert(first);
        let (from, is_prepared) = (progress.from, it.state == TransactionState::PrepareCommit);
        progress.prepared = is_prepared.then(|| end_of(it, it.updated_ms.saturating_sub(1)));
        if it.state == TransactionState::PrepareAbort {
            // The abort's marker may have the millisecond of its decision, but not of its start.
            let (to, after) = (end_of(it, it.started_ms), after(it.started_ms).max(from));
            for key in it.partitions.iter().map(|partition| (id, partition.clone())) {
                let since = self.open.get(&key).map_or(from, Span::next_abort_from);
                let new = Span { from: after, to: None, aborted: Some((since, to)) };
                if let Some(span) = self.open.insert(key.clone(), new) {
                    self.close(key, span);
                }
            }
        }
    }

    /// The highest producer id in these records.
    pub(super) fn highest_id(&self) -> Option<ProducerId> {
        self.highest_id
    }

    /// Extends the spans if `decision`, the last record of its id, is a commit that takes effect.
    pub(super) fn on_commit(&mut self, decision: &Transaction) {
        let Transaction { producer: Producer { id, .. }, state, partitions, .. } = decision;
        let is_commit = *state == TransactionState::PrepareCommit && !self.has_ended;
        let Some(&Progress { from, .. }) = self.producers.get(id).filter(|_| is_commit) else {
            return;
        };
        let to = Some(end_of(decision, decision.updated_ms.saturating_sub(1)));
        for key in partitions.iter().map(|partition| (*id, partition.clone())) {
            self.open.entry(key).or_insert(Span { from, to, aborted: None }).to = to;
        }
    }

    fn close(&mut self, key: Key, span: Span) {
        if Some(span.from) <= span.to || span.aborted.is_some() {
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
        let in_epoch = |(from, to): (Point, Point)| {
            let (from, to) = (from.max((epoch, i64::MIN)), to.min((epoch, i64::MAX)));
            (from <= to).then_some(from.1..=to.1)
        };
        let committed = spans.clone().filter_map(|span| in_epoch((span.from, span.to?)));
        let committed: Vec<_> = committed.collect();
        if committed.contains(&ANY_TIME) {
            return Some(Committed::Epoch(Decision::Commit));
        }
        let aborted: Vec<_> = spans.filter_map(|span| in_epoch(span.aborted?)).collect();
        let undecided = self.producers.get(&producer.id).and_then(|it| {
            let from = self.open.get(&key).map_or(it.from, Span::next_abort_from);
            in_epoch((it.prepared.map_or(from, |end| from.max(next(end))), (i16::MAX, i64::MAX)))
        });
        let is_known = !committed.is_empty() || !aborted.is_empty() || undecided.is_some();
        is_known.then_some(Committed::Periods(Periods { committed, aborted, undecided }))
    }
}

impl Span {
    /// The first point from which only aborted transactions follow, if the next one is aborted.
    fn next_abort_from(&self) -> Point {
        match (self.to, self.aborted) {
            (Some(to), _) => self.from.max(next(to)),
            (None, aborted) => aborted.map_or(self.from, |(from, _)| from),
        }
    }
}

/// The point after another.
fn next((epoch, ms): Point) -> Point {
    ms.checked_add(1).map_or((epoch.saturating_add(1), i64::MIN), |ms| (epoch, ms))
}

/// The last point that the transaction of `decision` may follow: `ms`, or the end of its epoch.
fn end_of(decision: &Transaction, ms: i64) -> Point {
    let epoch = decision.producer.epoch.0;
    if has_bumped(decision) { (epoch.saturating_sub(1), i64::MAX) } else { (epoch, ms) }
}

/// Whether `record` is of a transaction that has ended its epoch.
fn has_bumped(record: &Transaction) -> bool {
    record.version == TransactionVersion::V2 && record.state.is_committed().is_some()
}
