//! Timeouts, retries and counters for the requests to a store. They are above the seam, so that the
//! simulator runs them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{BucketError, Progress, Store, StoreError, StoreFuture};

/// The most keys in one listing or deletion, as in S3.
pub(crate) const PAGE_KEYS: usize = 1_000;

const ATTEMPTS: u32 = 3;
/// The attempts span more than a second, because some stores allow one write per key and second.
const BACKOFF: Duration = Duration::from_millis(300);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// How long [`RetryPolicy::Patient`] retries, from a request's first failure.
const PATIENCE: Duration = Duration::from_secs(600);
/// How long a first attempt without a payload may be silent. It triples with each of the next two.
const SILENCE_SECONDS: u64 = 10;
/// A payload extends the allowed silence at this rate, a fifth of 10 Mbit/s: its progress cannot be
/// seen behind a buffering proxy, or in a directory.
const MIN_BYTES_PER_SECOND: u64 = 250_000;
/// Linux accepts up to this much of an upload at once, and sends it without visible progress.
const SEND_BUFFER_BYTES: u64 = 4 << 20;
/// That part extends the allowed silence at this further rate.
const MIN_BUFFERED_BYTES_PER_SECOND: u64 = 50_000;

/// How long a request is retried while the store is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetryPolicy {
    /// Three attempts, for a broker, which plans its work again.
    #[default]
    Brief,
    /// Ten minutes, for a restore. A store that has never responded gets three attempts, because
    /// its address is probably wrong.
    Patient,
}

/// The requests that this process has sent to a store. Each attempt counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Writes.
    pub puts: u64,
    /// Reads.
    pub gets: u64,
    /// Listings.
    pub lists: u64,
    /// Deletions, each of many objects.
    pub deletes: u64,
    /// Requests that were refused, failed or timed out.
    pub errors: u64,
    /// The bytes of successful writes.
    pub bytes_written: u64,
    /// The bytes of successful reads.
    pub bytes_read: u64,
    /// Why the last request failed, if it did.
    pub last_error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) url: String,
    pub(crate) stats: Mutex<Stats>,
    pub(crate) policy: Mutex<RetryPolicy>,
    has_responded: AtomicBool,
}

impl Requests {
    pub(crate) fn new(store: Arc<dyn Store>, url: &str) -> Self {
        Self {
            store,
            url: url.to_owned(),
            stats: Mutex::default(),
            policy: Mutex::default(),
            has_responded: AtomicBool::new(false),
        }
    }

    /// Returns false if the object exists, which an attempt whose response was lost also causes.
    pub(crate) async fn create(&self, key: &str, parts: Vec<Bytes>) -> Result<bool, BucketError> {
        let size: u64 = parts.iter().map(|it| it.len() as u64).sum();
        let request = |progress| self.store.create_with_progress(key, parts.clone(), progress);
        let seconds = size / MIN_BYTES_PER_SECOND
            + SEND_BUFFER_BYTES.min(size) / MIN_BUFFERED_BYTES_PER_SECOND;
        match self.send(seconds, |it| it.puts += 1, request).await {
            Ok(()) => {
                self.stats.lock().bytes_written += size;
                Ok(true)
            }
            Err(StoreError::AlreadyExists) => Ok(false),
            Err(error) => Err(self.error("write to", error)),
        }
    }

    pub(crate) async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, BucketError> {
        let size = range.as_ref().map_or(0, |it| it.end - it.start);
        let request = |progress| self.store.get_with_progress(key, range.clone(), progress);
        match self.send(size / MIN_BYTES_PER_SECOND, |it| it.gets += 1, request).await {
            Ok(bytes) => {
                self.stats.lock().bytes_read += bytes.len() as u64;
                Ok(bytes)
            }
            Err(StoreError::NotFound) => Err(BucketError::Missing { key: key.to_owned() }),
            Err(error) => Err(self.error("read from", error)),
        }
    }

    pub(crate) async fn list_page(
        &self,
        folder: &str,
        after: &str,
    ) -> Result<Vec<String>, BucketError> {
        let sent = self.send(0, |it| it.lists += 1, |_| self.store.list(folder, after, PAGE_KEYS));
        sent.await.map_err(|error| self.error("list", error))
    }

    pub(crate) async fn list(&self, folder: &str, after: &str) -> Result<Vec<String>, BucketError> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let page = self.list_page(folder, keys.last().map_or(after, String::as_str)).await?;
            let is_last = page.len() < PAGE_KEYS;
            keys.extend(page);
            if is_last {
                return Ok(keys);
            }
        }
    }

    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), BucketError> {
        if keys.is_empty() {
            return Ok(());
        }
        let sent = self.send(0, |it| it.deletes += 1, |_| self.store.delete(keys.clone()));
        sent.await.map_err(|error| self.error("delete from", error))
    }

    /// `payload_seconds` extend the allowed silence.
    async fn send<T>(
        &self,
        payload_seconds: u64,
        count: fn(&mut Stats),
        request: impl Fn(Progress) -> StoreFuture<T>,
    ) -> Result<T, StoreError> {
        let mut attempts = 0_u32;
        let mut backoff = BACKOFF;
        let mut first_failure = None;
        loop {
            let factor = 3_u64.pow(attempts.min(ATTEMPTS - 1));
            let seconds = SILENCE_SECONDS * factor + payload_seconds;
            count(&mut self.stats.lock());
            let progress = Progress::default();
            let result = until_silent(request(Arc::clone(&progress)), &progress, seconds).await;
            let result = result.unwrap_or_else(|| Err(self.report_stall(&progress, seconds)));
            self.record(result.as_ref().err());
            attempts += 1;
            let error = match result {
                Err(error @ (StoreError::Unavailable(_) | StoreError::Unreachable(_))) => error,
                result => return result,
            };
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            if attempts >= ATTEMPTS {
                if !self.is_patient() || failing_for >= PATIENCE {
                    return Err(error);
                }
                if attempts.is_power_of_two() {
                    tracing::warn!(url = self.url, %error, attempts, "the store fails; retrying");
                }
            }
            sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 3);
        }
    }

    fn is_patient(&self) -> bool {
        *self.policy.lock() == RetryPolicy::Patient && self.has_responded.load(Ordering::Relaxed)
    }

    /// Warns at once, because the caller gets the error only after minutes of further attempts.
    fn report_stall(&self, progress: &Progress, seconds: u64) -> StoreError {
        let mut reason = match progress.load(Ordering::Relaxed) {
            0 => format!("no response in {seconds} s"),
            bytes => format!("no progress in {seconds} s, after {bytes} bytes"),
        };
        reason.extend(self.store.advice_on_silence().map(|advice| format!(" ({advice})")));
        tracing::warn!(url = self.url, %reason, "a request to the store has stalled");
        StoreError::Unreachable(reason)
    }

    fn record(&self, error: Option<&StoreError>) {
        if !matches!(error, Some(StoreError::Unreachable(_))) {
            self.has_responded.store(true, Ordering::Relaxed);
        }
        // A broker keeps polling for absent objects, which must not hide why its uploads fail.
        if error == Some(&StoreError::NotFound) {
            return;
        }
        let failure = error.filter(|it| !matches!(it, StoreError::AlreadyExists));
        let mut stats = self.stats.lock();
        stats.errors += u64::from(failure.is_some());
        stats.last_error = failure.map(ToString::to_string);
    }

    fn error(&self, action: &'static str, source: StoreError) -> BucketError {
        BucketError::Store { action, url: self.url.clone(), source }
    }
}

/// Awaits `request`, or returns `None` once its progress has stood still for `seconds`.
async fn until_silent<T>(
    mut request: StoreFuture<T>,
    progress: &Progress,
    seconds: u64,
) -> Option<Result<T, StoreError>> {
    let mut silent_seconds = 0;
    let mut moved = 0;
    while silent_seconds < seconds {
        if let Ok(result) = timeout(Duration::from_secs(1), &mut request).await {
            return Some(result);
        }
        let before = std::mem::replace(&mut moved, progress.load(Ordering::Relaxed));
        silent_seconds = if moved == before { silent_seconds + 1 } else { 0 };
    }
    None
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;
    use crate::MemoryStore;

    fn requests(policy: RetryPolicy) -> Requests {
        let requests = Requests::new(Arc::new(MemoryStore::default()), "memory");
        *requests.policy.lock() = policy;
        requests
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_times_out_only_when_it_stands_still() {
        for stalls in [false, true] {
            let transfer = |progress: Progress| -> StoreFuture<()> {
                Box::pin(async move {
                    for _ in 0..100 {
                        sleep(Duration::from_secs(8)).await;
                        progress.fetch_add(1, Ordering::Relaxed);
                    }
                    if stalls { pending().await } else { Ok(()) }
                })
            };
            let requests = requests(RetryPolicy::Brief);
            let error = requests.send(0, |it| it.puts += 1, transfer).await.err();
            let expected = stalls.then_some("no progress in 90 s, after 100 bytes");
            assert_eq!(error.map(|it| it.to_string()).as_deref(), expected);
            requests.get("packs/absent", None).await.unwrap_err();
            assert_eq!(requests.stats.lock().last_error.as_deref(), expected);
            assert_eq!(requests.stats.lock().puts, if stalls { 3 } else { 1 });
        }
    }

    async fn minutes_of_retries(requests: &Requests, error: fn(String) -> StoreError) -> u64 {
        let start = Instant::now();
        let fail = |_| -> StoreFuture<()> { Box::pin(ready(Err(error(String::new())))) };
        requests.send(0, |_| (), fail).await.unwrap_err();
        start.elapsed().as_secs() / 60
    }

    #[tokio::test(start_paused = true)]
    async fn the_patient_policy_waits_for_a_store_that_has_responded() {
        let patient = requests(RetryPolicy::Patient);
        assert_eq!(minutes_of_retries(&patient, StoreError::Unreachable).await, 0);
        assert_eq!(minutes_of_retries(&patient, StoreError::Unavailable).await, 10);
        assert_eq!(minutes_of_retries(&patient, StoreError::Unreachable).await, 10);
        assert_eq!(minutes_of_retries(&patient, StoreError::Refused).await, 0);
        let brief = requests(RetryPolicy::Brief);
        assert_eq!(minutes_of_retries(&brief, StoreError::Unavailable).await, 0);
    }
}
