//! Runs blocking work on worker threads.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::oneshot;

use super::guest::{self, Lease};
use super::helpers::Helpers;
use super::world::work_time;
use super::{Clock, Cores};

thread_local! {
    /// This thread's workers, used unless a guest core is running.
    static HELPERS: OfThread = OfThread::default();
}

/// A thread's worker pool. A core waits for its workers when it exits; any other thread does not,
/// because the process may be about to exit.
struct OfThread(Helpers);

impl Default for OfThread {
    fn default() -> Self {
        Self(Helpers::new(Cores::here().is_some()))
    }
}

impl Drop for OfThread {
    fn drop(&mut self) {
        if Cores::here().is_none() {
            self.0.let_go();
        }
    }
}

/// Blocking work did not complete: it panicked, or the calling thread was exiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotDone;

impl fmt::Display for NotDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a task on a worker thread panicked")
    }
}

impl Error for NotDone {}

/// Runs `f` on a worker thread, with this thread's clock. It runs even if the future is dropped,
/// and its core waits for it at shutdown. If no thread can be spawned, it stays queued.
///
/// # Errors
/// `f` panicked.
pub fn blocking<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, NotDone>> + Send {
    let (clock, hold) = (Clock::here(), guest::hold());
    let lease = hold.as_ref().map(|hold| hold.lease());
    let (sender, receiver) = oneshot::channel();
    let work = move || {
        let _turn = clock.turn();
        drop(sender.send(Done { value: f(), _lease: lease }));
    };
    if let Some(time) = work_time() {
        // In a simulation, run the work on this thread and contain its panic as a worker would.
        let work = move || drop(catch_unwind(AssertUnwindSafe(work)));
        actix_rt::spawn(async move {
            tokio::time::sleep(time).await;
            work();
        });
        return Done::taken(receiver);
    }
    match hold {
        Some(hold) => hold.helpers().run(work),
        // An exiting thread has no workers left, so the work is dropped.
        None => _ = HELPERS.try_with(|helpers| helpers.0.run(work)),
    }
    Done::taken(receiver)
}

/// The result of blocking work. The keep-alive is dropped after the value, which may hold files and
/// may never be received.
struct Done<T> {
    value: T,
    _lease: Option<Lease>,
}

impl<T> Done<T> {
    async fn taken(receiver: oneshot::Receiver<Self>) -> Result<T, NotDone> {
        receiver.await.map(|done| done.value).map_err(|_| NotDone)
    }
}
