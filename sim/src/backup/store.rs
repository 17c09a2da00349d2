//! An object store that is slow, fails, stalls and loses responses.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_remote::{Bucket, MemoryStore, Store, StoreError, StoreFuture};
use ottla_runtime::random;
use parking_lot::Mutex;

use crate::clients::{one_in, pause};
use crate::trace::Trace;

/// The URL in the brokers' settings. Nothing connects to it.
pub(crate) const URL: &str = "s3://simulated/cluster";
/// The maximum latency in each direction.
const LATENCY_MS: u64 = 20;
/// The longest stall, which outlasts the timeout of a request.
const STALL_MS: u64 = 45_000;

/// How the store treats the requests that are sent now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Healthy,
    /// Every request fails without effect.
    Down,
    /// Half of the requests take effect, and then fail.
    LosesResponses,
    /// Some requests take effect late, perhaps after their sender has given up or died.
    Stalls,
}

/// A simulated bucket. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct SimStore {
    objects: MemoryStore,
    condition: Arc<Mutex<Condition>>,
    trace: Trace,
}

impl SimStore {
    pub(crate) fn new(trace: Trace) -> Self {
        Self { objects: MemoryStore::default(), condition: Arc::default(), trace }
    }

    pub(super) fn set_condition(&self, condition: Condition) {
        *self.condition.lock() = condition;
    }

    pub(super) fn objects(&self) -> BTreeMap<String, Bytes> {
        self.objects.objects()
    }

    /// A healthy store with what this one would hold if all machines were lost now.
    pub(super) fn snapshot(&self) -> Self {
        let copy = Self::new(self.trace.clone());
        for (key, content) in self.objects() {
            // a store in memory acts when it is called
            drop(copy.objects.create(&key, vec![content]));
        }
        copy
    }

    /// Opens the bucket, as a command does.
    pub(super) fn open(&self) -> Bucket {
        Bucket::new(Arc::new(self.clone()), URL)
    }

    fn request<T: Send + 'static>(
        &self,
        key: &str,
        apply: impl FnOnce(&MemoryStore, &str) -> StoreFuture<T> + Send + 'static,
    ) -> StoreFuture<T> {
        self.trace.note("store", 0, key.as_bytes());
        let condition = *self.condition.lock();
        let objects = self.objects.clone();
        let key = key.to_owned();
        let unavailable = |why: &str| StoreError::Unavailable(why.to_owned());
        // a task of its own, because dropping a request does not recall it
        let response = actix_rt::spawn(async move {
            let stalls = condition == Condition::Stalls && one_in(6);
            pause(if stalls { 1 + random() % STALL_MS } else { LATENCY_MS }).await;
            if condition == Condition::Down {
                return Err(unavailable("the store is down"));
            }
            let result = apply(&objects, &key).await;
            pause(LATENCY_MS).await;
            if condition == Condition::LosesResponses && one_in(2) {
                return Err(unavailable("the response was lost"));
            }
            result
        });
        Box::pin(async move { response.await.map_err(|_| unavailable("the run has ended"))? })
    }
}

impl Store for SimStore {
    fn create(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.request(key, move |objects, key| objects.create(key, parts))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.request(key, move |objects, key| objects.get(key, range))
    }

    fn list(&self, folder: &str, after: &str, limit: usize) -> StoreFuture<Vec<String>> {
        let after = after.to_owned();
        self.request(folder, move |objects, folder| objects.list(folder, &after, limit))
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        self.request(&keys.concat(), move |objects, _| objects.delete(keys))
    }
}
