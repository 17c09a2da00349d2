//! Timeouts, retries and counters for the requests to a store. They are above the seam, so that the
//! simulator runs them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{BucketError, Store, StoreError, StoreFuture};

/// The most keys in one listing or deletion, as in S3.
pub(crate) const PAGE_KEYS: usize = 1_000;

const ATTEMPTS: u32 = 3;
/// The attempts span more than a second, because some stores allow one write per key and second.
const BACKOFF: Duration = Duration::from_millis(300);
/// The timeout of a first attempt without a payload. It triples with each attempt, because the size
/// of a response is not always known.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The slowest transfer that does not time out: a fifth of 10 Mbit/s.
const MIN_BYTES_PER_SECOND: u64 = 250_000;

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
}

impl Requests {
    /// Returns false if the object exists, which an attempt whose response was lost also causes.
    pub(crate) async fn create(&self, key: &str, parts: Vec<Bytes>) -> Result<bool, BucketError> {
        let size = parts.iter().map(|it| it.len() as u64).sum();
        match self.send(size, |it| it.puts += 1, || self.store.create(key, parts.clone())).await {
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
        match self.send(size, |it| it.gets += 1, || self.store.get(key, range.clone())).await {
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
        let sent = self.send(0, |it| it.lists += 1, || self.store.list(folder, after, PAGE_KEYS));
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
        let sent = self.send(0, |it| it.deletes += 1, || self.store.delete(keys.clone()));
        sent.await.map_err(|error| self.error("delete from", error))
    }

    async fn send<T>(
        &self,
        size: u64,
        count: fn(&mut Stats),
        request: impl Fn() -> StoreFuture<T>,
    ) -> Result<T, StoreError> {
        let mut attempt = 0;
        loop {
            let factor = 3_u32.pow(attempt);
            let limit = TIMEOUT * factor + Duration::from_secs(size / MIN_BYTES_PER_SECOND);
            count(&mut self.stats.lock());
            let result = timeout(limit, request()).await.unwrap_or_else(|_| {
                Err(StoreError::Unavailable(format!("no response in {} s", limit.as_secs())))
            });
            self.record(result.as_ref().err());
            attempt += 1;
            if attempt == ATTEMPTS || !matches!(result, Err(StoreError::Unavailable(_))) {
                return result;
            }
            sleep(BACKOFF * factor).await;
        }
    }

    fn record(&self, error: Option<&StoreError>) {
        let failure =
            error.filter(|it| matches!(it, StoreError::Refused(_) | StoreError::Unavailable(_)));
        let mut stats = self.stats.lock();
        stats.errors += u64::from(failure.is_some());
        stats.last_error = failure.map(ToString::to_string);
    }

    fn error(&self, action: &'static str, source: StoreError) -> BucketError {
        BucketError::Store { action, url: self.url.clone(), source }
    }
}
