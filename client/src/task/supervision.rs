//! Starts, restarts and stops tasks.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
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

/// Runs `attempt` again after each panic or retriable error, which it passes to `report`.
///
/// # Errors
/// An attempt failed with an error that is not retriable, or after the stop signal.
pub async fn supervise(
    stop: &StopSignal,
    backoff: Backoff,
    mut attempt: impl AsyncFnMut() -> Result<(), Error>,
    mut report: impl FnMut(&Error),
) -> Result<(), Error> {
    let mut failures = 0_u32;
    loop {
        let started = Instant::now();
        match catch_panic(attempt()).await.flatten() {
            Err(error) if error.is_retriable() && !stop.is_requested() => report(&error),
            result => return result,
        }
        failures = if started.elapsed() < HEALTHY_AFTER { failures.saturating_add(1) } else { 1 };
        if tokio::time::timeout(backoff.delay(failures), stop.requested()).await.is_ok() {
            return Ok(());
        }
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
