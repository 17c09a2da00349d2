//! Makes retention wait for the queues of a log.
//!
//! A log does not know its readers. So when a segment has expired, retention asks what they have
//! not finished, and deletes only below that.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ottla_wire::base::Offset;
use parking_lot::Mutex;

use super::Unfinished;

/// What is known about the queues of one log. The log's owner asks, and another actor answers.
#[derive(Debug, Default)]
pub struct QueueHold {
    state: Mutex<State>,
    kept_bytes: AtomicU64,
    dropped_end: AtomicI64,
}

#[derive(Debug, Default)]
struct State {
    inquiry: Inquiry,
    /// The latest answer, if the log has a queue.
    unfinished: Option<Arc<Unfinished>>,
    last_pass: LastPass,
}

/// An answer serves for one check only, because a queue may be created at any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Inquiry {
    #[default]
    None,
    Asked,
    /// Nobody waits for the records below this offset.
    Answered(Offset),
}

/// What the last pass has left. After a restart, one more pass finds that out again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastPass {
    pub(super) end: Offset,
    /// The number of unfinished offsets below `end`.
    pub(super) unfinished: i64,
}

/// What a pass over the log of a queue keeps, and where it reports its end.
pub(super) struct Jobs {
    pub(super) unfinished: Arc<Unfinished>,
    hold: Arc<QueueHold>,
}

impl Jobs {
    pub(super) fn on_pass_completed(&self, end: Offset) {
        let unfinished = self.unfinished.count(Offset::ZERO..end);
        self.hold.state.lock().last_pass = LastPass { end, unfinished };
    }
}

impl QueueHold {
    /// The offset below which retention may now delete records by their age.
    #[must_use]
    pub fn retention_limit(&self) -> Offset {
        match self.state.lock().inquiry {
            Inquiry::Answered(limit) => limit,
            Inquiry::None | Inquiry::Asked => Offset::ZERO,
        }
    }

    /// Ends a retention check that went by `limit`, after which the log may be left with expired
    /// records.
    pub fn on_retention_checked(&self, limit: Offset, has_expired: bool) {
        let mut state = self.state.lock();
        state.inquiry = match state.inquiry {
            _ if !has_expired => {
                state.unfinished = None;
                self.kept_bytes.store(0, Ordering::Relaxed);
                Inquiry::None
            }
            Inquiry::Answered(used) if used == limit => Inquiry::None,
            Inquiry::Answered(newer) => Inquiry::Answered(newer),
            Inquiry::None | Inquiry::Asked => Inquiry::Asked,
        };
    }

    /// Asks for a new answer outside a retention check.
    pub fn ask(&self) {
        self.state.lock().inquiry = Inquiry::Asked;
    }

    /// Whether [`Self::answer`] is wanted.
    #[must_use]
    pub fn is_asking(&self) -> bool {
        self.state.lock().inquiry == Inquiry::Asked
    }

    /// Whether a retention check has to be repeated, because it had no answer.
    #[must_use]
    pub fn is_check_pending(&self) -> bool {
        self.state.lock().inquiry != Inquiry::None
    }

    /// Gives what the log's queues have not finished; `None` if it has no queue. `end` is the high
    /// watermark from before the search for queues, since a newer queue may want later records.
    pub fn answer(&self, end: Offset, unfinished: Option<Unfinished>) {
        let unfinished = unfinished.map(|it| it.union(Unfinished::starting_at(end)));
        let mut state = self.state.lock();
        state.inquiry = Inquiry::Answered(unfinished.as_ref().map_or(end, Unfinished::first));
        if unfinished.is_none() {
            self.kept_bytes.store(0, Ordering::Relaxed);
        }
        state.unfinished = unfinished.map(Arc::new);
    }

    /// Whether the log has expired records and a queue.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.state.lock().unfinished.is_some()
    }

    /// The size of the expired records that are unfinished, when the log was last assessed. Until
    /// a pass has covered a segment, its share is estimated from the number of its records.
    #[inline]
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// The log's [dropped end](ottla_wire::dropped_jobs), for others than its owner.
    #[must_use]
    pub fn dropped_end(&self) -> Offset {
        Offset(self.dropped_end.load(Ordering::Acquire))
    }

    /// Sets [`Self::dropped_end`].
    pub fn set_dropped_end(&self, end: Offset) {
        self.dropped_end.store(end.0, Ordering::Release);
    }

    /// The latest answer with what the last pass has left, if the log has a queue.
    pub(super) fn jobs(self: &Arc<Self>) -> Option<(Jobs, LastPass)> {
        let state = self.state.lock();
        let jobs = Jobs { unfinished: state.unfinished.clone()?, hold: Arc::clone(self) };
        Some((jobs, state.last_pass))
    }

    pub(super) fn set_kept_bytes(&self, bytes: u64) {
        self.kept_bytes.store(bytes, Ordering::Relaxed);
    }
}
