//! Decides what to read from the log, and merges what was read with the stored state.

use std::num::NonZeroU32;
use std::ops::Range;

use ottla_wire::base::{Bug, Offset, Tick};

use super::exits::Exit;
use super::machine::MAX_SPANS;
use super::spans::Span;
use super::{Reason, SharePartition};
use crate::share_state::DeliveryState;

/// Consecutive records to deliver. One with a key or a delivery time is a run by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The records' offsets.
    pub offsets: Range<i64>,
    /// The timestamp of the first.
    pub timestamp: i64,
    /// The Unix time in milliseconds before which the record is not delivered, 0, or
    /// [`Self::MALFORMED_TIME`].
    pub due_ms: i64,
    /// The hash of the key, if the group orders by key. Keys that collide share one order.
    pub key: Option<NonZeroU32>,
}

impl Run {
    /// The [`Self::due_ms`] of a record whose header is not a time.
    pub const MALFORMED_TIME: i64 = -1;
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

/// The longest delay: a year, with room for a reminder that is set somewhat earlier.
const MAX_DELAY_MS: i64 = 400 * 86_400_000;

/// The most unfinished records that are scanned for statistics.
const SAMPLE: i64 = 1_000;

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

    /// What must be scanned for the oldest record's age, and the exact figures of a short queue.
    #[must_use]
    pub fn wanted_for_statistics(&self, limit: Offset) -> Option<Wanted> {
        let in_spans: i64 = self.spans.iter().take(SAMPLE as usize).map(Span::len).sum();
        if !self.is_at_rest() || in_spans + self.delayed.len() as i64 >= SAMPLE {
            return None;
        }
        let wanted = self.wanted(self.scanned, Offset(limit.0.min(self.scanned + SAMPLE)))?;
        Some(Wanted { is_sparse: true, ..wanted })
    }

    /// Whether so many records wait that the scan has stopped.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.spans.iter().len() >= MAX_SPANS
            || self.delayed.len() >= self.rules.max_delayed.max(1)
            || self.scanned_bytes() >= self.rules.max_bytes
    }

    /// Whether no record is available although the scan has stopped short of `limit`.
    #[must_use]
    pub fn is_stalled(&self, limit: Offset) -> bool {
        self.scanned < limit.0 && self.spans.index().available.is_empty() && self.is_full()
    }

    /// Takes in the result of a read that [`Self::wanted`] asked for.
    pub fn on_scan(&mut self, now: Tick, scan: &Scan) {
        assert!(scan.offsets.start <= self.scanned, "the scan has skipped offsets");
        let mut at = scan.offsets.start;
        for run in &scan.runs {
            // A scan may pass the limit, or each finished record would cause another read.
            if at >= self.scanned && self.scanned_bytes() / 2 >= self.rules.max_bytes {
                return;
            }
            self.on_gap(now, at..run.offsets.start);
            self.advance(now, run.offsets.end, Some(run));
            at = run.offsets.end;
        }
        self.on_gap(now, at..scan.offsets.end);
        if self.stored.capacity() > 4 * self.stored.len() {
            self.stored.shrink_to_fit();
        }
    }

    fn on_gap(&mut self, now: Tick, gap: Range<i64>) {
        if gap.is_empty() {
            return;
        }
        self.drop_deleted(gap.clone());
        self.advance(now, gap.end, None);
    }

    /// Moves the scan up to `end`, over the records of `run` or over a gap.
    pub(super) fn advance(&mut self, now: Tick, end: i64, run: Option<&Run>) {
        while self.scanned < end {
            let first = self.scanned;
            let (stored, end) = match self.stored.front() {
                Some(it) if it.first.0 <= first => (Some(*it), end.min(it.last.0 + 1)),
                Some(it) => (None, end.min(it.first.0)),
                None => (None, end),
            };
            let deliveries = stored.map_or(0, |it| it.delivery_count);
            let span = Span { deliveries, ..Span::new(first..end) };
            match run {
                _ if stored.is_some_and(|it| it.state == DeliveryState::Archiving) => {
                    // The reason is not stored.
                    let reason = match deliveries {
                        0 if run.is_some() => Reason::InvalidDelay,
                        0 => Reason::Deleted,
                        _ if deliveries < self.rules.delivery_limit => Reason::Rejected,
                        _ => Reason::DeliveryLimit,
                    };
                    self.give_up(span, reason);
                }
                Some(run) => self.admit(now, span, run, stored.map_or(0, |it| it.due_ms)),
                None if deliveries > 0 || first < self.purged => {
                    self.exit(span, Exit::Dropped(Reason::Deleted));
                }
                None => self.exit(span, Exit::Skipped),
            }
            self.scanned = end;
            self.skip_finished();
        }
    }

    fn admit(&mut self, now: Tick, span: Span, run: &Run, backoff_until_ms: i64) {
        let due_ms = if Bug::DelayIgnored.is_planted() { 0 } else { run.due_ms };
        // Without a dead letter the record would be lost, so it then waits or runs as it can.
        if span.deliveries == 0 && self.rules.has_dead_letters && !self.can_wait_for(now, run) {
            return self.give_up(span, Reason::InvalidDelay);
        }
        if due_ms > now.wall_ms && span.deliveries == 0 {
            return self.delayed.push(span.first, run.key, due_ms);
        }
        let since_ms = if due_ms > 0 { run.timestamp.max(due_ms) } else { run.timestamp };
        let span = Span { key: run.key, since_ms, ..span };
        // The clock that timed the backoff may have been ahead of this one.
        let left_ms = backoff_until_ms.saturating_sub(now.wall_ms).min(self.pause_ms(&span));
        self.enqueue(now, span, now.monotonic_ms.saturating_add_signed(left_ms));
    }

    /// Whether the record's time of delivery is valid, and the topic keeps the record until then.
    fn can_wait_for(&self, now: Tick, run: &Run) -> bool {
        let written_ms = if run.timestamp < 0 { now.wall_ms } else { run.timestamp };
        let kept_until_ms =
            self.rules.max_age_ms.map_or(i64::MAX, |age_ms| written_ms.saturating_add(age_ms));
        let latest_ms = kept_until_ms.clamp(now.wall_ms, now.wall_ms.saturating_add(MAX_DELAY_MS));
        (0..=latest_ms).contains(&run.due_ms)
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
