//! Threads of one core that may block.
//!
//! A core never waits for one of them. The pool of the runtime's own does make it wait: its lock is
//! handed over to the helper that was woken last, which on a busy machine has to wait for a
//! processor first, and the core with it (0.1 to 1 ms, several hundred times a second beside a
//! reader of old records).
//!
//! One of them stays as long as the core, so that work can be done while the system gives no
//! further thread. If there is none at all, work waits until one can be had. A thread that is no
//! core has helpers only while it has work for them.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_wire::base::allow_blocking;

/// A helper with nothing to do ends after so long, unless it is the only one of a core.
const IDLE: Duration = Duration::from_secs(2);
/// Helpers of one core; more work than that waits.
const MOST: usize = 512;
/// How often a thread is asked for while there is none.
const AGAIN: Duration = Duration::from_millis(100);

type Work = Box<dyn FnOnce() + Send>;

/// The helpers of one core. Dropped, it waits until all work has been done.
pub(super) struct Helpers {
    shared: Arc<Shared>,
    rules: Rules,
}

/// How many threads there are to be, and how one begins.
#[derive(Clone, Copy)]
struct Rules {
    idle: Duration,
    most: usize,
    /// The last one stays.
    keep: bool,
    begin: fn(Work) -> io::Result<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    work: Condvar,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Work>,
    /// Helpers that wait for work, those included that have been woken and do not run yet.
    waiting: usize,
    threads: usize,
    /// There is no thread, and a task that will start one.
    reviving: bool,
    /// No more work comes.
    closed: bool,
}

impl Default for Helpers {
    fn default() -> Self {
        Self::new(true)
    }
}

/// Begins a thread.
#[expect(clippy::disallowed_methods, reason = "a simulation has no helpers")]
fn begin(work: Work) -> io::Result<()> {
    std::thread::Builder::new().name("ottla-helper".into()).spawn(work).map(drop)
}

impl Helpers {
    /// No helper yet. `keep` says whether the last one stays when there is no work.
    pub(super) fn new(keep: bool) -> Self {
        Self { shared: Arc::default(), rules: Rules { idle: IDLE, most: MOST, keep, begin } }
    }

    /// Has `work` done, soon. Work that panics ends alone.
    pub(super) fn run(&self, work: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.lock();
        state.queue.push_back(Box::new(work));
        let add = state.queue.len() > state.waiting && state.threads < self.rules.most;
        drop(state);
        if !add || !self.shared.add(self.rules) {
            self.shared.work.notify_one();
        }
        if add {
            self.shared.revive(self.rules);
        }
    }

    /// Has them end once all work has been done, and does not wait for it.
    pub(super) fn let_go(&self) {
        self.shared.close();
    }
}

impl Drop for Helpers {
    fn drop(&mut self) {
        if !self.shared.close() {
            // They were let go before this.
            return;
        }
        let mut state = self.shared.lock();
        if state.threads == 0 && !state.queue.is_empty() {
            // no thread could be had for it to the end
            state.threads += 1;
            drop(state);
            self.shared.serve(self.rules);
            state = self.shared.lock();
        }
        while state.threads > 0 {
            state = self.shared.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// False if that was done before.
    fn close(&self) -> bool {
        let before = std::mem::replace(&mut self.lock().closed, true);
        self.work.notify_all();
        !before
    }

    /// Starts another helper. False if the system gives no thread just now.
    fn add(self: &Arc<Self>, rules: Rules) -> bool {
        self.lock().threads += 1;
        let shared = Arc::clone(self);
        let begun = (rules.begin)(Box::new(move || {
            allow_blocking();
            shared.serve(rules);
        }));
        let Err(error) = begun else { return true };
        self.lock().threads -= 1;
        say_short(&error);
        false
    }

    /// If there is work and nobody to do it, sees to it that somebody comes.
    fn revive(self: &Arc<Self>, rules: Rules) {
        let mut state = self.lock();
        if state.threads > 0 || state.queue.is_empty() || state.reviving {
            return;
        }
        // where no runtime is, the next work tries again
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        state.reviving = true;
        drop(state);
        let shared = Arc::clone(self);
        runtime.spawn(async move {
            loop {
                // the process waits for the system, whatever the broker's clock says
                tokio::time::sleep(AGAIN).await;
                let mut state = shared.lock();
                if state.threads > 0 || state.queue.is_empty() {
                    state.reviving = false;
                    return;
                }
                drop(state);
                shared.add(rules);
            }
        });
    }

    fn serve(&self, rules: Rules) {
        let least = usize::from(rules.keep);
        let mut state = self.lock();
        loop {
            if let Some(work) = state.queue.pop_front() {
                drop(state);
                // the hook has told of a panic
                drop(catch_unwind(AssertUnwindSafe(work)));
                state = self.lock();
                continue;
            }
            if state.closed {
                break;
            }
            state.waiting += 1;
            if state.threads == least {
                state = self.work.wait(state).unwrap_or_else(PoisonError::into_inner);
                state.waiting -= 1;
                continue;
            }
            let waited = self.work.wait_timeout(state, rules.idle);
            let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            state = woken;
            state.waiting -= 1;
            if timeout.timed_out() && state.queue.is_empty() && state.threads > least {
                break;
            }
        }
        state.threads -= 1;
        drop(state);
        self.ended.notify_all();
    }
}

/// Says that threads are short: the first time, and ever more seldom.
fn say_short(error: &io::Error) {
    static TIMES: AtomicU64 = AtomicU64::new(0);
    let times = TIMES.fetch_add(1, Ordering::Relaxed) + 1;
    if times.is_power_of_two() {
        tracing::warn!(
            %error, times,
            "the system gives no further thread: work waits for those there are. Raise the limits \
             on tasks (TasksMax, pids.max, ulimit -u), or end what else this user runs"
        );
    }
}

#[cfg(test)]
#[path = "helpers_tests.rs"]
mod tests;
