//! A store in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{Store, StoreError, StoreFuture};

/// A store whose requests take effect when they are made. Clones share their objects.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<BTreeMap<String, Bytes>>>);

impl MemoryStore {
    /// All objects by key.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().clone()
    }
}

impl Store for MemoryStore {
    fn create(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        let result = match self.0.lock().entry(key.to_owned()) {
            Entry::Occupied(_) => Err(StoreError::AlreadyExists),
            Entry::Vacant(entry) => {
                entry.insert(parts.concat().into());
                Ok(())
            }
        };
        Box::pin(ready(result))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        let range = range.unwrap_or(0..u64::MAX);
        let found = self.0.lock().get(key).map(|object| {
            let clip = |position: u64| position.min(object.len() as u64) as usize;
            object.slice(clip(range.start)..clip(range.end))
        });
        Box::pin(ready(found.ok_or(StoreError::NotFound)))
    }

    fn list(&self, folder: &str, after: &str, limit: usize) -> StoreFuture<Vec<String>> {
        let prefix = format!("{folder}/");
        let objects = self.0.lock();
        let keys = objects.keys().filter(|key| key.starts_with(&prefix) && key.as_str() > after);
        let keys: Vec<String> = keys.take(limit).cloned().collect();
        Box::pin(ready(Ok(keys)))
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        for key in keys {
            self.0.lock().remove(&key);
        }
        Box::pin(ready(Ok(())))
    }
}
