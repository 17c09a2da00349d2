//! The restart limit and backoff for failed actors. Pure: time is passed in as milliseconds.

use std::collections::VecDeque;

use ottla_wire::base::Backoff;

/// The restart limits of one supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    /// The backoff before the first restart; doubled for each further one.
    pub initial_backoff_ms: u64,
    /// The maximum backoff.
    pub max_backoff_ms: u64,
    /// The restarts allowed within `window_ms`; one more failure is permanent.
    pub limit: usize,
    /// The length of the sliding window in which restarts count against `limit`.
    pub window_ms: u64,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self { initial_backoff_ms: 10, max_backoff_ms: 5_000, limit: 5, window_ms: 60_000 }
    }
}

/// What to do after an unexpected exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    /// Restart the actor after this backoff in milliseconds.
    RestartAfter(u64),
    /// The actor has exceeded the restart limit.
    FailPermanently,
}

/// The times of one actor's failures within the last `RestartPolicy::window_ms`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Restarts {
    recent: VecDeque<u64>,
}

impl Restarts {
    /// Records a failure at `now_ms` and decides whether to restart.
    pub(crate) fn on_failure(&mut self, now_ms: u64, policy: &RestartPolicy) -> RestartDecision {
        while self.recent.front().is_some_and(|at| now_ms.saturating_sub(*at) >= policy.window_ms) {
            self.recent.pop_front();
        }
        if self.recent.len() >= policy.limit {
            return RestartDecision::FailPermanently;
        }
        self.recent.push_back(now_ms);
        let failures = u32::try_from(self.recent.len()).unwrap_or(u32::MAX);
        let backoff = Backoff::from_millis(policy.initial_backoff_ms, policy.max_backoff_ms);
        RestartDecision::RestartAfter(backoff.delay_ms(failures))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_until_the_restart_limit() {
        let policy = RestartPolicy { max_backoff_ms: 60, ..RestartPolicy::default() };
        let mut restarts = Restarts::default();
        let pauses: Vec<_> = (0..6).map(|i| restarts.on_failure(i, &policy)).collect();
        let expected = [10, 20, 40, 60, 60].map(RestartDecision::RestartAfter);
        assert_eq!(pauses[..5], expected);
        assert_eq!(pauses[5], RestartDecision::FailPermanently);
    }

    #[test]
    fn old_ends_are_forgotten() {
        let policy = RestartPolicy::default();
        let mut restarts = Restarts::default();
        for i in 0..20 {
            let verdict = restarts.on_failure(i * 60_000, &policy);
            assert_eq!(verdict, RestartDecision::RestartAfter(10));
        }
    }
}
