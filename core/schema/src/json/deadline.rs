//! Runs a comparison of JSON Schemas on a thread of its own. The library recurses along every chain
//! of `$ref`, can take very long, and cannot be interrupted.

use std::sync::{Mutex, PoisonError, mpsc};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Only the pages that a comparison touches take memory.
const STACK_BYTES: usize = 1 << 30;
const TIME_LIMIT: Duration = Duration::from_secs(8);
/// How many comparisons may run on after their time limit before no further one starts.
const MAX_ABANDONED: usize = 2;

static ABANDONED: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

pub(super) fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, &'static str> {
    let abandoned = || ABANDONED.lock().unwrap_or_else(PoisonError::into_inner);
    abandoned().retain(|thread| !thread.is_finished());
    if abandoned().len() >= MAX_ABANDONED {
        return Err("earlier comparisons are still running on this node");
    }
    let (done, result) = mpsc::channel();
    let thread = Builder::new().name("ottla-compare".to_owned()).stack_size(STACK_BYTES);
    let thread = thread.spawn(move || _ = done.send(work())).or(Err("no thread is available"))?;
    result.recv_timeout(TIME_LIMIT).map_err(|_| {
        abandoned().push(thread);
        "they are too complex"
    })
}
