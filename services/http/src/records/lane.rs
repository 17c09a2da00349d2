//! The state of a search in one partition. It does no I/O: it says what to fetch, and is given the
//! records.
//!
//! A log can only be read forwards. So the newest records come from a window at the end of the
//! unread range, whose size adapts to the records' size and to the gaps that compaction leaves.

use std::collections::VecDeque;
use std::ops::Range;

use ottla_client::ConsumerRecord;
use ottla_client::machine::fetcher::{detach, size_of_record};

const FIRST_WINDOW: i64 = 64;
/// A window grows while it has fewer bytes than this, and is given up at four times as many.
const WINDOW_BYTES: usize = 4 << 20;
/// A smaller window grows faster, because each one fetches at least a whole batch.
const SMALL_WINDOW_BYTES: usize = 128 << 10;

pub(super) struct Lane {
    pub(super) partition: i32,
    is_backward: bool,
    unread: Range<i64>,
    /// The matches of the last window, in the order of their offsets.
    matches: VecDeque<ConsumerRecord>,
    /// The memory for `matches`, which one record may exceed.
    capacity: usize,
    /// The timestamp of the record next to the unread range.
    frontier: Option<i64>,
    window_size: i64,
}

/// A range that is being read.
pub(super) struct Window {
    start: i64,
    /// What remains to be fetched.
    pub(super) rest: Range<i64>,
    /// The end of the records that it takes. Going forwards it takes all that were fetched, or the
    /// next window would fetch their batch again.
    pub(super) limit: i64,
    /// The bytes of all its records so far, and of the matches that are kept.
    bytes: usize,
    kept_bytes: usize,
    timestamps: Option<(i64, i64)>,
}

impl Lane {
    pub(super) fn new(
        partition: i32,
        unread: Range<i64>,
        is_backward: bool,
        capacity: usize,
    ) -> Self {
        let (matches, frontier, window_size) = (VecDeque::new(), None, FIRST_WINDOW);
        Self { partition, is_backward, unread, matches, capacity, frontier, window_size }
    }

    fn peek(&self) -> Option<&ConsumerRecord> {
        if self.is_backward { self.matches.back() } else { self.matches.front() }
    }

    pub(super) fn pop(&mut self) -> Option<ConsumerRecord> {
        if self.is_backward { self.matches.pop_back() } else { self.matches.pop_front() }
    }

    /// Of several lanes, the one with the highest priority has the next record or must be read.
    pub(super) fn priority(&self) -> i64 {
        let timestamp = self.peek().map(|it| it.timestamp).or(self.frontier);
        timestamp.map_or(i64::MAX, |it| if self.is_backward { it } else { it.saturating_neg() })
    }

    /// The offsets that may have matches which have not been popped.
    pub(super) fn remaining(&self) -> Range<i64> {
        match self.peek() {
            Some(next) if self.is_backward => self.unread.start..next.offset.0 + 1,
            Some(next) => next.offset.0..self.unread.end,
            None => self.unread.clone(),
        }
    }

    pub(super) fn open_window(&self) -> Window {
        let Range { start, end } = self.unread;
        let rest = match self.is_backward {
            true => start.max(end - self.window_size)..end,
            false => start..end.min(start.saturating_add(self.window_size)),
        };
        Window { start: rest.start, rest, limit: end, bytes: 0, kept_bytes: 0, timestamps: None }
    }

    /// Takes the window's next record. Returns false if no more are wanted.
    pub(super) fn on_record(
        &mut self,
        window: &mut Window,
        record: ConsumerRecord,
        is_match: bool,
    ) -> bool {
        let size = size_of_record(&record);
        window.rest.start = record.offset.0 + 1;
        window.bytes += size;
        window.timestamps.get_or_insert((record.timestamp, 0)).1 = record.timestamp;
        if is_match {
            window.kept_bytes += size;
            self.matches.push_back(detach(record));
        }
        // Matches that do not fit are read again later.
        while self.is_backward
            && window.kept_bytes > self.capacity
            && self.matches.len() > 1
            && let Some(dropped) = self.matches.pop_front()
        {
            window.kept_bytes -= size_of_record(&dropped);
            window.start = dropped.offset.0 + 1;
            window.timestamps = Some((dropped.timestamp, 0));
        }
        window.bytes < 4 * WINDOW_BYTES && (self.is_backward || window.kept_bytes < self.capacity)
    }

    /// Ends a window, and keeps those of its matches that `keep` accepts. After a slow window, the
    /// next one is no larger.
    pub(super) fn close_window(
        &mut self,
        window: &Window,
        is_slow: bool,
        keep: impl Fn(&ConsumerRecord) -> bool,
    ) {
        let Range { start: position, end } = window.rest;
        if self.is_backward && position < end {
            self.matches.clear();
            self.window_size = ((end - position) / 4).max(1);
            return;
        }
        self.matches.retain(keep);
        let (first, last) = window.timestamps.unzip();
        let position = position.min(window.limit);
        match self.is_backward {
            true => (self.unread.end, self.frontier) = (window.start, first.or(self.frontier)),
            false => (self.unread.start, self.frontier) = (position, last.or(self.frontier)),
        }
        let grows =
            !is_slow && window.bytes < WINDOW_BYTES && window.kept_bytes < self.capacity / 2;
        let factor = match window.bytes {
            _ if !grows => 1,
            1..SMALL_WINDOW_BYTES => 8,
            _ => 2,
        };
        self.window_size = (position - window.start).max(1).saturating_mul(factor);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_client::{LeaderEpoch, Offset, TimestampType};
    use proptest::prelude::*;

    use super::*;

    fn record(offset: i64, size: usize) -> ConsumerRecord {
        static ZEROS: std::sync::LazyLock<Bytes> =
            std::sync::LazyLock::new(|| vec![0; 20 << 20].into());
        ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: Offset(offset),
            timestamp: offset,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: LeaderEpoch::NONE,
            key: None,
            value: Some(ZEROS.slice(..size)),
            headers: Vec::new(),
        }
    }

    proptest! {
        #[test]
        fn every_match_comes_once_and_in_order(
            steps in prop::collection::vec((
                prop_oneof![9 => 1..3_i64, 1 => 1..1_i64 << 40],
                prop_oneof![9 => 0..2000_usize, 1 => 0..20_usize << 20],
            ), 0..200),
            is_backward: bool,
            capacity in 1..20_000_usize,
            page in 1..50_usize,
            surplus in 0..100_i64,
        ) {
            let mut end = 0;
            let log: Vec<_> = steps.iter().map(|(gap, size)| {
                end += gap;
                (end - 1, *size)
            }).collect();
            let (mut lane, mut found) = (Lane::new(0, 0..end, is_backward, capacity), Vec::new());
            for _ in 0..20_000 {
                if let Some(record) = lane.pop() {
                    found.push(record.offset.0);
                    if found.len() % page == 0 {
                        lane = Lane::new(0, lane.remaining(), is_backward, capacity);
                    }
                } else if !lane.remaining().is_empty() {
                    let mut window = lane.open_window();
                    // A fetch may bring more than the window asks for.
                    let range = window.rest.start..window.limit.min(window.rest.end + surplus);
                    let mut inside = log.iter().filter(|it| range.contains(&it.0));
                    if inside.all(|&(at, n)| lane.on_record(&mut window, record(at, n), n < 999)) {
                        window.rest.start = range.end;
                    }
                    lane.close_window(&window, false, |_| true);
                } else {
                    break;
                }
            }
            let mut expected: Vec<_> = log.iter().filter(|it| it.1 < 999).map(|it| it.0).collect();
            if is_backward {
                expected.reverse();
            }
            prop_assert_eq!(found, expected);
            prop_assert!(lane.remaining().is_empty());
        }
    }
}
