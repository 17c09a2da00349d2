//! Work that blocks, on threads that may.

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
    /// The helpers of a thread that is no guest's.
    static HELPERS: OfThread = OfThread::default();
}

/// The end of a core waits for its helpers. That of another thread does not: the process may be
/// about to exit.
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

/// Work did not come to its end: it panicked, or the thread that asked for it was about to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotDone;

impl fmt::Display for NotDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("work on another thread panicked")
    }
}

impl Error for NotDone {}

/// Runs `f` on a thread that may block, by the clock of this one. It is done even if nobody waits
/// for it, and the end of its core waits for it. While the system gives no thread it waits.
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
        // the work of a simulation: what panics in it ends alone, as on a thread
        let work = move || drop(catch_unwind(AssertUnwindSafe(work)));
        actix_rt::spawn(async move {
            tokio::time::sleep(time).await;
            work();
        });
        return Done::taken(receiver);
    }
    match hold {
        Some(hold) => hold.helpers().run(work),
        // a thread on its way out has none any more: the work is dropped
        None => _ = HELPERS.try_with(|helpers| helpers.0.run(work)),
    }
    Done::taken(receiver)
}

/// What came of it. The lease is given back behind the value, which may hold files and which
/// nobody may be there to take.
struct Done<T> {
    value: T,
    _lease: Option<Lease>,
}

impl<T> Done<T> {
    async fn taken(receiver: oneshot::Receiver<Self>) -> Result<T, NotDone> {
        receiver.await.map(|done| done.value).map_err(|_| NotDone)
    }
}
