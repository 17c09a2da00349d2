//! The stored ranges of one share partition.
//!
//! A record only ever makes progress, so a merge keeps the more advanced state of each offset, and
//! the order of merges does not matter. Finished neighbours are joined whatever their outcome: the
//! number of ranges then follows the unfinished records, not the span of offsets.

use ottla_wire::base::Offset;

use super::{DeliveryState, StateRange};

/// The most ranges in a chunk, which bounds what an insertion moves. A B-tree would need twice the
/// memory, because ascending insertions leave its nodes half empty.
const CHUNK: usize = if cfg!(test) { 8 } else { 512 };

/// Ascending, disjoint ranges.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    /// None is empty.
    chunks: Vec<Vec<StateRange>>,
}

impl StateRange {
    pub(super) fn is_valid(&self) -> bool {
        (0..=self.last.0).contains(&self.first.0)
            && self.last.0 < i64::MAX
            && self.delivery_count >= 0
    }

    fn progress(&self) -> (bool, DeliveryState, i16, i64) {
        (self.state.is_finished(), self.state, self.delivery_count, self.due_ms)
    }

    /// The more advanced of two states, for the offsets `first..=last`.
    fn later(self, other: Self, first: Offset, last: Offset) -> Self {
        Self { first, last, ..if other.progress() > self.progress() { other } else { self } }
    }

    fn joins(&self, next: &Self) -> bool {
        self.last.plus(1) == next.first
            && (self.progress() == next.progress()
                || self.state.is_finished() && next.state.is_finished())
    }
}

impl Ranges {
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    /// The number of finished offsets.
    pub(super) fn finished(&self) -> i64 {
        let finished = self.chunks.iter().flatten().filter(|it| it.state.is_finished());
        finished.map(|it| it.last.0 - it.first.0 + 1).sum()
    }

    /// The ranges from `offset` on.
    pub(super) fn starting_at(&self, offset: Offset) -> impl Iterator<Item = StateRange> {
        let ranges = self.chunks[self.chunks_before(offset)..].iter().flatten();
        ranges
            .skip_while(move |it| it.last < offset)
            .map(move |it| StateRange { first: it.first.max(offset), ..*it })
    }

    fn chunks_before(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|chunk| chunk[chunk.len() - 1].last < offset)
    }

    pub(super) fn remove_before(&mut self, offset: Offset) {
        let obsolete = self.chunks_before(offset);
        self.chunks.drain(..obsolete);
        if let Some(chunk) = self.chunks.first_mut() {
            let obsolete = chunk.partition_point(|it| it.last < offset);
            chunk.drain(..obsolete);
            chunk[0].first = chunk[0].first.max(offset);
        }
    }

    pub(super) fn merge(&mut self, new: StateRange) {
        let Some(last) = self.chunks.len().checked_sub(1) else {
            return self.chunks.push(vec![new]);
        };
        let (before, after) = (new.first.plus(-1), new.last.plus(1));
        let at = self.chunks_before(before).min(last);
        let end = self.chunks.partition_point(|chunk| chunk[0].first <= after).max(at + 1);
        let mut chunk = std::mem::take(&mut self.chunks[at]);
        chunk.extend(self.chunks.drain(at + 1..end).flatten());
        let touched = chunk.partition_point(|it| it.last < before)
            ..chunk.partition_point(|it| it.first <= after);
        let merged = overlay(&chunk[touched.clone()], new);
        chunk.splice(touched, merged);
        if chunk.len() > CHUNK {
            self.chunks.splice(at..=at, chunk.chunks(CHUNK / 2 + 1).map(<[_]>::to_vec));
        } else {
            chunk.shrink_to(4 * chunk.len());
            self.chunks[at] = chunk;
        }
    }

    pub(super) fn validate(&self, start: Offset) {
        assert!(self.chunks.iter().all(|it| (1..=CHUNK).contains(&it.len())), "bad chunk size");
        let all = || self.chunks.iter().flatten();
        assert!(all().all(|it| it.is_valid() && it.first >= start), "a range is out of bounds");
        for (range, next) in all().zip(all().skip(1)) {
            assert!(range.last < next.first, "{range:?} overlaps {next:?}");
            assert!(!range.joins(next), "{range:?} is not joined with {next:?}");
        }
    }
}

/// Merges `new` with the ranges that it overlaps or touches.
fn overlay(touched: &[StateRange], new: StateRange) -> Vec<StateRange> {
    let mut merged: Vec<StateRange> = Vec::new();
    let mut push = |piece: StateRange| match merged.last_mut() {
        _ if piece.first > piece.last => {}
        Some(last) if last.joins(&piece) => *last = last.later(piece, last.first, piece.last),
        _ => merged.push(piece),
    };
    let mut next = new.first;
    for &old in touched {
        push(StateRange { last: new.first.plus(-1), ..old });
        push(StateRange { first: next, last: old.first.plus(-1), ..new });
        push(old.later(new, old.first.max(new.first), old.last.min(new.last)));
        push(StateRange { first: new.last.plus(1), ..old });
        next = old.last.plus(1);
    }
    push(StateRange { first: next, ..new });
    merged
}
