//! The worker threads of one core, for blocking work.
//!
//! A core never waits for a worker thread, which is why tokio's blocking pool is not used. That
//! pool's lock is handed to the most recently woken thread. On a busy machine that thread must
//! first wait for a CPU, and a core that needs the lock waits too (0.1 to 1 ms, several hundred
//! times a second while a consumer reads old records).
//!
//! One worker lives as long as its core, so that work proceeds even if no more threads can be
//! spawned. If there is no worker at all, work is queued until one can be spawned. A thread that is
//! not a core has workers only while it has work for them.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_wire::base::allow_blocking;

/// An idle worker exits after this long, unless it is a core's last one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of workers per core; further work is queued.
const MAX_WORKERS: usize = 512;
/// The backoff between spawn attempts while there is no worker.
const SPAWN_BACKOFF: Duration = Duration::from_millis(100);

type Work = Box<dyn FnOnce() + Send>;

/// The worker pool of one core. Dropping it waits until all work is done.
pub(super) struct Workers {
    shared: Arc<Shared>,
    rules: PoolConfig,
}

/// The pool's limits and its function for spawning threads.
#[derive(Clone, Copy)]
struct PoolConfig {
    idle: Duration,
    max_threads: usize,
    /// Whether the last worker stays alive when idle.
    keep: bool,
    spawn_thread: fn(Work) -> io::Result<()>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Work>,
    /// The number of idle workers, including those that were woken but are not running yet.
    waiting: usize,
    /// The condition variables of the workers that wait and were not woken, the most recent last.
    /// That one gets the next job. If they took turns, a steady load would keep all threads of the
    /// largest burst alive, each with the free memory that the allocator caches for it.
    sleepers: Vec<Arc<Condvar>>,
    threads: usize,
    /// Whether a task is retrying to spawn a worker because there is none.
    reviving: bool,
    /// Whether the pool is shutting down.
    closed: bool,
}

impl Default for Workers {
    fn default() -> Self {
        Self::new(true)
    }
}

/// Spawns a worker thread.
#[expect(clippy::disallowed_methods, reason = "a simulation has no worker threads")]
fn spawn_thread(work: Work) -> io::Result<()> {
    std::thread::Builder::new().name("ottla-helper".into()).spawn(work).map(drop)
}

impl Workers {
    /// Creates an empty pool. `keep` says whether the last worker stays alive when idle.
    pub(super) fn new(keep: bool) -> Self {
        Self {
            shared: Arc::default(),
            rules: PoolConfig { idle: IDLE_TIMEOUT, max_threads: MAX_WORKERS, keep, spawn_thread },
        }
    }

    /// Queues `work`. A panic in it does not affect other work.
    pub(super) fn run(&self, work: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.lock();
        state.queue.push_back(Box::new(work));
        let add = state.queue.len() > state.waiting && state.threads < self.rules.max_threads;
        let sleeper = state.sleepers.pop();
        drop(state);
        if let Some(wakeup) = sleeper {
            wakeup.notify_one();
        }
        if add {
            self.shared.add(self.rules);
            self.shared.ensure_worker(self.rules);
        }
    }

    /// Lets the workers exit once all work is done, without waiting for them.
    pub(super) fn detach(&self) {
        self.shared.close();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        if !self.shared.close() {
            // The workers were already detached.
            return;
        }
        let mut state = self.shared.lock();
        if state.threads == 0 && !state.queue.is_empty() {
            // No thread could ever be spawned, so run the queued work here.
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

    /// Closes the pool. Returns false if it was already closed.
    fn close(&self) -> bool {
        let mut state = self.lock();
        for wakeup in state.sleepers.drain(..) {
            wakeup.notify_one();
        }
        !std::mem::replace(&mut state.closed, true)
    }

    /// Spawns another worker, unless the system refuses a thread.
    fn add(self: &Arc<Self>, rules: PoolConfig) {
        self.lock().threads += 1;
        let shared = Arc::clone(self);
        let spawned = (rules.spawn_thread)(Box::new(move || {
            allow_blocking();
            shared.serve(rules);
        }));
        let Err(error) = spawned else { return };
        self.lock().threads -= 1;
        warn_spawn_failed(&error);
    }

    /// If work is queued and there is no worker, keeps retrying to spawn one.
    fn ensure_worker(self: &Arc<Self>, rules: PoolConfig) {
        let mut state = self.lock();
        if state.threads > 0 || state.queue.is_empty() || state.reviving {
            return;
        }
        // Without a tokio runtime there is no timer to retry with; the next call to `Workers::run`
        // tries to spawn a worker again.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        state.reviving = true;
        drop(state);
        let shared = Arc::clone(self);
        runtime.spawn(async move {
            loop {
                // Use real time: this waits for the operating system, not for the broker's clock.
                tokio::time::sleep(SPAWN_BACKOFF).await;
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

    fn serve(&self, rules: PoolConfig) {
        let min_threads = usize::from(rules.keep);
        let wakeup = Arc::new(Condvar::new());
        let mut state = self.lock();
        loop {
            if let Some(work) = state.queue.pop_front() {
                drop(state);
                // The panic hook has already reported any panic.
                drop(catch_unwind(AssertUnwindSafe(work)));
                state = self.lock();
                continue;
            }
            if state.closed {
                break;
            }
            state.waiting += 1;
            state.sleepers.push(Arc::clone(&wakeup));
            let timed_out = if state.threads == min_threads {
                state = wakeup.wait(state).unwrap_or_else(PoisonError::into_inner);
                false
            } else {
                let waited = wakeup.wait_timeout(state, rules.idle);
                let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
                state = woken;
                timeout.timed_out()
            };
            state.waiting -= 1;
            // After a timeout or a spurious wake-up, the worker is still listed.
            state.sleepers.retain(|it| !Arc::ptr_eq(it, &wakeup));
            if timed_out && state.queue.is_empty() && state.threads > min_threads {
                break;
            }
        }
        state.threads -= 1;
        drop(state);
        self.ended.notify_all();
    }
}

/// Logs a failure to spawn a thread, with exponentially decreasing frequency.
fn warn_spawn_failed(error: &io::Error) {
    static TIMES: AtomicU64 = AtomicU64::new(0);
    let times = TIMES.fetch_add(1, Ordering::Relaxed) + 1;
    if times.is_power_of_two() {
        tracing::warn!(
            %error, times,
            "cannot spawn a worker thread: work is queued for the existing ones. Raise the task \
             limits (TasksMax, pids.max, ulimit -u), or stop other processes of this user"
        );
    }
}

#[cfg(test)]
#[path = "workers_tests.rs"]
mod tests;
