//! The records that wait for the time in their header, at 32 bytes each.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::num::NonZeroU32;

use super::spans::{Span, State};

#[derive(Debug)]
struct Entry {
    offset: i64,
    key: Option<NonZeroU32>,
    is_waiting: bool,
}

#[derive(Debug, Default)]
pub(super) struct Delayed {
    /// Ascending. The first entry is waiting; others that are not are removed in bulk.
    by_offset: VecDeque<Entry>,
    /// The Unix time and the offset of each waiting entry.
    by_time: BinaryHeap<Reverse<(i64, i64)>>,
}

impl Delayed {
    pub(super) fn len(&self) -> usize {
        self.by_time.len()
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.by_offset.front().map(|entry| entry.offset)
    }

    pub(super) fn next_due_ms(&self) -> Option<i64> {
        self.by_time.peek().map(|Reverse((due_ms, _))| *due_ms)
    }

    /// The number of records that are not due yet.
    pub(super) fn count_after(&self, now_ms: i64) -> usize {
        if self.next_due_ms().is_none_or(|due_ms| due_ms > now_ms) {
            return self.len();
        }
        self.by_time.iter().filter(|Reverse((due_ms, _))| *due_ms > now_ms).count()
    }

    /// Adds a record behind all others.
    pub(super) fn push(&mut self, offset: i64, key: Option<NonZeroU32>, due_ms: i64) {
        self.by_offset.push_back(Entry { offset, key, is_waiting: true });
        self.by_time.push(Reverse((due_ms, offset)));
    }

    pub(super) fn pop_due(&mut self, now_ms: i64) -> Option<Span> {
        self.next_due_ms().filter(|due_ms| *due_ms <= now_ms)?;
        let Reverse((since_ms, first)) = self.by_time.pop()?;
        let at = self.by_offset.partition_point(|entry| entry.offset < first);
        self.by_offset[at].is_waiting = false;
        let key = self.by_offset[at].key;
        self.compact();
        Some(Span { first, end: first + 1, state: State::Available, deliveries: 0, key, since_ms })
    }

    pub(super) fn remove_before(&mut self, offset: i64) {
        if self.first_offset().is_some_and(|first| first < offset) {
            self.by_offset.retain(|entry| entry.offset >= offset);
            self.by_time.retain(|Reverse((_, it))| *it >= offset);
            self.compact();
        }
    }

    fn compact(&mut self) {
        while self.by_offset.front().is_some_and(|entry| !entry.is_waiting) {
            self.by_offset.pop_front();
        }
        let waiting = self.len();
        if self.by_offset.len() > waiting + waiting / 2 {
            self.by_offset.retain(|entry| entry.is_waiting);
        }
        if self.by_time.capacity() > 4 * waiting.max(64) {
            self.by_time.shrink_to(2 * waiting);
            self.by_offset.shrink_to(2 * waiting);
        }
    }

    /// Returns the waiting offsets, after checking that both orders agree on them.
    pub(super) fn validate(&self) -> Vec<i64> {
        let mut offsets: Vec<_> = self.by_time.iter().map(|Reverse((_, it))| *it).collect();
        offsets.sort_unstable();
        assert!(self.by_offset.iter().filter(|it| it.is_waiting).map(|it| &it.offset).eq(&offsets));
        assert_eq!(self.first_offset(), offsets.first().copied());
        offsets
    }
}
