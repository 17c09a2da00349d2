//! What the share partitions of one broker know together about the member behind a session.
//!
//! Times are monotonic milliseconds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::{ExclusiveDelivery, Holder, Host};

/// The shortest wait of a fetch that holds up its member's acknowledgements.
pub(super) const MIN_WAIT_MS: u64 = 2;
/// The time within which a prefetching client fetches again once its application has the records.
const PREFETCH_MS: u64 = 100;
/// The shortest time between two announcements of a member's backlog, and how long one holds.
const ANNOUNCE_INTERVAL_MS: u64 = 1_000;
const BACKLOG_MS: u64 = 2_500;
/// The wait on each of several brokers with a backlog. Without one, their member would spin.
const BACKLOG_WAIT_MS: u64 = 20;

/// When a client fetches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FetchStyle {
    /// From all brokers, when its application wants records.
    #[default]
    Parallel,
    /// From one broker after another: librdkafka, and Java with `record_limit`.
    RoundRobin,
    /// From each broker as soon as its application has taken the last response: franz-go. When it
    /// closes, it releases the remaining records itself.
    Prefetching,
}

/// The member of one share session.
#[derive(Debug)]
pub struct Member {
    /// Names the member in its locks.
    pub holder: Holder,
    /// Where the member runs.
    pub host: Arc<Host>,
    activity: Mutex<Activity>,
}

#[derive(Debug, Default)]
pub(super) struct Activity {
    style: FetchStyle,
    pub(super) fetches: u64,
    /// The number of partitions in which the member has locks.
    partitions: usize,
    pub(super) locks: Locks,
    pub(super) throttled_until_ms: u64,
    /// When this broker last told the others that it has a backlog for the member.
    announced_at_ms: Option<u64>,
    /// Until when another broker has a backlog. The first fetch after that time clears it.
    backlog_elsewhere_until_ms: Option<u64>,
}

/// What has happened since the member last had no locks.
#[derive(Debug, Default)]
pub(super) struct Locks {
    /// The number of records that it has acquired.
    pub(super) acquired: i64,
    pub(super) acquired_at_ms: u64,
    /// Whether it has fetched since then.
    pub(super) has_fetched: bool,
    /// Whether it runs a suspect record alone.
    pub(super) is_isolated: bool,
    /// The suspects for which it is to finish its records, and until when they wait for that.
    pub(super) draining: Option<(Weak<WaitingSuspects>, u64)>,
    pub(super) exclusive: Option<Arc<ExclusiveDelivery>>,
}

/// Replaced by a share partition when it has delivered the suspects that were waiting.
#[derive(Debug, Default)]
pub(super) struct WaitingSuspects;

impl Activity {
    /// Whether the member gets no further records, so that a suspect record can run alone.
    pub(super) fn is_withheld(&self, now_ms: u64) -> bool {
        self.locks.is_isolated || self.drain_deadline_ms().is_some_and(|until_ms| now_ms < until_ms)
    }

    pub(super) fn drain_deadline_ms(&self) -> Option<u64> {
        let (suspects, until_ms) = self.locks.draining.as_ref()?;
        (suspects.strong_count() > 0).then_some(*until_ms)
    }

    /// Whether a prefetching client has not yet shown that its application has the last response.
    pub(super) fn has_not_prefetched(&self) -> bool {
        self.style == FetchStyle::Prefetching && !self.locks.has_fetched
    }

    /// Whether the last response is probably still in the client's buffer, or a quota holds up its
    /// acknowledgement.
    pub(super) fn cannot_acknowledge(&self, now_ms: u64) -> bool {
        let is_buffered =
            self.has_not_prefetched() && now_ms >= self.locks.acquired_at_ms + PREFETCH_MS;
        is_buffered || now_ms < self.throttled_until_ms
    }
}

impl Member {
    pub(super) fn new(holder: Holder, host: Arc<Host>) -> Arc<Self> {
        Arc::new(Self { holder, host, activity: Mutex::default() })
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        // A partition that panics gives up its locks, which leaves the rest consistent.
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The member's exclusive delivery, if it has one.
    pub fn exclusive_delivery(&self) -> Option<Weak<ExclusiveDelivery>> {
        self.activity().locks.exclusive.as_ref().map(Arc::downgrade)
    }

    /// The style of the member's last fetch.
    pub fn style(&self) -> FetchStyle {
        self.activity().style
    }

    /// Notes a fetch, and returns how much of `wait_ms` it may wait without keeping the member from
    /// records on another broker.
    pub fn on_fetch(&self, now_ms: u64, style: FetchStyle, wait_ms: u64) -> u64 {
        let mut activity = self.activity();
        activity.style = style;
        activity.fetches += 1;
        activity.locks.has_fetched = true;
        if activity.backlog_elsewhere_until_ms.is_none() {
            return wait_ms;
        }
        activity.backlog_elsewhere_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        match activity.announced_at_ms {
            Some(at_ms) if now_ms < at_ms + BACKLOG_MS => wait_ms.min(BACKLOG_WAIT_MS),
            _ => 0,
        }
    }

    /// Notes a response that has left records behind. Returns whether to tell the other brokers.
    pub fn on_backlog(&self, now_ms: u64) -> bool {
        let mut activity = self.activity();
        let is_due = activity.style == FetchStyle::RoundRobin
            && activity.announced_at_ms.is_none_or(|at_ms| now_ms >= at_ms + ANNOUNCE_INTERVAL_MS);
        if is_due {
            activity.announced_at_ms = Some(now_ms);
        }
        is_due
    }

    /// Notes that another broker has records for the member.
    pub fn on_backlog_elsewhere(&self, now_ms: u64) {
        self.activity().backlog_elsewhere_until_ms = Some(now_ms + BACKLOG_MS);
    }

    /// Notes that a quota keeps the member from acknowledging until `until_ms`.
    pub fn on_throttled(&self, until_ms: u64) {
        self.activity().throttled_until_ms = until_ms;
    }

    /// How long a fetch waits in vain, if the member gets nothing before it has acknowledged. The
    /// wait grows with the age of the locks, so a long job causes few empty responses.
    pub fn withheld_wait_ms(&self, now_ms: u64) -> Option<u64> {
        let activity = self.activity();
        let age_ms = now_ms.saturating_sub(activity.locks.acquired_at_ms);
        activity.is_withheld(now_ms).then_some(MIN_WAIT_MS.max(age_ms / 2))
    }
}

/// Kept by a share partition for as long as the member has locks in it.
#[derive(Debug)]
pub(super) struct Holding(pub(super) Arc<Member>);

impl Holding {
    pub(super) fn new(member: &Arc<Member>, activity: &mut Activity) -> Self {
        activity.partitions += 1;
        Self(Arc::clone(member))
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let mut activity = self.0.activity();
        activity.partitions -= 1;
        if activity.partitions == 0 {
            activity.locks = Locks::default();
        }
    }
}
