//! What the metadata log does in the end: tried again, with pauses, until it is done or its node
//! has ended.
//!
//! openraft takes any error of its storage for the loss of the log and ends for good. A full disk,
//! a snapshot that cannot be written, or an old file that cannot be removed is no such loss: the
//! log still has everything.

use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::storage::StorageError;
use ottla_runtime::BlockingError;
use tokio::sync::watch;

/// The first pause; each further one is twice as long, up to [`LONGEST`].
const FIRST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_secs(60);

/// What came of work on another thread, with one kind of error.
pub(super) async fn done<T>(
    work: impl Future<Output = Result<Result<T, StorageError>, BlockingError>>,
) -> Result<T, String> {
    match work.await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(not_done) => Err(not_done.to_string()),
    }
}

/// Held by what a node cannot live without; its housekeeping ends with it.
#[derive(Clone, Debug)]
pub(super) struct Life(Arc<watch::Sender<bool>>);

impl Life {
    pub(super) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(false)))
    }

    /// The node is to stop: from now on nothing is tried again.
    pub(super) fn end(&self) {
        self.0.send_replace(true);
    }

    pub(super) fn watch(&self) -> LifeWatch {
        LifeWatch(self.0.subscribe())
    }
}

/// Sees whether a node still lives, without keeping it alive.
#[derive(Clone, Debug)]
pub(super) struct LifeWatch(watch::Receiver<bool>);

impl LifeWatch {
    /// Pauses for so long; true if the node has ended by then.
    async fn ended_within(&mut self, pause: Duration) -> bool {
        tokio::time::timeout(pause, self.0.wait_for(|ended| *ended)).await.is_ok()
    }

    /// Does `work`, which is to `what`, until it succeeds; none if the node ended before.
    pub(super) async fn until_done<T, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        what: &str,
        work: impl FnMut() -> F,
    ) -> Option<T> {
        self.while_it_may_pass(what, |_| true, work).await.ok()
    }

    /// Does `work`, which is to `what`, until it succeeds or fails for good: a full disk or a
    /// shortage is waited for, as long as the node lives.
    pub(super) async fn until_possible<T, F: Future<Output = Result<T, StorageError>>>(
        &mut self,
        what: &str,
        work: impl FnMut() -> F,
    ) -> Result<T, StorageError> {
        self.while_it_may_pass(what, StorageError::may_pass, work).await
    }

    async fn while_it_may_pass<T, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        what: &str,
        may_pass: impl Fn(&E) -> bool,
        mut work: impl FnMut() -> F,
    ) -> Result<T, E> {
        let mut pause = FIRST;
        loop {
            let error = match work().await {
                Ok(done) => {
                    if pause > FIRST {
                        tracing::info!("metadata log: managed to {what} after retrying");
                    }
                    return Ok(done);
                }
                Err(error) if may_pass(&error) => error,
                Err(error) => return Err(error),
            };
            let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(%error, pause_ms, "metadata log: cannot {what}, retrying");
            if self.ended_within(pause).await {
                return Err(error);
            }
            pause = (pause * 2).min(LONGEST);
        }
    }
}
