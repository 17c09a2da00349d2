//! What one supervised actor is doing, for the console's actor tree.
//!
//! actix does not reveal the length of a mailbox, and counting messages would slow every send. A
//! probe measures the wait instead: it wakes the actor, whose next poll handles up to 256 messages.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::ActorName;
use super::actor_stats::kind_of;

/// The state of an actor that outlives its restarts.
#[derive(Debug, Default)]
pub struct Activity {
    /// The actor's name.
    pub name: ActorName,
    /// The core that it belongs to.
    pub core: usize,
    /// The capacity of its mailbox, in messages.
    pub mailbox: usize,
    restarts: AtomicU64,
    polls: AtomicU64,
    is_probed: AtomicBool,
    probe: Mutex<Probe>,
}

#[derive(Debug, Default)]
struct Probe {
    /// `None` while the actor is not running.
    waker: Option<Waker>,
    pending_since: Option<Instant>,
    last_wait: Duration,
}

impl Activity {
    pub(super) fn new(name: ActorName, core: usize, mailbox: usize) -> Self {
        Self { name, core, mailbox, ..Self::default() }
    }

    /// The actor's kind: the first word of its name.
    pub fn kind(&self) -> &str {
        kind_of(&self.name)
    }

    /// How often the actor has been restarted.
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Relaxed)
    }

    /// How often messages or timers have woken the actor.
    pub fn polls(&self) -> u64 {
        self.polls.load(Relaxed)
    }

    /// Whether the actor runs, as opposed to waiting for its start or restart.
    pub fn is_running(&self) -> bool {
        self.probe.lock().waker.is_some()
    }

    /// Starts a probe, unless one is pending.
    pub fn probe(&self) {
        let mut probe = self.probe.lock();
        let Some(waker) = probe.waker.clone() else { return };
        probe.pending_since.get_or_insert_with(Instant::now);
        self.is_probed.store(true, Relaxed);
        drop(probe);
        waker.wake();
    }

    /// How long the last probe waited, or has been waiting.
    pub fn mailbox_wait(&self) -> Duration {
        let probe = self.probe.lock();
        probe.pending_since.map_or(probe.last_wait, |since| since.elapsed())
    }

    pub(super) fn restarted(&self) {
        self.restarts.fetch_add(1, Relaxed);
    }

    pub(super) fn set_waker(&self, waker: Option<Waker>) {
        self.probe.lock().waker = waker;
    }

    #[inline]
    pub(super) fn polled(&self) {
        if !self.is_probed.load(Relaxed) {
            // Only the actor writes its count, which therefore needs no atomic addition.
            return self.polls.store(self.polls() + 1, Relaxed);
        }
        let mut probe = self.probe.lock();
        self.is_probed.store(false, Relaxed);
        probe.last_wait = probe.pending_since.take().map(|it| it.elapsed()).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_grows_until_the_actor_is_polled() {
        let (activity, second) = (Activity::default(), Duration::from_secs(1));
        activity.set_waker(Some(Waker::noop().clone()));
        for waited in [second, 2 * second] {
            activity.probe();
            tokio::time::advance(second).await;
            assert_eq!(activity.mailbox_wait(), waited);
        }
        activity.polled();
        tokio::time::advance(second).await;
        assert_eq!((activity.mailbox_wait(), activity.polls()), (2 * second, 0));
    }
}
