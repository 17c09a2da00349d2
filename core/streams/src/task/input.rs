//! The buffered input partitions of a task, and the choice between them.

use std::collections::VecDeque;

use ottla_wire::base::Offset;
use ottla_wire::record::{RecordCursor, RecordRef};

use crate::fault::guarded;
use crate::plan::Extractor;

/// How many records with future timestamps in a row are looked past.
const LOOKAHEAD: usize = 16;

/// One input partition.
pub struct Input {
    /// The index into the plan's sources.
    pub source: usize,
    pub(super) batches: VecDeque<RecordCursor>,
    /// The next offset to process.
    pub(super) position: Offset,
    pub(super) committed: Offset,
    /// The position after the buffered batches and any markers that follow them.
    fetched: Offset,
    /// The end of the log, as last reported.
    end: Option<Offset>,
    /// Whether the broker is known to have nothing after `fetched`.
    is_at_end: bool,
    /// Caches `time`.
    time: Option<i64>,
    pub(super) extractor: Option<Extractor>,
    /// The metadata of the offset at which it started.
    pub(crate) metadata: String,
    /// Whether a watermark or a join in another task depends on its records.
    pub(crate) is_needed: bool,
    /// Whether it should pause until slower partitions have caught up.
    pub(crate) is_ahead: bool,
    /// The used bytes of the current part of its lead.
    pub(crate) lead_bytes: usize,
    /// The offset from which its records wait for a repartitioned table.
    pub(crate) limit: Option<Offset>,
    /// Whether it has the rows of such a table.
    pub(crate) is_awaited: bool,
}

impl Input {
    /// An input that starts at a committed position.
    #[must_use]
    pub fn new(source: usize, position: Offset) -> Self {
        let (committed, fetched) = (position, position);
        Self {
            source,
            batches: VecDeque::new(),
            position,
            committed,
            fetched,
            end: None,
            is_at_end: false,
            time: None,
            extractor: None,
            metadata: String::new(),
            is_needed: false,
            is_ahead: false,
            lead_bytes: 0,
            limit: None,
            is_awaited: false,
        }
    }

    /// Sets the metadata that was committed with the position.
    #[must_use]
    pub fn with_metadata(self, metadata: String) -> Self {
        Self { metadata, ..self }
    }

    /// Whether it has records that wait for the progress of other partitions.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.is_empty() && (self.is_ahead || self.is_at_limit())
    }

    fn is_at_limit(&self) -> bool {
        // The position may be that of a marker before the next record.
        let limit = self.limit.filter(|limit| *limit < self.fetched);
        limit.is_some_and(|limit| self.batches[0].peek().is_ok_and(|it| it.offset >= limit))
    }

    /// Adds batches, none of them empty, that end before `position`. `lag` offsets follow, if that
    /// is known.
    pub fn push(&mut self, batches: Vec<RecordCursor>, position: Offset, lag: Option<i64>) {
        self.batches.extend(batches);
        (self.fetched, self.is_at_end) = (position, lag == Some(0));
        self.end = lag.map(|lag| position.plus(lag)).or(self.end);
        if self.batches.is_empty() {
            self.position = position;
        }
    }

    /// Whether it has no buffered record.
    #[must_use]
    #[inline]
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
        Some((self.end?.max(self.fetched).0 - self.committed.0).max(0))
    }

    /// Whether the broker may have records, of which none is buffered.
    #[inline]
    fn is_starved(&self) -> bool {
        self.batches.is_empty() && !self.is_at_end
    }

    /// Moves past the first record, which has this offset and size.
    #[inline]
    pub(super) fn advance(&mut self, offset: Offset, size: usize) {
        (self.position, self.time) = (offset.plus(1), None);
        let Some(batch) = self.batches.front_mut() else { return };
        batch.advance(size);
        if batch.is_empty() {
            self.batches.pop_front();
            if self.batches.is_empty() {
                self.position = self.fetched;
            }
        }
    }

    /// The time by which the next record is ordered. A malformed one sorts first, to be reported.
    #[inline]
    fn time(&mut self, horizon: i64) -> i64 {
        let time = self.time.unwrap_or_else(|| {
            let time = self.batches[0].peek().map_or(i64::MIN, |it| self.event_time(&it));
            if time > horizon { self.next_time(horizon).unwrap_or(time) } else { time }
        });
        *self.time.insert(time)
    }

    #[inline]
    fn event_time(&self, record: &RecordRef<'_>) -> i64 {
        let Some(extract) = &self.extractor else { return record.timestamp };
        guarded(|| extract(record)).unwrap_or(i64::MIN)
    }

    /// The next timestamp up to `horizon`. Ordered by its own, a record from the future would hold
    /// up its input until the others were drained, and the records behind it would be late.
    #[cold]
    fn next_time(&self, horizon: i64) -> Option<i64> {
        let times = self.batches.iter().cloned().flat_map(|mut batch| {
            std::iter::from_fn(move || {
                let (time, size) = batch.peek().ok().map(|it| (self.event_time(&it), it.size))?;
                batch.advance(size);
                Some(time)
            })
        });
        // An input gets more records only when it is empty, so its last one cannot wait for them.
        let mut times = times.take(LOOKAHEAD);
        if times.clone().nth(1).is_none() && !self.is_at_end {
            return Some(i64::MIN);
        }
        times.find(|time| *time <= horizon)
    }
}

/// Chooses the input with the oldest next record. Waits for an input that has unfetched records:
/// otherwise a replay would join against an empty table (KIP-695). Timestamps after `horizon` are
/// in the future.
#[inline]
pub(super) fn choose(inputs: &mut [Input], horizon: i64) -> Option<&mut Input> {
    oldest(inputs, horizon, |_| true)
}

/// Like `choose`, in a task whose inputs may have to wait. With `keeps_order`, no input overtakes
/// one that is ahead, because a table would then be newer than the records that look it up.
pub(super) fn choose_ready(
    inputs: &mut [Input],
    horizon: i64,
    keeps_order: bool,
) -> Option<&mut Input> {
    if !keeps_order {
        return oldest(inputs, horizon, |input| !input.is_ahead);
    }
    // The others may be waiting for just this input, so whatever precedes it must be processed.
    let has_slow_input = inputs.iter().any(|it| it.is_needed && !it.is_ahead && !it.is_empty());
    let next = choose(inputs, horizon)?;
    if next.is_at_limit() || next.is_ahead && !has_slow_input {
        return oldest(inputs, horizon, |input| input.is_awaited);
    }
    let source = next.source;
    inputs.iter_mut().find(|input| input.source == source)
}

#[inline]
fn oldest(
    inputs: &mut [Input],
    horizon: i64,
    is_eligible: impl Fn(&Input) -> bool,
) -> Option<&mut Input> {
    let mut chosen: Option<&mut Input> = None;
    for input in inputs {
        if input.is_starved() {
            return None;
        }
        if !input.is_empty()
            && is_eligible(input)
            && chosen.as_mut().is_none_or(|it| input.time(horizon) < it.time(horizon))
        {
            chosen = Some(input);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::LeaderEpoch;
    use ottla_wire::record::{BatchBuilder, BatchIter, Compression, RecordIter};

    use super::*;

    fn input(times: &[i64], lag: i64) -> Input {
        let (mut input, mut builder) = (Input::new(0, Offset::ZERO), BatchBuilder::new());
        times.iter().for_each(|time| _ = builder.push(*time, None, None, &[]));
        let bytes = builder.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
        let batch = BatchIter::new(&bytes).next().unwrap().unwrap();
        let records = RecordIter::of_batch(&bytes, &batch, usize::MAX).unwrap();
        let cursor = RecordCursor::new(batch.header, records, Offset::ZERO).unwrap();
        input.push(vec![cursor], batch.header.next_offset(), Some(lag));
        input
    }

    fn order(inputs: &mut [Input]) -> Vec<i64> {
        Vec::from_iter(std::iter::from_fn(|| {
            let input = choose(inputs, 100)?;
            let record = input.batches[0].peek().unwrap();
            let time = record.timestamp;
            input.advance(record.offset, record.size);
            Some(time)
        }))
    }

    #[test]
    fn a_future_timestamp_does_not_hold_up_its_input() {
        let other = || input(&[2, 4], 0);
        assert_eq!(order(&mut [other(), input(&[1, 999, 3], 0)]), [1, 2, 999, 3, 4]);
        assert_eq!(order(&mut [other(), input(&[1, 999], 5)]), [1, 999]);
        assert_eq!(order(&mut [other(), input(&[998, 999], 0)]), [2, 4, 998, 999]);
    }

    #[test]
    fn an_input_whose_lag_has_become_unknown_is_waited_for() {
        let mut inputs = [input(&[1], 0), input(&[2], 0)];
        inputs[0].push(Vec::new(), Offset(1), None);
        assert_eq!((order(&mut inputs), inputs[0].lag()), (vec![1], Some(1)));
        inputs[0].push(Vec::new(), Offset(1), Some(0));
        assert_eq!(order(&mut inputs), [2]);
    }
}
