//! The unfinished records that are in circulation, as disjoint ranges with an index per state.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;

use super::Reason;
use super::blame::History;

/// The owner of locks: one share session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    /// Locked until a monotonic time.
    Acquired {
        holder: Holder,
        until_ms: u64,
        /// Whether the lock has been extended for a quota.
        is_extended: bool,
    },
    /// Waiting for a monotonic time.
    Backoff {
        until_ms: u64,
    },
    /// Waiting for an earlier record with the same key, and then for a monotonic time.
    Blocked {
        until_ms: u64,
    },
    /// Waiting for its dead letter to be written.
    Archiving(Reason),
}

/// Consecutive records in the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: i64,
    /// Exclusive.
    pub(super) end: i64,
    pub(super) state: State,
    /// The deliveries that count towards the limit, including one in progress.
    pub(super) deliveries: i16,
    pub(super) history: History,
    /// The hash of the key, if the span is a single record that is ordered by it.
    pub(super) key: Option<NonZeroU32>,
    /// The Unix time from which the records' age counts.
    pub(super) since_ms: i64,
}

impl Span {
    /// Available records of unknown age that were never delivered.
    pub(super) fn new(offsets: Range<i64>) -> Self {
        Self {
            first: offsets.start,
            end: offsets.end,
            state: State::Available,
            deliveries: 0,
            history: History::default(),
            key: None,
            since_ms: -1,
        }
    }

    /// Why the records wait for their dead letters.
    pub(super) fn reason(&self) -> Reason {
        let State::Archiving(reason) = self.state else { panic!("{self:?} needs no dead letter") };
        reason
    }

    pub(super) fn len(&self) -> i64 {
        self.end - self.first
    }

    pub(super) fn is_held_by(&self, by: Holder) -> bool {
        matches!(self.state, State::Acquired { holder, .. } if holder == by)
    }
}

/// The first offsets of the spans by state, and counts of their records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) available: BTreeSet<i64>,
    pub(super) archiving: BTreeSet<i64>,
    pub(super) backoffs: BTreeSet<(u64, i64)>,
    pub(super) expiries: BTreeSet<(u64, i64)>,
    holders: BTreeSet<(Holder, u64, i64)>,
    pub(super) acquired: i64,
    pub(super) blocked: i64,
}

impl Index {
    fn update(&mut self, span: &Span, is_added: bool) {
        fn set<T: Ord>(set: &mut BTreeSet<T>, item: T, is_added: bool) {
            let has_changed = if is_added { set.insert(item) } else { set.remove(&item) };
            debug_assert!(has_changed, "the index disagrees with the spans");
        }
        let (first, change) = (span.first, if is_added { span.len() } else { -span.len() });
        match span.state {
            State::Available => set(&mut self.available, first, is_added),
            State::Archiving(_) => set(&mut self.archiving, first, is_added),
            State::Backoff { until_ms } => set(&mut self.backoffs, (until_ms, first), is_added),
            State::Blocked { .. } => self.blocked += change,
            State::Acquired { holder, until_ms, .. } => {
                set(&mut self.expiries, (until_ms, first), is_added);
                set(&mut self.holders, (holder, until_ms, first), is_added);
                self.acquired += change;
            }
        }
    }

    /// The expiry and the first offset of the newest lock of `holder`.
    pub(super) fn newest_lock(&self, holder: Holder) -> Option<(u64, i64)> {
        let (found, until_ms, first) = *self.holders.range(..(holder, u64::MAX, 0)).next_back()?;
        (found == holder).then_some((until_ms, first))
    }
}

#[derive(Debug, Default)]
pub(super) struct Spans {
    by_offset: BTreeMap<i64, Span>,
    index: Index,
}

impl Spans {
    pub(super) fn index(&self) -> &Index {
        &self.index
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Span> {
        self.by_offset.values()
    }

    pub(super) fn containing(&self, offset: i64) -> Option<Span> {
        let (_, span) = self.by_offset.range(..=offset).next_back()?;
        (offset < span.end).then_some(*span)
    }

    /// The first span with a record at or after `offset`.
    pub(super) fn ending_after(&self, offset: i64) -> Option<Span> {
        self.containing(offset).or_else(|| Some(*self.by_offset.range(offset..).next()?.1))
    }

    /// The first available span that starts at or after `from`.
    pub(super) fn available_from(&self, from: i64) -> Option<Span> {
        self.index.available.range(from..).next().map(|first| self.by_offset[first])
    }

    pub(super) fn insert(&mut self, span: Span) {
        self.index.update(&span, true);
        self.by_offset.insert(span.first, span);
    }

    pub(super) fn remove(&mut self, first: i64) -> Span {
        let span = self.by_offset.remove(&first).expect("a span starts at an indexed offset");
        self.index.update(&span, false);
        span
    }

    /// Removes and returns as much of `offsets` as lies in the span that contains their start.
    pub(super) fn cut(&mut self, offsets: Range<i64>) -> Span {
        let span = self.containing(offsets.start).expect("the offset is unfinished");
        self.remove(span.first);
        if span.first < offsets.start {
            self.insert(Span { end: offsets.start, ..span });
        }
        if offsets.end < span.end {
            self.insert(Span { first: offsets.end, ..span });
        }
        Span { first: offsets.start, end: span.end.min(offsets.end), ..span }
    }

    pub(super) fn validate(&self, scanned: i64) {
        let (mut index, mut end) = (Index::default(), 0);
        for span in self.iter() {
            assert!(end <= span.first && span.len() > 0, "{span:?} is empty or overlaps");
            assert!(span.key.is_none() || span.len() == 1, "{span:?} has several keys");
            index.update(span, true);
            end = span.end;
        }
        assert!(end <= scanned, "a span is ahead of the scan");
        assert_eq!(index, self.index);
    }
}
