//! Locks records for a fetch.
//!
//! Clients acknowledge an acquired offset that the response lacks as a gap, which would lose the
//! record. So a record is locked only after its batch has been fitted into the response.

use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::messages::share_fetch_response::AcquiredRecords;
use ottla_wire::base::Tick;

use super::SharePartition;
use super::member::{Activity, Holding, MIN_WAIT_MS, Member};
use super::spans::{Holder, Span, State};

/// How long other records pass one that waits for the end of an exclusive delivery.
const EXCLUSIVE_RETRY_MS: u64 = 100;

/// Where a batch is, in the log and among the bytes that were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchExtent {
    /// The batch's offsets.
    pub offsets: Range<i64>,
    /// The batch's bytes.
    pub bytes: Range<u32>,
}

/// What a response still has room for, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The number of records.
    pub records: i64,
    /// The bytes of batches.
    pub bytes: u32,
    /// Whether the response has no batch yet. The first one may have any size.
    pub is_empty: bool,
}

/// The result of an acquisition, in ascending order.
#[derive(Debug, Default)]
pub struct Acquired {
    /// The locked records.
    pub records: Vec<AcquiredRecords>,
    /// The bytes of their batches.
    pub bytes: Vec<Range<u32>>,
    /// The offset after the last of those batches.
    pub end: i64,
}

impl Acquired {
    fn add_batch(&mut self, batch: &BatchExtent) {
        self.end = batch.offsets.end;
        match self.bytes.last_mut() {
            Some(last) if last.end == batch.bytes.start => last.end = batch.bytes.end,
            _ => self.bytes.push(batch.bytes.clone()),
        }
    }

    fn add_records(&mut self, span: &Span) {
        let first_offset = span.first;
        let last_offset = span.end - 1;
        let delivery_count = span.deliveries.saturating_add(span.history.excused.into());
        match self.records.last_mut() {
            Some(it) if (it.last_offset + 1, it.delivery_count) == (span.first, delivery_count) => {
                it.last_offset = last_offset;
            }
            _ => self.records.push(
                AcquiredRecords::default()
                    .with_first_offset(first_offset)
                    .with_last_offset(last_offset)
                    .with_delivery_count(delivery_count),
            ),
        }
    }
}

impl SharePartition {
    /// Locks the available records from `from` on, for as long as they are in `batches` and fit.
    pub fn acquire(
        &mut self,
        now: Tick,
        member: &Arc<Member>,
        from: i64,
        batches: &[BatchExtent],
        budget: &mut Budget,
    ) -> Acquired {
        let mut activity = member.activity();
        let mut acquired = Acquired::default();
        let mut is_isolating = false;
        while budget.records > 0
            && let Some(span) = self.spans.available_from(from)
        {
            let batches = &batches[batches.partition_point(|it| it.offsets.end <= span.first)..];
            let Some(batch) = batches.first().filter(|it| it.offsets.start <= span.first) else {
                break;
            };
            if self.needs_slot(span.history)
                && let wait_ms @ 1.. = self.rules.slot.wait_ms(now)
            {
                self.spans.remove(span.first);
                self.schedule(now, span, now.monotonic_ms + wait_ms);
                continue;
            }
            let mut exclusive = None;
            if span.history.is_exclusive() && activity.locks.exclusive.is_none() {
                exclusive = member.host.try_exclusive(now.monotonic_ms);
                if exclusive.is_none() {
                    self.spans.remove(span.first);
                    self.schedule(now, span, now.monotonic_ms + EXCLUSIVE_RETRY_MS);
                    continue;
                }
            }
            if !self.admits(now, &mut activity, &span) {
                break;
            }
            let limits = [self.suspect_limit(&span, batch), span.history.response_limit()];
            match limits.into_iter().flatten().min() {
                Some(limit) if budget.is_empty => {
                    budget.records = budget.records.min(limit);
                    is_isolating = true;
                }
                Some(2..) if is_isolating => {}
                None if !is_isolating => {}
                _ => break,
            }
            let end = self.fit(&span, batches, budget, &mut acquired);
            if end == span.first {
                break;
            }
            let span = self.spans.cut(span.first..end);
            let span = Span { deliveries: span.deliveries.saturating_add(1), ..span };
            acquired.add_records(&span);
            self.lock(now, member.holder, span);
            self.holdings
                .entry(member.holder)
                .or_insert_with(|| Holding::new(member, &mut activity));
            let locks = &mut activity.locks;
            locks.acquired += span.len();
            locks.acquired_at_ms = now.monotonic_ms;
            locks.has_fetched = false;
            if span.history.needs_isolation() {
                locks.is_isolated = locks.acquired == 1;
                locks.exclusive = exclusive.filter(|_| locks.is_isolated);
                if self.spans.available_from(0).is_none_or(|next| !next.history.needs_isolation()) {
                    self.waiting_suspects = Arc::default();
                }
            }
        }
        if is_isolating {
            budget.records = 0;
        }
        acquired
    }

    /// Whether a member may get `span` now. For a record that runs alone, it must first finish
    /// its others, unless it renews their locks.
    fn admits(&self, now: Tick, activity: &mut Activity, span: &Span) -> bool {
        if span.history.needs_isolation()
            && activity.locks.acquired > 0
            && activity.drain_deadline_ms().is_none()
        {
            let until_ms = now.monotonic_ms + self.rules.lock_ms;
            activity.locks.draining = Some((Arc::downgrade(&self.waiting_suspects), until_ms));
        }
        // A new member is likely to get records from all brokers at once.
        let is_too_new = activity.fetches <= 1 && self.needs_slot(span.history);
        !is_too_new && !activity.is_withheld(now.monotonic_ms)
    }

    /// Adds the batches of as much of `span` as fits to the response, and returns that part's end.
    fn fit(
        &self,
        span: &Span,
        batches: &[BatchExtent],
        budget: &mut Budget,
        acquired: &mut Acquired,
    ) -> i64 {
        let room = budget.records.min(self.rules.max_locks - self.spans.index().acquired).max(0);
        let limit = span.end.min(span.first + room);
        let mut end = span.first;
        for batch in batches {
            if end == limit || batch.offsets.start > end {
                break;
            }
            if batch.offsets.end > acquired.end {
                let size = batch.bytes.end - batch.bytes.start;
                if size > budget.bytes && !budget.is_empty {
                    break;
                }
                (budget.bytes, budget.is_empty) = (budget.bytes.saturating_sub(size), false);
                acquired.add_batch(batch);
            }
            end = limit.min(batch.offsets.end);
        }
        budget.records -= end - span.first;
        end
    }

    /// The most records in a response with `span`, if one may make a member release them all.
    /// The number halves with each delivery, and the last delivery is of one record alone.
    fn suspect_limit(&self, span: &Span, batch: &BatchExtent) -> Option<i64> {
        let limit = self.rules.delivery_limit;
        let excess = span.deliveries - (limit - limit / 2).max(2);
        let size = span.len().max(batch.offsets.end - batch.offsets.start);
        (excess >= 0).then(|| match span.deliveries >= limit - 1 {
            true => 1,
            false => (size >> (excess + 1).min(32)).max(1),
        })
    }

    pub(super) fn lock(&mut self, now: Tick, holder: Holder, span: Span) {
        let until_ms = now.monotonic_ms + self.rules.lock_ms;
        self.spans.insert(Span {
            state: State::Acquired { holder, until_ms, is_extended: false },
            ..span
        });
    }

    /// Whether records may be waiting for the acknowledgement of others.
    #[must_use]
    pub fn awaits_acknowledgements(&self) -> bool {
        self.spans.index().blocked > 0 || self.spans.index().acquired >= self.rules.max_locks
    }

    /// How long a fetch may hold up the acknowledgements of `holder`, if it has any locks. The wait
    /// grows with their age, so a long job causes few empty responses.
    #[must_use]
    pub fn short_wait_ms(&self, now: Tick, holder: Holder) -> Option<u64> {
        let (until_ms, _) = self.spans.index().newest_lock(holder)?;
        let age_ms = (now.monotonic_ms + self.rules.lock_ms).saturating_sub(until_ms);
        Some(MIN_WAIT_MS.max(age_ms / 2))
    }
}
