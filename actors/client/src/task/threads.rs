//! The threads of a client: one event loop for its actors, and one for each task.

use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use crate::Error;

/// Creates a future on the thread that will run it.
pub(crate) type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// An event loop that accepts jobs from any thread. Its queue is bounded by the callers, each of
/// which waits for its job.
pub(crate) struct EventLoop(mpsc::UnboundedSender<Job>);

impl EventLoop {
    /// Starts a thread, which exits once this handle is dropped and its actors have stopped.
    pub(crate) fn on_new_thread() -> Result<Self, Error> {
        let (sender, jobs) = mpsc::unbounded_channel();
        start_thread("ottla-client", move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let tasks = LocalSet::new();
                    tasks.spawn_local(serve(jobs));
                    runtime.block_on(tasks);
                }
                Err(error) => tracing::error!(%error, "cannot start the client's event loop"),
            }
        })?;
        Ok(Self(sender))
    }

    pub(crate) fn on_current_thread() -> Self {
        let (sender, jobs) = mpsc::unbounded_channel();
        ottla_runtime::spawn(serve(jobs));
        Self(sender)
    }

    pub(crate) fn spawn(&self, job: Job) -> Result<(), Error> {
        self.0.send(job).map_err(|_| Error::Closed)
    }
}

async fn serve(mut jobs: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = jobs.recv().await {
        ottla_runtime::spawn(async move { job().await });
    }
}

/// Runs `job` on a new thread, in an actix system of its own.
pub(crate) fn run_on_new_thread(name: &str, job: Job) -> Result<(), Error> {
    start_thread(name, move || actix::System::new().block_on(async move { job().await }))
}

#[expect(clippy::disallowed_methods, reason = "a simulation uses Client::on_current_thread")]
fn start_thread(name: &str, main: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    let started = std::thread::Builder::new().name(name.replace('\0', "")).spawn(main);
    started.map(drop).map_err(|error| Error::Thread(error.kind()))
}
