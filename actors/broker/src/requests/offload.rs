//! Offloads long work to a worker thread, so that the core keeps serving and only the requesting
//! client waits.

use std::sync::Arc;

use ottla_runtime::{BlockingError, blocking};
use tokio::sync::Semaphore;

use super::Request;

/// The most steps of work that a core runs itself; longer work goes to a worker thread. A step is
/// looking up a name or describing a partition, setting or group: about a microsecond.
const MAX_INLINE_STEPS: usize = 1_000;

thread_local! {
    /// Lets each core run only one request's work on a worker thread at a time, so that workers do
    /// not starve the cores of CPU.
    static TURN: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Runs `work` on a worker thread, queued behind this core's other offloaded work.
///
/// # Errors
/// Fails if `work` panicked or no thread was available.
pub(super) async fn run_on_worker<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BlockingError> {
    let turn = TURN.with(Arc::clone);
    // The semaphore is never closed.
    let _turn = turn.acquire().await;
    blocking(work).await
}

impl Request {
    /// Runs `serve` inline if it takes few steps, otherwise on a worker thread, queued behind this
    /// core's other offloaded work.
    pub(super) fn offload_if_long(self, steps: usize, serve: impl FnOnce(Self) + Send + 'static) {
        if steps <= MAX_INLINE_STEPS {
            return serve(self);
        }
        ottla_runtime::spawn(async move {
            // If `serve` panics, the request is dropped, which closes its connection just as a
            // panic on the core would.
            _ = run_on_worker(move || serve(self)).await;
        });
    }
}
