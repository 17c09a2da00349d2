//! Runs blocking work on worker threads.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::oneshot;

use super::guest::{self, KeepAlive};
use super::workers::Workers;
use super::world::{measure_hang, work_time};
use super::{Clock, Cores};

thread_local! {
    /// This thread's worker pool. A guest core (one that shares this thread with other tasks) has
    /// its own pool and does not use this one.
    static WORKERS: ThreadWorkers = ThreadWorkers::default();
}

/// A thread's worker pool. A core's thread waits for its workers when it exits. Any other thread
/// does not wait, because the process may be about to exit.
struct ThreadWorkers(Workers);

impl Default for ThreadWorkers {
    fn default() -> Self {
        Self(Workers::new(Cores::here().is_some()))
    }
}

impl Drop for ThreadWorkers {
    fn drop(&mut self) {
        if Cores::here().is_none() {
            self.0.detach();
        }
    }
}

/// Blocking work did not complete: it panicked, or the calling thread was exiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a task on a worker thread panicked")]
pub struct BlockingError;

/// Runs `f` on a worker thread, with this thread's clock. `f` runs even if the returned future is
/// dropped, and the calling core waits for `f` at shutdown. If no thread can be spawned, `f` stays
/// queued.
///
/// # Errors
/// `f` panicked.
pub fn blocking<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, BlockingError>> + Send {
    // The types are erased, so that the channel and the task are compiled only once.
    receive(submit(Box::new(move || Box::new(f()))))
}

type AnyValue = Box<dyn Any + Send>;

fn submit(f: Box<dyn FnOnce() -> AnyValue + Send>) -> oneshot::Receiver<Done> {
    let (clock, context) = (Clock::here(), guest::guest_context());
    let keep_alive = context.as_ref().map(|context| context.keep_alive());
    let (sender, receiver) = oneshot::channel();
    if let Some(time) = work_time() {
        // In a simulation, run the work on this thread and contain its panic as a worker would.
        super::spawn(async move {
            tokio::time::sleep(time).await;
            let (done, hang) = measure_hang(|| {
                let _turn = clock.enter_scoped();
                catch_unwind(AssertUnwindSafe(|| Done { value: f(), _keep_alive: keep_alive }))
            });
            if let Some(hang) = hang {
                tokio::time::sleep(hang).await;
            }
            let _turn = clock.enter_scoped();
            drop(done.map(|done| sender.send(done)));
        });
        return receiver;
    }
    let work = move || {
        let _turn = clock.enter_scoped();
        drop(sender.send(Done { value: f(), _keep_alive: keep_alive }));
    };
    match context {
        Some(context) => context.workers().run(work),
        // An exiting thread has no workers left, so the work is dropped.
        None => _ = WORKERS.try_with(|workers| workers.0.run(work)),
    }
    receiver
}

/// The result of blocking work. `_keep_alive` delays the shutdown of the core that started the
/// work, and is dropped after `value`, because `value` may hold open files and may never be
/// received.
struct Done {
    value: AnyValue,
    _keep_alive: Option<KeepAlive>,
}

async fn receive<T: 'static>(receiver: oneshot::Receiver<Done>) -> Result<T, BlockingError> {
    let done = receiver.await.map_err(|_| BlockingError)?;
    Ok(*done.value.downcast().expect("the work returns this type"))
}
