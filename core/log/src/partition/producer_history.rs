//! The recent changes to a partition's producer state, so that a truncation can undo them.
//!
//! Every leader change may truncate a few records. The newest snapshot can be far behind those, so
//! the history has *marks*: offsets whose producer state it can restore. After each mark it saves a
//! producer's state before that first changes, and a truncation replays only from the last mark
//! that remains.

use std::collections::VecDeque;

use ottla_wire::base::{Offset, ProducerId};

use super::producers::{ProducerBatch, ProducerState, ProducerStates};

/// The bytes of batches between two marks, which a replay takes in about one read.
const BYTES_PER_MARK: u32 = 256 << 10;
/// The most states that are saved for one mark.
const STATES_PER_MARK: u32 = 64;
/// The most marks and states together, about 400 kB. Only a high watermark that lags far behind
/// lets them reach this. A truncation below the oldest mark replays from a snapshot.
const MAX_ENTRIES: usize = 2_048;
/// The states for which an empty history keeps its memory.
const IDLE_CAPACITY: usize = 8;

/// A producer's state before a change.
#[derive(Debug)]
struct Saved {
    /// The last mark before the change.
    mark: Offset,
    id: ProducerId,
    /// `None` if the producer was unknown.
    state: Option<ProducerState>,
}

/// The marks of one log, and the states that restore them.
#[derive(Debug, Default)]
pub(crate) struct ProducerHistory {
    /// In ascending order.
    marks: VecDeque<Offset>,
    /// Oldest first.
    saved: VecDeque<Saved>,
    /// The bytes that may still follow the last mark.
    bytes_left: u32,
    /// The states that may still be saved for the last mark.
    states_left: u32,
}

impl ProducerHistory {
    /// Takes note of a batch or a marker of `size` bytes. Call it for each one of the log, just
    /// before it is applied to `producers`.
    pub(crate) fn record(&mut self, producers: &ProducerStates, batch: &ProducerBatch, size: u32) {
        let is_full = self.bytes_left == 0 || self.states_left == 0;
        let mark = match self.marks.back() {
            Some(last) if !is_full || *last == batch.base_offset => *last,
            _ => self.add_mark(batch.base_offset),
        };
        self.bytes_left = self.bytes_left.saturating_sub(size);
        let id = batch.producer_id;
        if id.0 < 0 {
            return;
        }
        let state = producers.get(id);
        let last_batch = state.and_then(ProducerState::last_batch);
        // A producer with a batch after the mark was saved before that batch.
        if last_batch.is_none_or(|last| last.last_offset < mark) {
            self.saved.push_back(Saved { mark, id, state: state.cloned() });
            self.states_left = self.states_left.saturating_sub(1);
        }
    }

    fn add_mark(&mut self, offset: Offset) -> Offset {
        while self.marks.len() + self.saved.len() >= MAX_ENTRIES {
            self.forget_oldest();
        }
        self.marks.push_back(offset);
        (self.bytes_left, self.states_left) = (BYTES_PER_MARK, STATES_PER_MARK);
        offset
    }

    /// Gives the next batch a mark.
    pub(crate) fn mark_next(&mut self) {
        self.bytes_left = 0;
    }

    fn forget_oldest(&mut self) {
        let oldest = self.marks.pop_front();
        while self.saved.pop_front_if(|saved| Some(saved.mark) == oldest).is_some() {}
    }

    /// Forgets the marks below `offset`.
    pub(crate) fn forget_below(&mut self, offset: Offset) {
        while self.marks.front().is_some_and(|mark| *mark < offset) {
            self.forget_oldest();
        }
    }

    /// Forgets what only a truncation below `high_watermark` would need.
    pub(crate) fn forget_replicated(&mut self, high_watermark: Offset, log_end: Offset) {
        if high_watermark >= log_end {
            self.marks.clear();
            self.saved.clear();
            self.saved.shrink_to(IDLE_CAPACITY);
        }
        while self.marks.get(1).is_some_and(|next| *next <= high_watermark) {
            self.forget_oldest();
        }
    }

    /// Handles a truncation to `end`. Returns the last mark that remains, with the state that
    /// `producers` had there; `None` if no mark remains.
    pub(crate) fn rewind(
        &mut self,
        producers: &ProducerStates,
        end: Offset,
        now_ms: i64,
    ) -> Option<(Offset, ProducerStates)> {
        self.marks.retain(|mark| *mark <= end);
        let Some(mark) = self.marks.back().copied() else {
            self.saved.clear();
            return None;
        };
        let mut earlier = producers.clone();
        for saved in self.saved.iter().rev().take_while(|saved| saved.mark >= mark) {
            earlier.reset(saved.id, saved.state.clone(), now_ms);
        }
        self.saved.retain(|saved| saved.mark <= mark);
        self.mark_next();
        Some((mark, earlier))
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::ProducerEpoch;

    use super::*;

    #[test]
    fn a_high_watermark_that_stands_still_costs_bounded_memory() {
        let (mut history, mut producers) = (ProducerHistory::default(), ProducerStates::new(1_000));
        for offset in 0..10_000 {
            let batch = ProducerBatch {
                producer_id: ProducerId(offset),
                producer_epoch: ProducerEpoch(0),
                base_sequence: 0,
                base_offset: Offset(offset),
                offset_delta: 0,
                max_timestamp: 0,
                transactional: false,
                control: false,
            };
            history.record(&producers, &batch, 100);
            producers.apply(&batch);
        }
        assert!(history.saved.len() <= MAX_ENTRIES + STATES_PER_MARK as usize);
        let (mark, earlier) = history.rewind(&producers, Offset(9_000), 0).unwrap();
        assert_eq!((mark, earlier.len()), (Offset(8_960), 8_960));
        assert!(history.rewind(&earlier, Offset(100), 0).is_none());
    }
}
