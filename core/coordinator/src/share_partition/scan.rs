//! Decides what to read from the log, and merges what was read with the stored state.

use std::num::NonZeroU32;
use std::ops::Range;

use ottla_wire::base::{Bug, Offset, Tick};

use super::SharePartition;
use super::machine::MAX_SPANS;
use super::spans::{Span, State};
use crate::share_state::DeliveryState;

/// Consecutive records to deliver. One with a key or a delivery time is a run by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The records' offsets.
    pub offsets: Range<i64>,
    /// The timestamp of the first.
    pub timestamp: i64,
    /// The Unix time in milliseconds before which the record is not delivered, or 0.
    pub due_ms: i64,
    /// The hash of the key, if the group orders by key. Keys that collide share one order.
    pub key: Option<NonZeroU32>,
}

/// What a part of the log holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The part. An offset in no run is a marker, aborted, or compacted away.
    pub offsets: Range<i64>,
    /// Ascending.
    pub runs: Vec<Run>,
}

impl Scan {
    /// Adds a run. Plain neighbours are joined, which keeps the age exact to a second.
    pub fn push(&mut self, run: Run) {
        let is_plain = |run: &Run| run.due_ms == 0 && run.key.is_none();
        self.offsets.end = run.offsets.end;
        if let Some(last) = self.runs.last_mut()
            && last.offsets.end == run.offsets.start
            && last.timestamp.abs_diff(run.timestamp) < 1_000
            && is_plain(last)
            && is_plain(&run)
        {
            last.offsets.end = run.offsets.end;
        } else {
            self.runs.push(run);
        }
    }
}

/// The next part of the log to deliver from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// A [`Scan`] must start at the start of these offsets, and not pass their end.
    pub offsets: Range<i64>,
    /// Whether they are read for the first time, so that keys and delivery times are needed.
    pub is_new: bool,
    /// Whether only a few records are needed there.
    pub is_sparse: bool,
}

/// The number of consecutive records below which a read is sparse.
const SPARSE: i64 = 16;

impl SharePartition {
    /// Where the next records within `from..limit` are; `None` if none can be acquired.
    #[must_use]
    pub fn wanted(&self, from: i64, limit: Offset) -> Option<Wanted> {
        if self.spans.index().acquired >= self.rules.max_locks {
            return None;
        }
        if let Some(span) = self.spans.available_from(from) {
            let (offsets, is_sparse) = (span.first..self.scanned, span.len() < SPARSE);
            return Some(Wanted { offsets, is_new: false, is_sparse });
        }
        ((from..limit.0).contains(&self.scanned) && !self.is_full()).then(|| Wanted {
            offsets: self.scanned..limit.0,
            is_new: true,
            is_sparse: self.stored.front().is_some_and(|it| it.first.0 - self.scanned < SPARSE),
        })
    }

    /// What must be scanned, even without a fetch, to reach the dead letters of earlier leaders.
    #[must_use]
    pub fn wanted_for_letters(&self, limit: Offset) -> Option<Wanted> {
        (self.scanned <= self.last_stored_letter).then(|| self.wanted(self.scanned, limit))?
    }

    /// Whether so many records wait that the scan has stopped.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.spans.iter().len() >= MAX_SPANS || self.delayed.len() >= self.rules.max_delayed.max(1)
    }

    /// Takes in the result of a read that [`Self::wanted`] asked for.
    pub fn on_scan(&mut self, now: Tick, scan: &Scan) {
        assert!(scan.offsets.start <= self.scanned, "the scan has skipped offsets");
        let mut at = scan.offsets.start;
        for run in &scan.runs {
            self.on_gap(now, at..run.offsets.start);
            self.advance(now, run.offsets.end, Some(run));
            at = run.offsets.end;
        }
        self.on_gap(now, at..scan.offsets.end);
        if self.stored.capacity() > 4 * self.stored.len() {
            self.stored.shrink_to_fit();
        }
    }

    /// Archives the records that the log no longer has. Those that are locked, blocked or in a
    /// backoff follow in a later call, once they are available.
    pub fn on_log_start(&mut self, now: Tick, log_start: Offset) {
        self.delayed.remove_before(log_start.0);
        self.on_gap(now, 0..log_start.0);
    }

    fn on_gap(&mut self, now: Tick, gap: Range<i64>) {
        if gap.is_empty() {
            return;
        }
        let first = self.spans.containing(gap.start).filter(|it| it.state == State::Available);
        let mut next = first.or_else(|| self.spans.available_from(gap.start));
        while let Some(span) = next.filter(|it| it.first < gap.end) {
            let span = self.spans.cut(span.first.max(gap.start)..gap.end);
            self.finish(span, DeliveryState::Archived);
            next = self.spans.available_from(span.end);
        }
        self.advance(now, gap.end, None);
    }

    /// Moves the scan up to `end`, over the records of `run` or over a gap.
    fn advance(&mut self, now: Tick, end: i64, run: Option<&Run>) {
        while self.scanned < end {
            let first = self.scanned;
            let (stored, end) = match self.stored.front() {
                Some(it) if it.first.0 <= first => (Some(*it), end.min(it.last.0 + 1)),
                Some(it) => (None, end.min(it.first.0)),
                None => (None, end),
            };
            let deliveries = stored.map_or(0, |it| it.delivery_count);
            let span =
                Span { first, end, state: State::Available, deliveries, key: None, since_ms: -1 };
            match run {
                _ if stored.is_some_and(|it| it.state == DeliveryState::Archiving) => {
                    self.give_up(span, deliveries < self.rules.delivery_limit);
                }
                Some(run) => self.admit(now, span, run, stored.map_or(0, |it| it.due_ms)),
                None => self.finish(span, DeliveryState::Archived),
            }
            self.scanned = end;
            self.skip_finished();
        }
    }

    fn admit(&mut self, now: Tick, span: Span, run: &Run, backoff_until_ms: i64) {
        let due_ms = if Bug::DelayIgnored.is_planted() { 0 } else { run.due_ms };
        if due_ms > now.wall_ms && span.deliveries == 0 {
            return self.delayed.push(span.first, run.key, due_ms);
        }
        let since_ms = if due_ms > 0 { run.timestamp.max(due_ms) } else { run.timestamp };
        let span = Span { key: run.key, since_ms, ..span };
        // The clock that timed the backoff may have been ahead of this one.
        let left_ms = backoff_until_ms.saturating_sub(now.wall_ms).min(self.pause_ms(&span));
        self.enqueue(now, span, now.monotonic_ms.saturating_add_signed(left_ms));
    }

    /// Moves the scan over stored ranges that need no read.
    pub(super) fn skip_finished(&mut self) {
        while let Some(it) = self.stored.front()
            && (it.last.0 < self.scanned || it.state.is_finished() && it.first.0 <= self.scanned)
        {
            self.scanned = self.scanned.max(it.last.0 + 1);
            self.stored.pop_front();
        }
    }
}
