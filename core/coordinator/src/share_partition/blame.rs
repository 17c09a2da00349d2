//! Decides whether a delivery that ends without an acknowledgement counts against its record.
//!
//! Clients prefetch and acknowledge in batches, so a lost lock does not show which record was
//! running. It counts only for a record that its member held alone. The others become suspects,
//! which travel in small groups and then alone, until the cause has shown itself.
//!
//! A broker does not see what a member holds on other brokers. So brokers deliver the strongest
//! suspects in separate time slots, or two that have failed together would go on doing so.

use ottla_wire::base::Tick;

use super::SharePartition;
use super::spans::{Holder, Span, State};

/// The most records in a response that have lost one lock.
const SMALL_GROUP: i64 = 16;
/// The number of lost locks from which a record travels alone.
const LOSSES_TO_ISOLATE: u8 = 2;
/// How often a record gets the benefit of the doubt. It must end, because an exception in a job
/// also closes its consumer cleanly, a crash may come before the client's next fetch, and a member
/// that renews other locks may never hold the record alone.
const MAX_DOUBTS: u8 = 10;
/// The same for closes with the record alone in a prefetch buffer. Only a job that fails at once
/// can close its consumer before the next fetch.
const MAX_BUFFERED_CLOSES: u8 = 30;

/// The length of a slot, and of the part in which records are delivered. The rest outlasts a
/// default fetch, which a member may have sent before it got another broker's suspect.
const SLOT_MS: i64 = 1_300;
const SLOT_OPEN_MS: i64 = 700;
/// In a larger cluster brokers share slots, which bounds the wait.
const MAX_SLOTS: usize = 8;

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// Its member has closed or replaced it.
    Closed,
    /// Its connection was lost, as after a crash.
    Disconnected,
    /// The broker has ended it.
    Interrupted,
}

/// This broker's position among all brokers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slot {
    /// The number of brokers with a lower id.
    pub index: usize,
    /// The number of brokers.
    pub count: usize,
}

impl Slot {
    /// The time until the slot opens; 0 while it is open.
    pub(super) fn wait_ms(self, now: Tick) -> u64 {
        let cycle_ms = SLOT_MS * self.count.clamp(1, MAX_SLOTS) as i64;
        let start_ms = SLOT_MS * (self.index % MAX_SLOTS) as i64;
        match (now.wall_ms - start_ms).rem_euclid(cycle_ms) {
            ..SLOT_OPEN_MS => 0,
            passed_ms => (cycle_ms - passed_ms).cast_unsigned(),
        }
    }
}

/// The deliveries of a record that had no acknowledgement. They are not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    /// The locks that have expired, or were lost with their connection.
    losses: u8,
    /// Those losses that do not count. Clients see them in the delivery count all the same, which
    /// tells them that the job may have run.
    pub(super) excused: u8,
    /// Those losses that came with the loss of a connection.
    crashes: u8,
    closes: u8,
}

impl History {
    pub(super) fn needs_isolation(self) -> bool {
        self.losses >= LOSSES_TO_ISOLATE
    }

    fn has_lost_alone(self) -> bool {
        self.losses > self.excused.min(LOSSES_TO_ISOLATE)
    }

    /// Whether the record must not run on one host with another of its kind.
    pub(super) fn is_exclusive(self) -> bool {
        self.crashes >= LOSSES_TO_ISOLATE && self.has_lost_alone()
    }

    /// The most records in a response with this one.
    pub(super) fn response_limit(self) -> Option<i64> {
        (self.losses > 0).then_some(if self.needs_isolation() { 1 } else { SMALL_GROUP })
    }
}

impl SharePartition {
    /// Releases all records of a session that has ended.
    pub fn release(&mut self, now: Tick, holder: Holder, end: SessionEnd) {
        while let Some((_, first)) = self.spans.index().newest_lock(holder) {
            let mut span = self.spans.remove(first);
            match end {
                SessionEnd::Closed => self.on_closed(now, holder, span),
                SessionEnd::Disconnected => {
                    span.history.crashes = span.history.crashes.saturating_add(1);
                    self.on_lock_lost(now, holder, span);
                }
                SessionEnd::Interrupted => self.undo_delivery(now, span),
            }
        }
        self.on_unlocked(holder);
    }

    pub(super) fn on_closed(&mut self, now: Tick, holder: Holder, mut span: Span) {
        // A closing client waits for its last fetch, so even a recent response may be unread.
        let is_buffered = {
            let activity = self.holdings[&holder].0.activity();
            activity.locks.acquired == 1 && activity.has_not_prefetched()
        };
        let free_closes = if is_buffered { MAX_BUFFERED_CLOSES } else { MAX_DOUBTS };
        if span.history.closes >= free_closes {
            return self.on_lock_lost(now, holder, span);
        }
        span.history.closes += 1;
        self.undo_delivery(now, span);
    }

    /// Ends a lock, unless a quota has taken some of its time. Then it starts again, but only once:
    /// a member that is always throttled must not keep a hung job.
    pub(super) fn on_lock_expired(&mut self, now: Tick, span: Span) {
        let State::Acquired { holder, is_extended, .. } = span.state else {
            panic!("{span:?} is not locked")
        };
        let until_ms = self.holdings[&holder].0.activity().throttled_until_ms + self.rules.lock_ms;
        if until_ms > now.monotonic_ms.max(self.rules.lock_ms) && !is_extended {
            let state = State::Acquired { holder, until_ms, is_extended: true };
            return self.spans.insert(Span { state, ..span });
        }
        self.on_lock_lost(now, holder, span);
        self.on_unlocked(holder);
    }

    fn on_lock_lost(&mut self, now: Tick, holder: Holder, mut span: Span) {
        let is_at_fault = self.is_at_fault(now, holder, &span);
        span.history.losses = span.history.losses.saturating_add(1);
        if is_at_fault {
            return self.retry(now, span);
        }
        span.history.excused = span.history.excused.saturating_add(1);
        self.undo_delivery(now, span);
    }

    fn is_at_fault(&self, now: Tick, holder: Holder, span: &Span) -> bool {
        let activity = self.holdings[&holder].0.activity();
        // The other brokers isolate their suspects from the same crashes at the same time.
        let lacked_slot =
            self.rules.slot.count > 1 && span.history.losses > 0 && !self.needs_slot(span.history);
        let is_doubtful = lacked_slot || activity.cannot_acknowledge(now.monotonic_ms);
        activity.locks.acquired == 1 && !is_doubtful || span.history.losses >= MAX_DOUBTS
    }

    /// Whether a record has lost a lock while it was alone on this broker, and there are others.
    pub(super) fn needs_slot(&self, history: History) -> bool {
        self.rules.slot.count > 1 && history.has_lost_alone()
    }

    fn undo_delivery(&mut self, now: Tick, span: Span) {
        self.schedule(now, Span { deliveries: span.deliveries - 1, ..span }, 0);
    }

    pub(super) fn on_unlocked(&mut self, holder: Holder) {
        if self.spans.index().newest_lock(holder).is_none() {
            self.holdings.remove(&holder);
        }
    }

    /// Whether unloading would forget deliveries that may have crashed their workers.
    #[must_use]
    pub fn has_suspects(&self) -> bool {
        self.spans.iter().any(|span| span.history != History::default())
    }
}
