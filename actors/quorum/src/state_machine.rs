//! Applies committed entries to the image, publishes each new image, and keeps the snapshot.
//!
//! An entry that conflicts with earlier ones is skipped. All nodes apply the same entries in the
//! same order, so all skip it; its proposer gets an error.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use ottla_metadata::{ApplyError, MetadataImage, SnapshotContent, decode_snapshot};
use ottla_runtime::{blocking, now, watch};
use ottla_wire::base::Offset;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::retry::{Retrier, Shutdown, flatten};
use super::snapshots::{SnapshotId, Snapshots, Stored};
use super::types::{
    Applied, Entry, LogId, Proposal, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
    epoch_of, offset_of, to_membership,
};
use super::{Committed, ConsensusError, Replayed, stopped};

#[derive(Debug, Default)]
struct State {
    image: Arc<MetadataImage>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The newest snapshot, encoded for followers.
    snapshot: Option<Snapshot>,
    /// Whether entries are published, which they are not while the log is replayed at startup.
    is_publishing: bool,
    last_replayed: Option<Replayed>,
    /// The last entry of `snapshot`. The log must not be purged beyond it.
    snapshot_end: watch::Sender<Option<LogId>>,
    successors: Vec<SuccessorWatch>,
}

/// Waits for the first entry that changes the metadata after `base`.
#[derive(Debug)]
struct SuccessorWatch {
    base: Offset,
    reply: oneshot::Sender<Entry>,
}

impl State {
    /// The state machine has failed. Closing the channel fails a purge that waits for a snapshot.
    fn abandon_snapshots(&mut self) {
        self.snapshot_end = watch::Sender::new(None);
    }

    /// Keeps `snapshot`, which is on disk, unless there is a newer one: openraft may install a
    /// snapshot from the leader while it builds one of its own.
    fn offer_snapshot(&mut self, snapshot: Snapshot) {
        let end = snapshot.meta.last_log_id;
        if self.snapshot.as_ref().is_none_or(|current| current.meta.last_log_id < end) {
            self.snapshot = Some(snapshot);
            self.snapshot_end.send_replace(end);
        }
    }
}

impl From<Stored> for Snapshot {
    fn from(Stored { meta, bytes, .. }: Stored) -> Self {
        Self { meta, snapshot: bytes }
    }
}

/// The state machine; clones share the state. The stream of committed entries ends when the last
/// clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct StateMachine {
    state: Arc<Mutex<State>>,
    snapshots: Snapshots,
    committed: mpsc::Sender<Committed>,
    shutdown: Shutdown,
}

/// Reads the latest image, without keeping the state machine alive.
#[derive(Clone, Debug)]
pub(super) struct LatestImage(Arc<Mutex<State>>);

impl LatestImage {
    pub(super) fn get(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.0.lock().image)
    }

    /// Resolves to the first entry that changes the metadata after `base`, or fails if a snapshot
    /// hides that entry. Returns `None` if it has been applied already.
    pub(super) fn successor_of(&self, base: Offset) -> Option<oneshot::Receiver<Entry>> {
        let mut state = self.0.lock();
        if state.image.offset() > base {
            return None;
        }
        let (reply, successor) = oneshot::channel();
        state.successors.retain(|watch| !watch.reply.is_closed());
        state.successors.push(SuccessorWatch { base, reply });
        Some(successor)
    }

    pub(super) fn take_last_replayed(&self) -> Option<Replayed> {
        self.0.lock().last_replayed.take()
    }

    /// Returns the current image, and publishes every later one.
    pub(super) fn start_publishing(&self) -> Arc<MetadataImage> {
        let mut state = self.0.lock();
        state.is_publishing = true;
        Arc::clone(&state.image)
    }
}

fn image_of(content: &SnapshotContent, last: &LogId) -> io::Result<MetadataImage> {
    let (image, _) = MetadataImage::default().apply(&content.records).map_err(io::Error::other)?;
    Ok(image.at(offset_of(last), epoch_of(last)))
}

impl StateMachine {
    /// Creates the state machine from the newest snapshot, if there is one.
    pub(super) fn open(
        snapshots: Snapshots,
        committed: mpsc::Sender<Committed>,
    ) -> Result<Self, ConsensusError> {
        let mut state = State::default();
        if let Some(stored) = snapshots.newest()?
            && let Some(last) = stored.meta.last_log_id
        {
            let image = image_of(&stored.content, &last).map_err(|error| {
                tracing::error!(%error, "cannot build a metadata image from the snapshot");
                ConsensusError::Stopped
            })?;
            state.image = Arc::new(image);
            state.applied = Some(last);
            state.membership = stored.meta.last_membership.clone();
            state.offer_snapshot(stored.into());
        }
        Ok(Self {
            state: Arc::new(Mutex::new(state)),
            snapshots,
            committed,
            shutdown: Shutdown::new(),
        })
    }

    /// Follows the last entry of the newest snapshot on disk.
    pub(super) fn snapshot_end(&self) -> watch::Receiver<Option<LogId>> {
        self.state.lock().snapshot_end.subscribe()
    }

    pub(super) fn latest(&self) -> LatestImage {
        LatestImage(Arc::clone(&self.state))
    }

    /// Applies an entry, and returns the result and the image to publish.
    fn apply_entry(&self, entry: &Entry) -> (Applied, Option<Committed>) {
        let mut state = self.state.lock();
        let id = entry.log_id;
        let committed = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                state.membership = StoredMembership::new(Some(id), membership.clone());
                None
            }
            EntryPayload::Normal(Proposal { records, .. }) => match state.image.apply(&**records) {
                Ok((image, delta)) => {
                    let image = Arc::new(image.at(offset_of(&id), epoch_of(&id)));
                    let before = std::mem::replace(&mut state.image, Arc::clone(&image));
                    for watch in state.successors.extract_if(.., |it| it.base < offset_of(&id)) {
                        // The proposer may have had its response.
                        drop(watch.reply.send(entry.clone()));
                    }
                    if state.is_publishing {
                        Some(Committed { image, delta: Some(delta) })
                    } else {
                        state.last_replayed = Some(Replayed { before, after: image, delta });
                        None
                    }
                }
                Err(error) => {
                    state.applied = Some(id);
                    return (Err(error), None);
                }
            },
        };
        state.applied = Some(id);
        (Ok(()), committed)
    }

    /// Removes all snapshots but the newest, in the background.
    fn remove_old(snapshots: &Snapshots, mut retrier: Retrier) {
        let snapshots = snapshots.clone();
        ottla_runtime::spawn(async move {
            let removed = retrier.retry_always("remove old snapshots", || {
                let snapshots = snapshots.clone();
                flatten(blocking(move || snapshots.remove_old()))
            });
            removed.await;
        });
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.state.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let (applied, committed) = self.apply_entry(&entry);
            self.snapshots.guard.on_applied(&entry.log_id);
            if let Some(committed) = committed {
                // The receiver is gone while the controller stops.
                drop(self.committed.send(committed).await);
            }
            if let Err(error) = &applied {
                let offset = entry.log_id.index;
                if matches!(error, ApplyError::UnknownResourceType { .. }) {
                    // A newer version wrote it, so skipping it would lose metadata.
                    self.state.lock().abandon_snapshots();
                    return Err(io::Error::other(error.to_string()));
                }
                tracing::error!(offset, %error, "skipping a conflicting metadata entry");
            }
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (state, snapshots) = (Arc::clone(&self.state), self.snapshots.clone());
        SnapshotBuilder { state, snapshots, retrier: self.shutdown.retrier() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Bytes) -> io::Result<()> {
        let Some(last) = meta.last_log_id else { return Ok(()) };
        let snapshot = Snapshot { meta: meta.clone(), snapshot: bytes.clone() };
        let snapshots = self.snapshots.clone();
        let stored = blocking(move || {
            let image = image_of(&decode_snapshot(&bytes).map_err(io::Error::other)?, &last)?;
            snapshots.put(SnapshotId::ending_at(&last), &bytes).map_err(io::Error::other)?;
            Ok(image)
        });
        let stored = stored.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let image = stored.inspect_err(|_| self.state.lock().abandon_snapshots())?;
        Self::remove_old(&self.snapshots, self.shutdown.retrier());
        let image = Arc::new(image);
        let is_publishing = {
            let mut state = self.state.lock();
            state.image = Arc::clone(&image);
            state.successors.retain(|watch| watch.base >= image.offset());
            state.applied = Some(last);
            state.membership = meta.last_membership.clone();
            state.offer_snapshot(snapshot);
            state.is_publishing
        };
        if is_publishing {
            drop(self.committed.send(Committed { image, delta: None }).await);
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.state.lock().snapshot.clone())
    }
}

/// Writes snapshots concurrently with the state machine.
#[derive(Debug)]
pub(super) struct SnapshotBuilder {
    state: Arc<Mutex<State>>,
    snapshots: Snapshots,
    retrier: Retrier,
}

impl SnapshotBuilder {
    /// Writes a snapshot of the current image.
    async fn write(state: &Mutex<State>, snapshots: Snapshots) -> Result<Stored, String> {
        let (image, last, membership) = {
            let state = state.lock();
            (Arc::clone(&state.image), state.applied, state.membership.clone())
        };
        let last = last.ok_or("no entry is applied")?;
        let written = blocking(move || {
            let at = membership.log_id().as_ref().map(|id| (offset_of(id), epoch_of(id)));
            let content = SnapshotContent {
                membership_at: at,
                membership: to_membership(membership.membership()),
                records: image.to_records(),
            };
            snapshots.write(SnapshotId::ending_at(&last), content, now().wall_ms)
        });
        flatten(written).await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (state, snapshots, retrier) = (&*self.state, &self.snapshots, &mut self.retrier);
        let write = || Self::write(state, snapshots.clone());
        let Some(stored) = retrier.retry_always("write a snapshot", write).await else {
            return Err(stopped(()));
        };
        StateMachine::remove_old(snapshots, retrier.clone());
        let snapshot = Snapshot::from(stored);
        state.lock().offer_snapshot(snapshot.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::LeaderEpoch;

    use super::*;
    use crate::types::log_id;

    #[test]
    fn a_snapshot_that_was_built_does_not_replace_a_newer_one_that_was_installed() {
        let end = |offset| Some(log_id(Offset(offset), LeaderEpoch(1)));
        let mut state = State::default();
        for (offered, kept) in [(20, 20), (10, 20), (30, 30)] {
            let meta = SnapshotMeta { last_log_id: end(offered), ..SnapshotMeta::default() };
            state.offer_snapshot(Snapshot { meta, snapshot: Bytes::new() });
            assert_eq!(state.snapshot.as_ref().unwrap().meta.last_log_id, end(kept));
            assert_eq!(*state.snapshot_end.borrow(), end(kept));
        }
    }
}
