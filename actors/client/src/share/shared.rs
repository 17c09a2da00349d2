//! The state that a share consumer's handle and actor share. Its lock is never held across an
//! await.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicName;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::config::ShareConsumerConfig;
use crate::ConsumerError;
use crate::machine::share::ShareFetcher;

/// The most errors that wait for the application. Further ones are dropped.
const MAX_ERRORS: usize = 64;

#[derive(Default)]
pub(super) struct State {
    pub(super) fetcher: ShareFetcher,
    pub(super) topics: BTreeSet<TopicName>,
    pub(super) errors: VecDeque<ConsumerError>,
    pub(super) active_polls: u32,
    /// When the last poll ended, in monotonic milliseconds.
    pub(super) last_poll_at: u64,
    /// Whether the coordinator may know this member.
    pub(super) is_member: bool,
    pub(super) is_stopped: bool,
}

impl State {
    /// For how long the application has not been polling.
    pub(super) fn idle_time(&self) -> Duration {
        let idle = monotonic_ms().saturating_sub(self.last_poll_at);
        Duration::from_millis(if self.active_polls > 0 { 0 } else { idle })
    }
}

pub(super) struct Shared {
    pub(super) config: ShareConsumerConfig,
    pub(super) member_id: String,
    pub(super) state: Mutex<State>,
    /// Wakes the handle's callers.
    pub(super) changed: Notify,
    /// Each wakes one of the actor's loops.
    pub(super) wake_sessions: Notify,
    pub(super) wake_member: Notify,
    pub(super) wake_metadata: Notify,
    pub(super) dropped: Notify,
}

impl Shared {
    pub(super) fn new(config: ShareConsumerConfig) -> Self {
        let fetcher = ShareFetcher::new(config.options());
        Self {
            member_id: config.client.new_member_id(),
            config,
            state: Mutex::new(State { fetcher, last_poll_at: monotonic_ms(), ..State::default() }),
            changed: Notify::new(),
            wake_sessions: Notify::new(),
            wake_member: Notify::new(),
            wake_metadata: Notify::new(),
            dropped: Notify::new(),
        }
    }

    /// Changes the state machine, and lets the actor send what follows from that.
    pub(super) fn change<T>(&self, work: impl FnOnce(&mut ShareFetcher) -> T) -> T {
        let result = work(&mut self.state.lock().fetcher);
        self.wake_sessions.notify_one();
        result
    }

    /// Waits until `check` returns a value.
    pub(super) async fn wait_for<T>(&self, mut check: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(value) = check(&mut self.state.lock()) {
                return value;
            }
            changed.await;
        }
    }

    /// Queues an error for the next poll, unless the same error is already queued.
    pub(super) fn report(&self, error: ConsumerError) {
        let errors = &mut self.state.lock().errors;
        if errors.len() < MAX_ERRORS && !errors.contains(&error) {
            errors.push_back(error);
        }
        self.changed.notify_waiters();
    }
}
