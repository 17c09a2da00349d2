//! The records that wait for the time in their header, at about 16 bytes each.
//!
//! They are needed by time and by offset. Small heaps of neighbouring offsets give both orders
//! without a second entry per record, and without a large allocation that doubles.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::num::NonZeroU32;
use std::ops::Range;

use super::spans::Span;

/// The most records in a block.
const BLOCK: usize = if cfg!(test) { 4 } else { 256 };

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    due_ms: i64,
    /// The offset, relative to the block's base offset.
    delta: u32,
    key: Option<NonZeroU32>,
}

type Block = BinaryHeap<Reverse<Entry>>;

#[derive(Debug, Default)]
pub(super) struct Delayed {
    /// By base offset. None is empty.
    blocks: BTreeMap<i64, Block>,
    /// The earliest time and the base offset of each block.
    by_time: BTreeSet<(i64, i64)>,
    len: usize,
}

fn offsets(base: i64, block: &Block) -> impl Iterator<Item = i64> {
    block.iter().map(move |it| base + i64::from(it.0.delta))
}

impl Delayed {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.blocks.first_key_value().and_then(|(base, block)| offsets(*base, block).min())
    }

    pub(super) fn next_due_ms(&self) -> Option<i64> {
        self.by_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// The number of records that are not due yet.
    pub(super) fn count_after(&self, now_ms: i64) -> usize {
        let blocks = self.by_time.range(..(now_ms, i64::MAX)).map(|(_, base)| &self.blocks[base]);
        self.len - blocks.flatten().filter(|it| it.0.due_ms <= now_ms).count()
    }

    /// Adds a record behind all others.
    pub(super) fn push(&mut self, offset: i64, key: Option<NonZeroU32>, due_ms: i64) {
        let last = self.blocks.last_key_value().filter(|(_, block)| block.len() < BLOCK);
        let delta = last.and_then(|(base, _)| u32::try_from(offset - base).ok()).unwrap_or(0);
        self.edit(offset - i64::from(delta), |it| it.push(Reverse(Entry { due_ms, delta, key })));
    }

    pub(super) fn pop_due(&mut self, now_ms: i64) -> Option<Span> {
        let (_, base) = *self.by_time.first().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        let Reverse(Entry { due_ms: since_ms, delta, key }) = self.edit(base, Block::pop)?;
        let first = base + i64::from(delta);
        Some(Span { key, since_ms, ..Span::new(first..first + 1) })
    }

    /// Removes the records before `offset`, and returns them in ascending order.
    pub(super) fn remove_before(&mut self, offset: i64) -> Vec<Range<i64>> {
        let bases: Vec<_> = self.blocks.range(..offset).map(|(base, _)| *base).collect();
        let mut removed = Vec::<Range<i64>>::new();
        for base in bases {
            for &at in offsets(base, &self.blocks[&base]).collect::<BTreeSet<_>>().range(..offset) {
                match removed.last_mut() {
                    Some(last) if last.end == at => last.end += 1,
                    _ => removed.push(at..at + 1),
                }
            }
            self.edit(base, |block| block.retain(|it| base + i64::from(it.0.delta) >= offset));
        }
        removed
    }

    fn edit<T>(&mut self, base: i64, change: impl FnOnce(&mut Block) -> T) -> T {
        let block = self.blocks.entry(base).or_default();
        let earliest = |block: &Block| block.peek().map(|it| (it.0.due_ms, base));
        let (before, others) = (earliest(block), self.len - block.len());
        let result = change(block);
        self.len = others + block.len();
        if earliest(block) != before {
            if let Some(before) = before {
                self.by_time.remove(&before);
            }
            self.by_time.extend(earliest(block));
        }
        if block.is_empty() {
            self.blocks.remove(&base);
        } else if block.capacity() > 4 * block.len() {
            block.shrink_to_fit();
        }
        result
    }

    /// Returns the waiting offsets, after checking that both orders agree on them.
    pub(super) fn validate(&self) -> BTreeSet<i64> {
        let all: BTreeSet<_> = self.blocks.iter().flat_map(|(at, it)| offsets(*at, it)).collect();
        let earliest = self.blocks.iter().map(|(base, it)| Some((it.peek()?.0.due_ms, *base)));
        assert_eq!(earliest.collect::<Option<BTreeSet<_>>>().as_ref(), Some(&self.by_time));
        assert_eq!((self.len, self.first_offset()), (all.len(), all.first().copied()));
        all
    }
}
