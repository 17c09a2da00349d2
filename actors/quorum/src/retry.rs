//! Retries storage operations of the metadata log with backoff, until they succeed or the node
//! stops.
//!
//! openraft treats every storage error as fatal. A full disk, a snapshot that cannot be written or
//! an old file that cannot be removed loses no entry, so these errors are retried here instead.

use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;

use ottla_log::storage::StorageError;
use ottla_runtime::{BlockingError, watch};
use ottla_wire::base::Backoff;

const BACKOFF: Backoff = Backoff::from_millis(100, 60_000);

/// Awaits work on a worker thread and merges its two kinds of error.
pub(super) async fn flatten<T>(
    work: impl Future<Output = Result<Result<T, StorageError>, BlockingError>>,
) -> Result<T, String> {
    match work.await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Ends all retries when it is triggered, or when its last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Shutdown(Arc<watch::Sender<bool>>);

impl Shutdown {
    pub(super) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(false)))
    }

    pub(super) fn trigger(&self) {
        self.0.send_replace(true);
    }

    pub(super) fn retrier(&self) -> Retrier {
        Retrier(self.0.subscribe())
    }
}

/// Retries operations until its [`Shutdown`].
#[derive(Clone, Debug)]
pub(super) struct Retrier(watch::Receiver<bool>);

impl Retrier {
    /// Resolves when the node stops.
    pub(super) async fn stopped(&mut self) {
        // An error means that the `Shutdown` was dropped, which is a stop too.
        drop(self.0.wait_for(|stopped| *stopped).await);
    }

    /// Retries `work` after any error; `None` if the node stops first. `action` is for the log.
    pub(super) async fn retry_always<T, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        action: &str,
        work: impl FnMut() -> F,
    ) -> Option<T> {
        self.retry_if(action, |_| true, work).await.ok()
    }

    /// Retries `work` after transient errors, such as a full disk. `action` is for the log.
    pub(super) async fn retry_transient<T, F: Future<Output = Result<T, StorageError>>>(
        &mut self,
        action: &str,
        work: impl FnMut() -> F,
    ) -> Result<T, StorageError> {
        self.retry_if(action, StorageError::may_pass, work).await
    }

    async fn retry_if<T, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        action: &str,
        is_retriable: impl Fn(&E) -> bool,
        mut work: impl FnMut() -> F,
    ) -> Result<T, E> {
        let mut failures = 0_u32;
        loop {
            let error = match work().await {
                Ok(value) => {
                    if failures > 0 {
                        tracing::info!("metadata log: managed to {action} after retrying");
                    }
                    return Ok(value);
                }
                Err(error) if is_retriable(&error) => error,
                Err(error) => return Err(error),
            };
            failures = failures.saturating_add(1);
            let pause_ms = BACKOFF.delay_ms(failures);
            tracing::warn!(%error, pause_ms, "metadata log: cannot {action}, retrying");
            if tokio::time::timeout(BACKOFF.delay(failures), self.stopped()).await.is_ok() {
                return Err(error);
            }
        }
    }
}
