//! The state of a share partition, its timers, and what it stores.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_wire::base::{HashMap, Offset, Tick};

use super::delayed::Delayed;
use super::member::{Holding, WaitingSuspects};
use super::spans::{Span, Spans, State};
use super::{Exits, Holder, QueueStatistics, Reason, Slot};
use crate::share_state::{DeliveryState, StateRange};

/// The number of spans at which no further record is taken into circulation.
pub(super) const MAX_SPANS: usize = 50_000;

/// The number of available spans at which due records stay in their compact form.
const MAX_AVAILABLE: usize = 4_096;

/// The memory of a span with its index entries, and of a delayed record.
const SPAN_BYTES: usize = 176;
const DELAYED_BYTES: usize = 20;

/// The settings of a share group that may change while records are in flight.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// How long a lock lasts.
    pub lock_ms: u64,
    /// Whether locks can be renewed.
    pub allows_renewal: bool,
    /// The most deliveries of a record.
    pub delivery_limit: i16,
    /// The number of locked records at which acquisition stops.
    pub max_locks: i64,
    /// The pause after the first delivery, which doubles with each further one; 0 for none.
    pub backoff_ms: i64,
    /// The longest pause.
    pub backoff_max_ms: i64,
    /// The number of delayed records at which the scan stops.
    pub max_delayed: usize,
    /// The age at which the topic deletes a record whether or not it is finished.
    pub max_age_ms: Option<i64>,
    /// Whether a record needs a dead letter before it is archived.
    pub has_dead_letters: bool,
    /// The memory at which the scan stops.
    pub max_bytes: usize,
    /// When this broker delivers records that may crash their worker.
    pub slot: Slot,
}

/// What one write stores.
#[derive(Debug, Default)]
pub struct Changes {
    /// The new start offset.
    pub start_offset: Offset,
    /// The changed ranges from there on.
    pub ranges: Vec<StateRange>,
    /// The keys of finished records. They stay blocked until the write is committed, or a failover
    /// could deliver a record again after its successor.
    pub(super) keys: Vec<NonZeroU32>,
    /// The records that the write finishes.
    pub exits: Exits,
}

/// The delivery state of one share partition, on its leader.
#[derive(Debug)]
pub struct SharePartition {
    /// The group's current settings.
    pub rules: Rules,
    /// Every earlier offset is in `spans`, in `delayed`, or finished.
    pub(super) scanned: i64,
    /// The loaded ranges that the scan has not passed yet.
    pub(super) stored: VecDeque<StateRange>,
    /// The last loaded offset that waits for its dead letter, or -1.
    pub(super) last_stored_letter: i64,
    pub(super) spans: Spans,
    pub(super) delayed: Delayed,
    /// For each key that a record occupies, the offsets that are blocked behind it.
    pub(super) keys: HashMap<NonZeroU32, VecDeque<i64>>,
    /// The changes since the last write, and that write's start offset.
    pub(super) unwritten: Changes,
    /// The members that have locks.
    pub(super) holdings: BTreeMap<Holder, Holding>,
    pub(super) waiting_suspects: Arc<WaitingSuspects>,
    /// The log has deleted all earlier records, and none of them waits for a delivery.
    pub(super) purged: i64,
}

impl SharePartition {
    /// Resumes from a stored state, whose ranges are ascending and not below its start offset.
    #[must_use]
    pub fn new(rules: Rules, start_offset: Offset, ranges: Vec<StateRange>) -> Self {
        let letter = ranges.iter().rfind(|it| it.state == DeliveryState::Archiving);
        let mut this = Self {
            rules,
            scanned: start_offset.0,
            last_stored_letter: letter.map_or(-1, |it| it.last.0),
            stored: ranges.into(),
            spans: Spans::default(),
            delayed: Delayed::default(),
            keys: HashMap::default(),
            holdings: BTreeMap::new(),
            waiting_suspects: Arc::default(),
            purged: 0,
            unwritten: Changes { start_offset, ..Changes::default() },
        };
        this.skip_finished();
        this
    }

    /// The first unfinished offset.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        let firsts = [self.spans.iter().next().map(|it| it.first), self.delayed.first_offset()];
        Offset(firsts.into_iter().flatten().min().unwrap_or(self.scanned))
    }

    /// Expires locks, and makes the records available that are due.
    pub fn on_time(&mut self, now: Tick) {
        while let Some(&(until_ms, first)) = self.spans.index().expiries.first()
            && until_ms <= now.monotonic_ms
        {
            let span = self.spans.remove(first);
            self.on_lock_expired(now, span);
        }
        while let Some(&(until_ms, first)) = self.spans.index().backoffs.first()
            && until_ms <= now.monotonic_ms
        {
            let span = self.spans.remove(first);
            self.schedule(now, span, until_ms);
        }
        while self.takes_due_records()
            && let Some(span) = self.delayed.pop_due(now.wall_ms)
        {
            self.enqueue(now, span, 0);
        }
    }

    fn takes_due_records(&self) -> bool {
        self.spans.index().available.len() < MAX_AVAILABLE
            && self.spans.iter().len() < MAX_SPANS.min(self.rules.max_bytes / SPAN_BYTES)
    }

    /// The estimated memory of the records that have been scanned.
    #[must_use]
    pub fn scanned_bytes(&self) -> usize {
        self.spans.iter().len() * SPAN_BYTES + self.delayed.len() * DELAYED_BYTES
    }

    /// The estimated memory of the whole state.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.scanned_bytes() + self.stored.len() * size_of::<StateRange>()
    }

    /// The monotonic time at which [`Self::on_time`] has work, unless the wall clock is set.
    #[must_use]
    pub fn next_deadline(&self, now: Tick) -> Option<u64> {
        let index = self.spans.index();
        let delayed = self.delayed.next_due_ms().filter(|_| self.takes_due_records());
        let wait_ms = delayed.map(|it| it.saturating_sub(now.wall_ms).max(0).cast_unsigned());
        let due = wait_ms.map(|wait_ms| now.monotonic_ms.saturating_add(wait_ms));
        let timers = [index.backoffs.first(), index.expiries.first()];
        timers.into_iter().flatten().map(|it| it.0).chain(due).min()
    }

    /// Takes records into circulation from the monotonic `until_ms`, behind others with their key.
    pub(super) fn enqueue(&mut self, now: Tick, span: Span, until_ms: u64) {
        if let Some(key) = span.key {
            if let Some(blocked) = self.keys.get_mut(&key) {
                blocked.push_back(span.first);
                return self.spans.insert(Span { state: State::Blocked { until_ms }, ..span });
            }
            self.keys.insert(key, VecDeque::new());
        }
        self.schedule(now, span, until_ms);
    }

    pub(super) fn schedule(&mut self, now: Tick, span: Span, until_ms: u64) {
        self.purged = self.purged.min(span.first);
        let waits = until_ms > now.monotonic_ms;
        let state = if waits { State::Backoff { until_ms } } else { State::Available };
        self.spans.insert(Span { state, ..span });
    }

    /// The backoff after the last delivery of `span`.
    pub(super) fn pause_ms(&self, span: &Span) -> i64 {
        let Rules { backoff_ms, backoff_max_ms, .. } = self.rules;
        backoff_ms.saturating_mul(1 << (span.deliveries - 1).clamp(0, 32)).min(backoff_max_ms)
    }

    /// Ends a delivery that has failed.
    pub(super) fn retry(&mut self, now: Tick, span: Span) {
        if span.deliveries >= self.rules.delivery_limit {
            return self.give_up(span, Reason::DeliveryLimit);
        }
        let pause_ms = self.pause_ms(&span);
        // Only the wall clock means anything to the next leader.
        let due_ms = if pause_ms > 0 { now.wall_ms + pause_ms } else { 0 };
        self.store(span, DeliveryState::Available, due_ms);
        self.schedule(now, span, now.monotonic_ms.saturating_add_signed(pause_ms));
    }

    pub(super) fn store(&mut self, span: Span, state: DeliveryState, due_ms: i64) {
        let (first, last) = (Offset(span.first), Offset(span.end - 1));
        let range = StateRange { first, last, state, delivery_count: span.deliveries, due_ms };
        match self.unwritten.ranges.last_mut() {
            Some(it) if range == (StateRange { first: it.last.plus(1), last, ..*it }) => {
                it.last = last;
            }
            _ => self.unwritten.ranges.push(range),
        }
    }

    /// Takes what has changed since the last call. The caller writes it until that succeeds.
    pub fn take_changes(&mut self) -> Option<Changes> {
        let start_offset = self.start_offset();
        if self.unwritten.ranges.is_empty() && self.unwritten.start_offset == start_offset {
            return None;
        }
        let none = Changes { start_offset, ..Changes::default() };
        let mut changes = std::mem::replace(&mut self.unwritten, none);
        changes.ranges.retain(|range| range.last >= start_offset);
        Some(Changes { start_offset, ..changes })
    }

    /// Passes the keys of the records that `changes` finished on to their next records.
    pub fn on_committed(&mut self, now: Tick, changes: Changes) {
        for key in changes.keys {
            let Some(next) = self.keys.get_mut(&key).and_then(VecDeque::pop_front) else {
                self.keys.remove(&key);
                continue;
            };
            let span = self.spans.remove(next);
            let State::Blocked { until_ms } = span.state else { panic!("{span:?} is not blocked") };
            self.schedule(now, span, until_ms);
        }
    }

    /// Whether no record is locked or waits for its dead letter.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.spans.index().acquired == 0 && self.spans.index().archiving.is_empty()
    }

    /// The figures that follow from the state.
    #[must_use]
    pub fn statistics(&self, now: Tick, high_watermark: Offset) -> QueueStatistics {
        let finished = self.stored.iter().filter(|it| it.state.is_finished());
        let finished: i64 = finished.map(|it| it.last.0 - it.first.0 + 1).sum();
        let mut all = QueueStatistics {
            depth: (high_watermark.0 - self.scanned - finished).max(0) + self.delayed.len() as i64,
            in_flight: self.spans.index().acquired,
            delayed: self.delayed.count_after(now.wall_ms) as i64,
            is_stalled: self.is_stalled(high_watermark),
            ..QueueStatistics::default()
        };
        for range in &self.stored {
            let count = range.last.0 + 1 - range.first.0.max(self.scanned);
            match range.state {
                DeliveryState::Available if range.due_ms > now.wall_ms => all.delayed += count,
                DeliveryState::Archiving => all.dead_letters_pending += count,
                _ => {}
            }
        }
        for span in self.spans.iter() {
            all.depth += span.len();
            match span.state {
                State::Backoff { .. } => all.delayed += span.len(),
                State::Archiving(_) => all.dead_letters_pending += span.len(),
                _ if span.since_ms < 0 => {}
                _ => all.oldest_ms = Some(span.since_ms.min(all.oldest_ms.unwrap_or(i64::MAX))),
            }
        }
        all
    }

    /// Checks every invariant, in time proportional to the state.
    ///
    /// # Panics
    /// An invariant is broken.
    pub fn validate(&self) {
        self.spans.validate(self.scanned);
        for offset in self.delayed.validate() {
            assert!(offset < self.scanned && self.spans.containing(offset).is_none());
        }
        assert!(self.stored.iter().all(|it| it.last.0 >= self.scanned));
        assert!(self.unwritten.start_offset <= self.start_offset(), "the start offset fell");
        assert!(self.holdings.keys().all(|it| self.spans.index().newest_lock(*it).is_some()));
        let mut owners = HashMap::default();
        for (key, span) in self.spans.iter().filter_map(|span| Some((span.key?, span))) {
            let is_blocked = matches!(span.state, State::Blocked { .. });
            assert_eq!(self.keys[&key].contains(&span.first), is_blocked, "{span:?}");
            assert!(is_blocked || owners.insert(key, span).is_none(), "{span:?} shares its key");
        }
        let blocked: usize = self.keys.values().map(VecDeque::len).sum();
        assert_eq!(blocked as i64, self.spans.index().blocked);
    }
}
