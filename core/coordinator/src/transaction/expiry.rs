//! Aborts transactions that time out, and removes unused transactional ids.
//!
//! Both run on the monotonic clock. The wall clock is read only for the age of a loaded record, so
//! setting it neither aborts a transaction nor keeps one open.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ottla_wire::base::Tick;

use super::coordinator::{Entry, Timer, entries_after};
use super::{
    Transaction, TransactionCoordinator, TransactionRecord, TransactionVersion, TransactionalId,
};
use crate::runtime::Outbox;

/// The timeout that marks a transaction of a two-phase commit, which never times out (KIP-939).
pub(super) const NO_TIMEOUT: i32 = i32::MAX;

/// The most ids that one step of the search for expired ids visits.
const IDS_PER_STEP: usize = 1_000;

/// The longest wait for the first search. Ids must also expire if the coordinator moves more often
/// than the configured interval.
const FIRST_CHECK_MS: u64 = 60_000;

impl TransactionCoordinator {
    /// Arms the timeout of the ongoing transaction of `id`, which has just started or been loaded.
    pub(super) fn start_timeout(&mut self, now: Tick, id: &TransactionalId) {
        let known = self.transaction(id).expect("the transaction is ongoing");
        if self.predates_restore(known.producer.id) {
            let timer = self.timers.insert(now.monotonic_ms, Timer::Timeout(Arc::clone(id)));
            self.set_timer(id, Some(timer));
        } else if known.timeout_ms != NO_TIMEOUT {
            let left = known.deadline_ms().saturating_sub(now.wall_ms).min(known.timeout_ms.into());
            let deadline = now.monotonic_ms + u64::try_from(left).unwrap_or(0);
            let timer = self.timers.insert(deadline, Timer::Timeout(Arc::clone(id)));
            self.set_timer(id, Some(timer));
        }
    }

    pub(super) fn time_out(&mut self, now: Tick, id: &TransactionalId, out: &mut Outbox<Self>) {
        let known = self.transaction(id).expect("the transaction is ongoing");
        if self.predates_restore(known.producer.id) {
            tracing::info!(
                transactional_id = ?id,
                "aborting a transaction that was open at the restore point"
            );
            let aborted = self.force_abort(now, id, TransactionVersion::V2, out);
            return aborted.expect("a record with these partitions has been written before");
        }
        tracing::info!(
            transactional_id = ?id,
            producer_id = %known.producer.id,
            timeout_ms = known.timeout_ms,
            "aborting a transaction that has timed out"
        );
        // The record's time shows that the timeout had passed, even if the clock was set back.
        let now = Tick { wall_ms: now.wall_ms.max(known.deadline_ms()), ..now };
        self.force_abort(now, id, TransactionVersion::V2, out)
            .expect("a record with these partitions has been written before");
        self.stats.timed_out.fetch_add(1, Relaxed);
    }

    pub(super) fn schedule_first_expiry(&mut self, now: Tick) {
        let delay = self.settings.expiration_check_interval_ms.min(FIRST_CHECK_MS);
        self.timers.insert(now.monotonic_ms + delay, Timer::Expiry(None));
    }

    /// Removes the expired ones among the next ids, and schedules the next step.
    pub(super) fn expire_ids(&mut self, now: Tick, after: Option<&str>, out: &mut Outbox<Self>) {
        let mut expired = Vec::new();
        let mut resume_after = None;
        for (count, (id, entry)) in (1..=IDS_PER_STEP).zip(entries_after(&self.entries, after)) {
            if !entry.transaction.state.is_open()
                && self.idle_ms(now, entry) >= self.settings.id_expiration_ms
            {
                expired.push(Arc::clone(id));
            }
            if count == IDS_PER_STEP {
                resume_after = Some(Arc::clone(id));
            }
        }
        let known = expired.iter().filter_map(|id| self.transaction(id));
        self.forget(now, known.flat_map(Transaction::producer_ids).max(), out);
        for transactional_id in expired {
            tracing::debug!(?transactional_id, "removing an expired transactional id");
            out.apply(self, TransactionRecord::new(transactional_id, None))
                .expect("a record with this key has been written before");
        }
        let delay = match resume_after {
            Some(_) => 1,
            None => self.settings.expiration_check_interval_ms,
        };
        self.timers.insert(now.monotonic_ms + delay, Timer::Expiry(resume_after));
    }

    /// The time since the last record of an id.
    fn idle_ms(&self, now: Tick, entry: &Entry) -> u64 {
        if let Some(written_at) = entry.written_at {
            return now.monotonic_ms - written_at;
        }
        let before_load = self.loaded_at.wall_ms.saturating_sub(entry.transaction.updated_ms);
        u64::try_from(before_load).unwrap_or(0) + (now.monotonic_ms - self.loaded_at.monotonic_ms)
    }
}
