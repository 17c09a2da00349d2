//! Threads with enough stack for the schema parsers.
//!
//! They are reused, because a parsed schema outlives its parse. With a thread for each, every
//! cached schema could pin its thread's allocator pages, which take about 700 kB.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Condvar, Mutex, PoisonError, mpsc};
use std::time::Duration;

/// More than the parsers need at the limits on nesting and imports, without optimisation.
const STACK_BYTES: usize = 16 << 20;

/// The thread that receives these jobs ends when the sender is dropped.
type Thread = mpsc::Sender<Box<dyn FnOnce() + Send>>;

/// Keeps only one idle thread, because `RLIMIT_DATA` counts each stack in full.
pub(crate) struct ParserThreads {
    state: Mutex<State>,
    released: Condvar,
    /// How long a job waits for a busy thread before it gets a new one.
    max_wait: Duration,
}

struct State {
    idle: Option<Thread>,
    has_started: bool,
}

impl ParserThreads {
    pub(crate) const fn new(max_wait: Duration) -> Self {
        let state = Mutex::new(State { idle: None, has_started: false });
        Self { state, released: Condvar::new(), max_wait }
    }

    /// Waits for the result of `job`, or resumes its panic. `None` if no thread could be started.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let thread = self.acquire()?;
        let (done, result) = mpsc::sync_channel(1);
        thread.send(Box::new(move || _ = done.send(catch_unwind(AssertUnwindSafe(job))))).ok()?;
        let result = result.recv().ok()?;
        self.state.lock().unwrap_or_else(PoisonError::into_inner).idle.get_or_insert(thread);
        self.released.notify_one();
        Some(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    fn acquire(&self) -> Option<Thread> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let all_are_busy = |state: &mut State| state.has_started && state.idle.is_none();
        let waited = self.released.wait_timeout_while(state, self.max_wait, all_are_busy);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let thread = state.idle.take().or_else(spawn)?;
        state.has_started = true;
        Some(thread)
    }
}

fn spawn() -> Option<Thread> {
    let (thread, jobs): (Thread, _) = mpsc::channel();
    let builder = std::thread::Builder::new().name("ottla-parse".to_owned());
    builder.stack_size(STACK_BYTES).spawn(move || jobs.iter().for_each(|job| job())).ok()?;
    Some(thread)
}

#[cfg(test)]
mod tests {
    use std::thread::{current, scope};

    use super::*;

    #[test]
    fn short_jobs_share_one_thread_also_after_a_panic() {
        let threads = ParserThreads::new(Duration::from_secs(100));
        let thread_id = || threads.run(|| current().id()).unwrap();
        let first = thread_id();
        assert!(catch_unwind(|| threads.run::<()>(|| panic!("a parser's fault"))).is_err());
        scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..100).for_each(|_| assert_eq!(thread_id(), first)));
            }
        });
    }

    #[test]
    fn jobs_beside_a_slow_one_share_a_second_thread() {
        let threads = ParserThreads::new(Duration::from_millis(1));
        let _busy = threads.acquire().unwrap();
        let thread_id = || threads.run(|| current().id()).unwrap();
        let second = thread_id();
        assert_eq!(thread_id(), second);
    }
}
