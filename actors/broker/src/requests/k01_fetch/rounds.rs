//! Divides the bytes of a response among its partitions before their logs are read.
//!
//! Kafka reads one partition after another until the response is full. Here they are read
//! concurrently, in rounds: each takes the next partitions whose expected bytes still fit. Once the
//! response is full, a partition is read only if it is expected to fit into the rest. The order is
//! that of the fetch, which the session or the client rotates, so every partition gets its turn.
//!
//! A wrong expectation costs a further round or a wasted read. It never changes the limits of the
//! response, which `Budget` applies afterwards.

use std::collections::VecDeque;

/// A response counts as full with so small a part of it left. Filling that part would take another
/// wait for the disk, and may find only a batch that is too large.
const SLACK_DIVISOR: u32 = 8;
/// The most by which one round lowers the expected size of a read. A round therefore has at most so
/// many times the partitions of the one before.
const MAX_DECLINE: u32 = 4;
/// The expected size falls only after so many short reads in a row. Reads are short in some logs
/// and long in others, so the few of a small round say little about the next ones.
const MIN_SAMPLE: usize = 8;

/// The part of a response that reads may still fill.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    left: u32,
    slack: u32,
    /// Whether there are no records yet. The first batch is returned however large it is.
    is_empty: bool,
    /// Whether a read has returned more than was left.
    has_overflowed: bool,
}

impl Room {
    /// The room in a response of which `left` bytes are free, and that should get `min_bytes`.
    pub(super) fn new(left: u32, min_bytes: u64, is_empty: bool) -> Self {
        let optional = left.saturating_sub(u32::try_from(min_bytes).unwrap_or(u32::MAX));
        Self { left, slack: optional.min(left / SLACK_DIVISOR), is_empty, has_overflowed: false }
    }

    /// The bytes that are free.
    pub(super) fn left(self) -> u32 {
        self.left
    }

    fn is_full(self) -> bool {
        !self.is_empty && (self.has_overflowed || self.left <= self.slack)
    }

    fn count(&mut self, Found { bytes, max_bytes }: Found) {
        if self.is_empty {
            self.is_empty = bytes == 0;
            self.left = self.left.saturating_sub(bytes);
        } else if let Some(left) = self.left.checked_sub(bytes.min(max_bytes)) {
            self.left = left;
        } else {
            self.has_overflowed = true;
        }
    }
}

/// What a partition has returned so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) bytes: u32,
    /// The partition's byte limit.
    pub(super) max_bytes: u32,
}

/// A partition that only its actor can read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unread {
    /// The partition's index in the fetch.
    pub(super) index: usize,
    /// The partition's byte limit.
    pub(super) max_bytes: u32,
    /// An estimate of the bytes that it has for the reader: `u64::MAX` if there is none, and 0 if
    /// the partition must be read in any case.
    pub(super) backlog: u64,
}

/// What a round does with one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Turn {
    /// The partition's index in the fetch.
    pub(super) index: usize,
    /// The most bytes to read; `None` if the response has no room for its records.
    pub(super) max_bytes: Option<u32>,
}

/// The rounds of one fetch.
pub(super) struct Rounds {
    room: Room,
    unread: VecDeque<Unread>,
    /// The number of leading partitions whose bytes `room` has counted.
    counted: usize,
    /// The most bytes to expect of one read. It falls if reads return less than expected, as they
    /// do without an estimate, or at the end of a segment.
    ceiling: u32,
    /// The last round's reads that were expected to return all they may, with those bytes.
    at_limit: Vec<(usize, u32)>,
    /// What the latest such reads returned, in any round.
    latest_bytes: [u32; MIN_SAMPLE],
}

impl Rounds {
    /// Plans the reads of `unread`, which is in the order of the fetch.
    pub(super) fn new(room: Room, unread: VecDeque<Unread>) -> Self {
        let latest_bytes = [0; MIN_SAMPLE];
        Self { room, unread, counted: 0, ceiling: u32::MAX, at_limit: Vec::new(), latest_bytes }
    }

    /// The next round, or `None` after the last. `found` gives the result at an index of the fetch,
    /// and must include those of all earlier rounds.
    pub(super) fn next(&mut self, found: impl Fn(usize) -> Found) -> Option<Vec<Turn>> {
        let first = self.unread.front()?.index;
        (self.counted..first).for_each(|index| self.room.count(found(index)));
        self.counted = first;
        self.adapt_ceiling(found);
        let (mut turns, mut unclaimed) = (Vec::new(), self.room.left);
        while let Some(&Unread { index, max_bytes, backlog }) = self.unread.front() {
            let most = max_bytes.min(self.ceiling);
            let expected = u32::try_from(backlog).unwrap_or(u32::MAX).min(most);
            // An empty response is never left to a later partition, nor a gap that is worth a read.
            let is_read = expected <= unclaimed || index == first && !self.room.is_full();
            if !is_read && !self.room.is_full() {
                break;
            }
            if is_read {
                unclaimed = unclaimed.saturating_sub(expected);
                if expected == most {
                    self.at_limit.push((index, expected.min(self.room.left)));
                }
            }
            let max_bytes = is_read.then_some(max_bytes.min(self.room.left));
            turns.push(Turn { index, max_bytes });
            self.unread.pop_front();
        }
        Some(turns)
    }

    fn adapt_ceiling(&mut self, found: impl Fn(usize) -> Found) {
        if self.at_limit.is_empty() {
            return;
        }
        let mut ceiling = 1;
        for (index, expected) in self.at_limit.drain(..) {
            let bytes = found(index).bytes;
            ceiling = bytes.max(expected / MAX_DECLINE).max(ceiling);
            self.latest_bytes.rotate_right(1);
            self.latest_bytes[0] = bytes;
        }
        self.ceiling = self.latest_bytes.into_iter().fold(ceiling, u32::max);
    }
}

#[cfg(test)]
#[path = "rounds_tests.rs"]
mod tests;
