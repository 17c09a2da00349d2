//! Starts, restarts and stops tasks.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_runtime::watch;
use tokio::time::Instant;

use super::Backoff;
use crate::{Client, Error};

/// A task that has run this long starts again with the initial backoff.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);

/// What a supervised task is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskState {
    /// It has not joined its group yet.
    #[default]
    Starting,
    /// It is processing records, or waiting for them.
    Running,
    /// Something has failed and is being retried.
    Retrying,
    /// A call of the application's code has not returned for a long time.
    Stuck,
    /// It was asked to stop, and has.
    Stopped,
    /// It has stopped because of an error.
    Failed,
}

/// Tells a task to stop. The task counts as finished once every clone is dropped.
#[derive(Clone, Debug)]
pub struct StopSignal(watch::Receiver<bool>);

impl StopSignal {
    /// Whether the task should stop.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the task should stop.
    pub async fn requested(&self) {
        // An error means that the task has no owner left.
        _ = self.0.clone().wait_for(|stop| *stop).await;
    }
}

/// The owner's end of a [`StopSignal`].
#[derive(Clone, Debug)]
pub(crate) struct Control(watch::Sender<bool>);

impl Control {
    pub(crate) fn new() -> (Self, StopSignal) {
        let (sender, receiver) = watch::channel(false);
        (Self(sender), StopSignal(receiver))
    }

    pub(crate) fn stop(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_closed()
    }

    pub(crate) async fn finished(&self) {
        self.0.closed().await;
    }
}

/// Owns a task. Dropping it tells the task to stop.
#[derive(Debug)]
pub struct TaskHandle(Control);

impl TaskHandle {
    /// Tells the task to stop, without waiting.
    pub fn stop(&self) {
        self.0.stop();
    }

    /// Waits until the task has ended.
    pub async fn finished(&self) {
        self.0.finished().await;
    }
}

impl Drop for TaskHandle {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs a task on a thread called `name`, with an actix system. Closing `client` stops the task and
/// waits for it.
///
/// # Errors
/// The client is closed, or the thread cannot be started.
pub fn spawn<F: Future<Output = ()> + 'static>(
    client: &Client,
    name: &str,
    task: impl FnOnce(StopSignal) -> F + Send + 'static,
) -> Result<TaskHandle, Error> {
    let (control, stop) = Control::new();
    let job = move || async move { task(stop.clone()).await }.boxed_local();
    client.start_task(name, control.clone(), Box::new(job))?;
    Ok(TaskHandle(control))
}

/// A series of failed attempts.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    /// How many have failed.
    pub failures: u32,
    /// When the first one did.
    pub since: Instant,
}

/// A task that decides for itself whether and when it is retried.
#[expect(async_fn_in_trait, reason = "a task never leaves its thread")]
pub trait Supervised {
    /// Why an attempt has failed. A panic arrives as [`Error::Panic`].
    type Error: From<Error>;

    /// Does the task's work, from its committed state on.
    async fn attempt(&mut self) -> Result<(), Self::Error>;

    /// Whether the attempt that has just failed after `time` had ended the previous outage.
    fn had_recovered(&self, time: Duration) -> bool {
        time >= HEALTHY_AFTER
    }

    /// Reports a failure, and returns the wait before the next attempt, or `None` to give up.
    async fn on_failure(&mut self, error: &Self::Error, outage: Outage) -> Option<Duration>;
}

/// Makes one attempt after another, until one succeeds or the task is stopped.
///
/// # Errors
/// The task gave up, or an attempt failed after the stop signal.
pub async fn run_supervised<T: Supervised>(
    stop: &StopSignal,
    task: &mut T,
) -> Result<(), T::Error> {
    let mut outage = Outage { failures: 0, since: Instant::now() };
    loop {
        let started = Instant::now();
        let error = match catch_panic(task.attempt()).await.unwrap_or_else(|it| Err(it.into())) {
            Err(error) if !stop.is_requested() => error,
            result => return result,
        };
        if outage.failures == 0 || task.had_recovered(started.elapsed()) {
            outage = Outage { failures: 0, since: Instant::now() };
        }
        outage.failures = outage.failures.saturating_add(1);
        let delay = task.on_failure(&error, outage).await.ok_or(error)?;
        if tokio::time::timeout(delay, stop.requested()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Runs `attempt` again after each panic or retriable error, which it passes to `report`.
///
/// # Errors
/// An attempt failed with an error that is not retriable, or after the stop signal.
pub async fn supervise(
    stop: &StopSignal,
    backoff: Backoff,
    attempt: impl AsyncFnMut() -> Result<(), Error>,
    report: impl FnMut(&Error),
) -> Result<(), Error> {
    run_supervised(stop, &mut Retried { backoff, attempt, report }).await
}

struct Retried<A, R> {
    backoff: Backoff,
    attempt: A,
    report: R,
}

impl<A: AsyncFnMut() -> Result<(), Error>, R: FnMut(&Error)> Supervised for Retried<A, R> {
    type Error = Error;

    fn attempt(&mut self) -> impl Future<Output = Result<(), Error>> {
        (self.attempt)()
    }

    async fn on_failure(&mut self, error: &Error, outage: Outage) -> Option<Duration> {
        error.is_retriable().then(|| {
            (self.report)(error);
            self.backoff.delay(outage.failures)
        })
    }
}

/// Turns a panic of `future` into [`Error::Panic`]. The caller discards what the future has used.
pub(crate) fn catch_panic<F: Future>(future: F) -> impl Future<Output = Result<F::Output, Error>> {
    let caught = AssertUnwindSafe(future).catch_unwind();
    caught.map(|result| result.map_err(|payload| Error::Panic(panic_text(&*payload))))
}

/// The message of a panic.
#[must_use]
pub fn panic_text(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_owned()
}
