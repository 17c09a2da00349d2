//! Watchers that wait for new records in a partition: long polls and followers.
//!
//! A long poll (`FetchWait`) is shared by all partitions that a fetch request watches and ends with
//! that request. A follower's watchers persist across requests.

use std::sync::{Arc, OnceLock};

use ottla_log::partition::{Isolation, LongPoll, RequestId};
use ottla_runtime::serial;
use ottla_wire::base::Offset;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// The wait of one fetch request for a number of bytes, summed over all its partitions.
#[derive(Debug)]
pub struct FetchWait {
    /// The unique id of this wait. It is a serial number because a memory address would differ
    /// between runs of a simulation. All cores share the source of those, so it is drawn only if
    /// an actor holds a watcher.
    id: OnceLock<u64>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    missing: u64,
    /// The indexes of the request's partitions that have changed.
    dirty: Vec<u32>,
    /// The partition that ended the wait, until the wait is closed.
    ended_by: Option<u32>,
    wake: Option<oneshot::Sender<()>>,
}

/// Which partitions changed while a fetch request waited for records.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WaitOutcome {
    /// The indexes of the partitions that have changed, without duplicates.
    pub ready: Vec<u32>,
    /// The partition that ended the wait; its watcher is already removed.
    pub ended_by: Option<u32>,
}

impl FetchWait {
    /// Starts a wait for `missing` more bytes. The receiver resolves when they are available or
    /// when a partition ends the wait.
    #[must_use]
    pub fn new(missing: u64) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (wake, woken) = oneshot::channel();
        let state = State { missing, dirty: Vec::new(), ended_by: None, wake: Some(wake) };
        (Arc::new(Self { id: OnceLock::new(), state: Mutex::new(state) }), woken)
    }

    /// Ends the wait. Unless the deadline has passed, the caller must send an
    /// [`Unwatch`](super::messages::Unwatch) to each partition that may still hold a watcher for
    /// this wait.
    #[must_use]
    pub fn close(&self) -> WaitOutcome {
        let mut state = self.state.lock();
        state.wake = None;
        let mut ready = std::mem::take(&mut state.dirty);
        ready.sort_unstable();
        ready.dedup();
        WaitOutcome { ready, ended_by: state.ended_by.take() }
    }

    /// Whether the fetch still waits.
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().wake.as_ref().is_some_and(|wake| !wake.is_closed())
    }

    /// Returns the unique id of this wait.
    pub(super) fn id(&self) -> RequestId {
        RequestId(*self.id.get_or_init(serial))
    }

    fn note(&self, index: u32, bytes: Option<u64>) -> bool {
        let mut state = self.state.lock();
        if state.wake.is_none() {
            // A fetch that is woken but has not run yet takes this partition's records along,
            // which saves the client a request.
            if state.ended_by.is_some() {
                state.dirty.push(index);
            }
            return false;
        }
        state.dirty.push(index);
        state.missing = bytes.map_or(0, |bytes| state.missing.saturating_sub(bytes));
        if state.missing > 0 {
            return true;
        }
        state.ended_by = Some(index);
        if let Some(wake) = state.wake.take() {
            // The request may have timed out in the meantime.
            let _ = wake.send(());
        }
        false
    }
}

/// A fetch request's watch on one partition.
#[derive(Clone, Debug)]
pub struct FetchWatcher {
    /// The fetch request's wait for bytes, shared by the watchers of all its partitions.
    pub wait: Arc<FetchWait>,
    /// The partition's index in the request.
    pub index: u32,
    /// The deadline, in monotonic milliseconds.
    pub deadline_ms: u64,
    /// The request's isolation level, which determines the offset that it waits for.
    pub isolation: Isolation,
}

impl FetchWatcher {
    /// Converts this watcher into the long poll that the partition's state machine holds, waiting
    /// for records from offset `seen` on.
    pub(super) fn into_poll(self, seen: Offset) -> LongPoll<Watcher> {
        let (deadline_ms, request) = (self.deadline_ms, self.wait.id());
        LongPoll { seen, deadline_ms, request, watcher: Watcher::Fetch(self) }
    }

    /// Reports newly readable bytes. Returns true if the request keeps waiting.
    #[must_use]
    pub(crate) fn add_bytes(&self, bytes: u64) -> bool {
        self.wait.note(self.index, Some(bytes))
    }

    /// Reports that the partition's state has changed, which wakes the request immediately.
    pub(crate) fn wake_now(&self) {
        self.wait.note(self.index, None);
    }
}

/// The partitions of a follower's fetch session that have changed. Each entry is the partition's
/// number in the session and the serial number of the watcher that reported the change.
#[derive(Debug)]
pub(crate) struct ReadyPartitions {
    id: u64,
    noted: Mutex<Vec<(u32, u32)>>,
    changed: Notify,
}

impl Default for ReadyPartitions {
    fn default() -> Self {
        Self { id: serial(), noted: Mutex::default(), changed: Notify::new() }
    }
}

impl ReadyPartitions {
    /// Passes the entries added since the last call to `each`, which must not drop a watcher.
    pub(crate) fn drain(&self, mut each: impl FnMut(u32, u32)) {
        self.noted.lock().drain(..).for_each(|(number, serial)| each(number, serial));
    }

    /// Waits until an entry is added.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// A follower's watch on one partition. Dropping it adds the partition to the changed partitions of
/// the follower's fetch session. It is dropped when there are new records, when the partition's
/// state changes, and when the partition's actor dies.
#[derive(Debug)]
pub(crate) struct FollowerWatcher {
    /// The fetch session's list of changed partitions, to which this watcher adds its partition on
    /// drop.
    pub(crate) ready: Arc<ReadyPartitions>,
    /// The partition's number in the session.
    pub(crate) number: u32,
    /// Distinguishes this watcher from earlier watchers of the same partition.
    pub(crate) serial: u32,
}

impl FollowerWatcher {
    /// Returns the id of the fetch session's `ready` list. That identifies the watcher within a
    /// partition, because a session has one watcher per partition.
    pub(super) fn id(&self) -> RequestId {
        RequestId(self.ready.id)
    }
}

impl Drop for FollowerWatcher {
    fn drop(&mut self) {
        self.ready.noted.lock().push((self.number, self.serial));
        self.ready.changed.notify_one();
    }
}

/// Either kind of watcher on a partition.
#[derive(Debug)]
pub(super) enum Watcher {
    Fetch(FetchWatcher),
    Follower(FollowerWatcher),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_woken_fetch_learns_of_every_change_until_it_runs() {
        let (wait, mut woken) = FetchWait::new(1);
        assert!(!wait.note(5, None));
        assert!(woken.try_recv().is_ok());
        assert!(!wait.note(2, Some(100)));
        assert_eq!(wait.close(), WaitOutcome { ready: vec![2, 5], ended_by: Some(5) });
        assert!(!wait.note(3, None));
        assert_eq!(wait.close(), WaitOutcome::default());
    }
}
