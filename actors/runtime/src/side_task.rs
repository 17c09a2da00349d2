//! A supervised task on a [`SideThread`], such as the accept loop of a listener.
//!
//! It is restarted from its own thread, because it may start before the broker's supervisor exists,
//! and must go on while the cores are stuck.

use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;

use super::actor_stats::Kind;
use super::named::HERE_MAILBOX;
use super::{
    Activity, RestartDecision, RestartPolicy, Restarts, SideThread, Supervisor, monotonic_ms,
};

/// A task that is restarted after each failure, until its thread stops.
pub struct SideTask {
    activity: Arc<Activity>,
    kind: OnceLock<Arc<Kind>>,
}

impl SideTask {
    /// Runs `attempt` on `thread`, and again after it fails or panics.
    pub fn start(
        thread: &SideThread,
        name: &str,
        attempt: impl AsyncFn() -> io::Result<()> + Send + 'static,
    ) -> Arc<Self> {
        let activity = Arc::new(Activity::new(name.into(), 0, HERE_MAILBOX));
        let task = Arc::new(Self { activity, kind: OnceLock::new() });
        let running = Arc::clone(&task);
        thread.run(move || drop(super::spawn(async move { running.run(attempt).await })));
        task
    }

    /// Shows the task and its restarts in the actor tree and the metrics of `supervisor`.
    pub fn list_under(&self, supervisor: &Supervisor) {
        self.kind.get_or_init(|| {
            let kind = supervisor.list(&self.activity);
            kind.started();
            kind
        });
    }

    async fn run(&self, attempt: impl AsyncFn() -> io::Result<()>) {
        let policy = RestartPolicy::default();
        let mut restarts = Restarts::default();
        loop {
            let reason = match AssertUnwindSafe(self.observe(attempt())).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "panicked".to_owned(),
            };
            let pause_ms = match restarts.on_failure(monotonic_ms(), &policy) {
                RestartDecision::RestartAfter(pause_ms) => pause_ms,
                RestartDecision::FailPermanently => policy.max_backoff_ms,
            };
            let actor = &*self.activity.name;
            tracing::error!(actor, %reason, pause_ms, "actor failed, restarting it");
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            self.activity.restarted();
            if let Some(kind) = self.kind.get() {
                kind.restarted();
            }
        }
    }

    /// Reports the polls of `future` as an actor does, so that the tree shows a stuck thread.
    async fn observe<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| {
            self.activity.set_waker(Some(cx.waker().clone()));
            self.activity.polled();
            future.as_mut().poll(cx)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::mpsc;

    use super::*;
    use crate::Clock;

    #[test]
    fn a_task_is_restarted_after_a_panic_and_after_an_error() {
        actix_rt::System::new().block_on(async {
            let thread = SideThread::start("side", Clock::system()).unwrap();
            let (sender, mut served) = mpsc::channel(1);
            let attempts = Cell::new(0);
            SideTask::start(&thread, "listener", async move || {
                match attempts.replace(attempts.get() + 1) {
                    0 => panic!("planted"),
                    1 => Err(io::Error::other("planted")),
                    failures => sender.send(failures).await.map_err(io::Error::other),
                }
            });
            assert_eq!(served.recv().await, Some(2));
            thread.stop().await;
        });
    }
}
