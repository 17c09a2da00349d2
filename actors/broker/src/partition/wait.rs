//! Who waits for a partition to have more: long polls, and brokers that follow it.
//!
//! A long poll is shared by the partitions that a request watches, and over with it. A follower's
//! watchers stay from one request to the next.

use std::sync::Arc;

use ottla_log::partition::RequestId;
use ottla_runtime::serial;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// What one fetch request waits for: that many bytes, over all its partitions.
#[derive(Debug)]
pub struct FetchWait {
    /// Drawn from a row, as places in memory would differ from one run of a simulation to the next.
    id: u64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    missing: u64,
    /// Partitions of the request that have news, by index.
    dirty: Vec<u32>,
    /// The partition that ended the wait: its watcher is gone.
    ended_by: Option<u32>,
    wake: Option<oneshot::Sender<()>>,
}

/// What a wait came to.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Waited {
    /// Which partitions have news, by index, each once.
    pub news: Vec<u32>,
    /// The partition that has no watcher any more, as it ended the wait.
    pub ended_by: Option<u32>,
}

impl FetchWait {
    /// Waits for `missing` more bytes; the receiver resolves when they are there, or when a
    /// partition says that waiting is over.
    #[must_use]
    pub fn new(missing: u64) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (wake, woken) = oneshot::channel();
        let state = State { missing, dirty: Vec::new(), ended_by: None, wake: Some(wake) };
        (Arc::new(Self { id: serial(), state: Mutex::new(state) }), woken)
    }

    /// Ends the wait. Partitions whose watchers may still be parked are to be told with an
    /// [`Unwatch`](super::messages::Unwatch), unless the deadline has passed.
    #[must_use]
    pub fn close(&self) -> Waited {
        let mut state = self.state.lock();
        state.wake = None;
        let mut news = std::mem::take(&mut state.dirty);
        news.sort_unstable();
        news.dedup();
        Waited { news, ended_by: state.ended_by }
    }

    /// Tells this wait from all others that anybody still knows of.
    pub(super) fn id(&self) -> RequestId {
        RequestId(self.id)
    }

    fn note(&self, index: u32, bytes: Option<u64>) -> bool {
        let mut state = self.state.lock();
        if state.wake.is_none() {
            return false;
        }
        state.dirty.push(index);
        state.missing = bytes.map_or(0, |bytes| state.missing.saturating_sub(bytes));
        if state.missing > 0 {
            return true;
        }
        state.ended_by = Some(index);
        if let Some(wake) = state.wake.take() {
            // the request may have given up meanwhile
            let _ = wake.send(());
        }
        false
    }
}

/// A fetch request's eye on one partition.
#[derive(Clone, Debug)]
pub struct FetchWatcher {
    /// The request.
    pub wait: Arc<FetchWait>,
    /// Which of its partitions.
    pub index: u32,
    /// When it gives up, in monotonic milliseconds.
    pub deadline_ms: u64,
}

impl FetchWatcher {
    /// That many bytes have become readable; true if the request waits for more.
    #[must_use]
    pub fn more(&self, bytes: u64) -> bool {
        self.wait.note(self.index, Some(bytes))
    }

    /// The partition is not what it was: the request must look at once.
    pub fn moved(&self) {
        self.wait.note(self.index, None);
    }
}

/// Which partitions of a follower's session have news: their numbers, and those of their watchers.
#[derive(Debug)]
pub(crate) struct News {
    id: u64,
    noted: Mutex<Vec<(u32, u32)>>,
    changed: Notify,
}

impl Default for News {
    fn default() -> Self {
        Self { id: serial(), noted: Mutex::default(), changed: Notify::new() }
    }
}

impl News {
    /// What has come since it was taken last.
    pub(crate) fn take(&self) -> Vec<(u32, u32)> {
        std::mem::take(&mut *self.noted.lock())
    }

    /// Waits until there is some.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// A follower's eye on one partition. It tells when it is dropped: when there is more, when the
/// partition is not what it was, and when its actor has died.
#[derive(Debug)]
pub(crate) struct FollowerWatcher {
    /// Where it tells.
    pub(crate) news: Arc<News>,
    /// The partition's number in the session.
    pub(crate) number: u32,
    /// Its own.
    pub(crate) serial: u32,
}

impl FollowerWatcher {
    /// The follower has one watcher in a partition: this names whose it is.
    pub(super) fn id(&self) -> RequestId {
        RequestId(self.news.id)
    }
}

impl Drop for FollowerWatcher {
    fn drop(&mut self) {
        self.news.noted.lock().push((self.number, self.serial));
        self.news.changed.notify_one();
    }
}

/// Whoever waits for a partition.
#[derive(Debug)]
pub(super) enum Watcher {
    Fetch(FetchWatcher),
    Follower(FollowerWatcher),
}
