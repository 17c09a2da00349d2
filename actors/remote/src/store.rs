//! The seam to an object store.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use futures_util::future::BoxFuture;

/// The result of a request. The request may take effect even if it fails or is dropped.
pub type StoreFuture<T> = BoxFuture<'static, Result<T, StoreError>>;

/// The bytes that a request has moved so far. It does not time out while they rise.
pub type Progress = Arc<AtomicU64>;

/// A strongly consistent store of immutable objects, with keys of the form `folder/name`. Timeouts
/// and retries are the caller's.
pub trait Store: Debug + Send + Sync {
    /// Stores the concatenation of `parts` atomically and durably, unless the key exists.
    fn create(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()>;

    /// Reads an object, or as much of a range as it has.
    fn get(&self, key: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes>;

    /// Returns the first `limit` keys in `folder` that sort after `after`, in ascending order.
    fn list(&self, folder: &str, after: &str, limit: usize) -> StoreFuture<Vec<String>>;

    /// Deletes those of the objects that exist, in any order.
    fn delete(&self, keys: Vec<String>) -> StoreFuture<()>;

    /// Like [`Self::create`], and reports its progress if the store can observe that.
    fn create_with_progress(&self, key: &str, parts: Vec<Bytes>, _: Progress) -> StoreFuture<()> {
        self.create(key, parts)
    }

    /// Like [`Self::get`], and reports its progress if the store can observe that.
    fn get_with_progress(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        _: Progress,
    ) -> StoreFuture<Bytes> {
        self.get(key, range)
    }

    /// What an operator can do about requests that get no response, if the store knows.
    fn advice_on_silence(&self) -> Option<String> {
        None
    }
}

/// Why a request to a store failed. No text holds a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No object has the key.
    #[error("the object does not exist")]
    NotFound,
    /// An object has the key.
    #[error("the object already exists")]
    AlreadyExists,
    /// The request will fail until an operator acts.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// There was no complete response. A retry may succeed, unless the address is wrong.
    #[error("{0}")]
    Unreachable(String),
}
