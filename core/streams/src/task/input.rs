//! The buffered input partitions of a task, and the choice between them.

use std::collections::VecDeque;

use ottla_wire::base::Offset;
use ottla_wire::record::RecordCursor;

/// One input partition.
#[derive(Debug)]
pub struct Input {
    /// The index into the plan's sources.
    pub source: usize,
    pub(super) batches: VecDeque<RecordCursor>,
    /// The next offset to process.
    pub(super) position: Offset,
    pub(super) committed: Offset,
    /// The position after the buffered batches and any markers that follow them.
    fetched: Offset,
    /// The offsets after `fetched`, if known.
    unfetched: Option<i64>,
}

impl Input {
    /// An input that starts at a committed position.
    #[must_use]
    pub fn new(source: usize, position: Offset) -> Self {
        let (committed, fetched) = (position, position);
        Self { source, batches: VecDeque::new(), position, committed, fetched, unfetched: None }
    }

    /// Adds batches, none of them empty, that end before `position`. `lag` offsets follow.
    pub fn push(&mut self, batches: Vec<RecordCursor>, position: Offset, lag: Option<i64>) {
        self.batches.extend(batches);
        (self.fetched, self.unfetched) = (position, lag);
        if self.batches.is_empty() {
            self.position = position;
        }
    }

    /// Whether it has no buffered record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The next offset to process.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.position
    }

    /// The number of offsets that are not committed, if known.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        Some(self.unfetched? + (self.fetched.0 - self.committed.0).max(0))
    }

    /// Whether the broker may have records, of which none is buffered.
    fn is_starved(&self) -> bool {
        self.batches.is_empty() && self.unfetched != Some(0)
    }

    /// Moves past the first record, which has this offset and size.
    #[inline]
    pub(super) fn advance(&mut self, offset: Offset, size: usize) {
        self.position = offset.plus(1);
        let Some(batch) = self.batches.front_mut() else { return };
        batch.advance(size);
        if batch.is_empty() {
            self.batches.pop_front();
            self.push(Vec::new(), self.fetched, self.unfetched);
        }
    }

    /// A malformed record sorts first, so that it is reported.
    fn timestamp(&self) -> Option<i64> {
        self.batches.front()?.peek().ok().map(|record| record.timestamp)
    }
}

/// Chooses the input with the oldest next record. Waits for an input that has unfetched records:
/// otherwise a replay would join against an empty table (KIP-695).
#[inline]
pub(super) fn choose(inputs: &mut [Input]) -> Option<&mut Input> {
    let mut chosen: Option<&mut Input> = None;
    for input in inputs {
        if input.is_starved() {
            return None;
        }
        if !input.is_empty() && chosen.as_ref().is_none_or(|it| input.timestamp() < it.timestamp())
        {
            chosen = Some(input);
        }
    }
    chosen
}
