//! Long work on a thread beside the core: the core serves on, and only the one who asked waits.

use std::sync::Arc;

use ottla_runtime::{NotDone, blocking};
use tokio::sync::Semaphore;

use super::Request;

/// Steps that a core does by itself. A step is a name to be looked up, or a partition, a setting or
/// a group to be described: about a microsecond.
const AT_ONCE: usize = 1_000;

thread_local! {
    /// One long answer of a core is made at a time: helpers must not take the processors from it.
    static TURN: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Does `work` on a helper thread, behind the other long work of this core.
///
/// # Errors
/// It panicked, or there was no thread.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NotDone> {
    let turn = TURN.with(Arc::clone);
    // the semaphore is never closed
    let _turn = turn.acquire().await;
    blocking(work).await
}

impl Request {
    /// Goes on with `serve`: here if it takes few steps, else on a helper thread, behind the other
    /// long work of this core.
    pub(super) fn beside(self, steps: usize, serve: impl FnOnce(Self) + Send + 'static) {
        if steps <= AT_ONCE {
            return serve(self);
        }
        actix_rt::spawn(async move {
            // a request that a panic drops closes its connection, here as there
            _ = aside(move || serve(self)).await;
        });
    }
}
