//! Applies committed entries to the image and hands each new image on.
//!
//! An entry that contradicts those before it changes nothing, here and on every other node, as all
//! apply the same entries in the same order. Who proposed it learns so and decides anew.

use std::io::Cursor;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EmptyNode, EntryPayload, ErrorSubject, ErrorVerb, LogId, OptionalSend,
    RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageIOError, StoredMembership,
};
use ottla_metadata::{ApplyError, MetadataImage, SnapshotContent, decode_snapshot};
use ottla_runtime::{blocking, now};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::again::{Life, LifeWatch, done};
use super::snapshots::{SnapshotId, Snapshots, Stored};
use super::types::{
    Applied, Entry, NodeId, Proposal, RaftStorageError, TypeConfig, epoch_of, offset_of,
    to_membership,
};
use super::{Committed, ConsensusError};

type Membership = StoredMembership<NodeId, EmptyNode>;

#[derive(Debug, Default)]
struct State {
    image: Arc<MetadataImage>,
    applied: Option<LogId<NodeId>>,
    membership: Membership,
    snapshot: Option<Held>,
    /// Whether entries are handed on: not while the log is replayed at start.
    live: bool,
}

/// The newest snapshot, as it would be sent.
#[derive(Debug)]
struct Held {
    meta: SnapshotMeta<NodeId, EmptyNode>,
    bytes: Vec<u8>,
}

impl From<Stored> for Held {
    fn from(Stored { meta, bytes, .. }: Stored) -> Self {
        Self { meta, bytes }
    }
}

/// The state machine; clones share the state. When the last is gone, so is the node: the stream of
/// committed entries ends.
#[derive(Clone, Debug)]
pub(super) struct StateMachine {
    state: Arc<Mutex<State>>,
    snapshots: Snapshots,
    committed: mpsc::Sender<Committed>,
    life: Life,
}

/// Shows the newest state, without keeping the state machine alive.
#[derive(Clone, Debug)]
pub(super) struct Newest(Arc<Mutex<State>>);

impl Newest {
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.0.lock().image)
    }

    /// The image so far; every entry behind it is handed on from here on.
    pub(super) fn go_live(&self) -> Arc<MetadataImage> {
        let mut state = self.0.lock();
        state.live = true;
        Arc::clone(&state.image)
    }
}

fn failed(verb: ErrorVerb, error: &(impl std::error::Error + 'static)) -> RaftStorageError {
    StorageIOError::new(ErrorSubject::StateMachine, verb, AnyError::new(error)).into()
}

fn image_of(content: &SnapshotContent, last: &LogId<NodeId>) -> Result<MetadataImage, AnyError> {
    let built = MetadataImage::default().apply(&content.records);
    let (image, _) = built.map_err(|e| AnyError::new(&e))?;
    Ok(image.at(offset_of(last), epoch_of(last)))
}

impl StateMachine {
    /// A state machine at its newest snapshot, or at nothing.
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
            state.snapshot = Some(stored.into());
        }
        Ok(Self { state: Arc::new(Mutex::new(state)), snapshots, committed, life: Life::new() })
    }

    pub(super) fn newest(&self) -> Newest {
        Newest(Arc::clone(&self.state))
    }

    /// Whether the entry changed the state, and what is to be handed on.
    fn apply_entry(&self, entry: &Entry) -> (Applied, Option<Committed>) {
        let mut state = self.state.lock();
        let id = entry.log_id;
        let committed = match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                state.membership = StoredMembership::new(Some(id), membership.clone());
                None
            }
            EntryPayload::Normal(Proposal(records)) => match state.image.apply(records) {
                Ok((image, delta)) => {
                    state.image = Arc::new(image.at(offset_of(&id), epoch_of(&id)));
                    let image = Arc::clone(&state.image);
                    state.live.then_some(Committed { image, delta: Some(delta) })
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

    /// Removes the snapshots that the newest one replaces; nobody waits for it.
    fn tidy(snapshots: &Snapshots, mut life: LifeWatch) {
        let snapshots = snapshots.clone();
        actix_rt::spawn(async move {
            let tidied = life.until_done("remove old snapshots", || {
                let snapshots = snapshots.clone();
                done(blocking(move || snapshots.tidy()))
            });
            tidied.await;
        });
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<NodeId>>, Membership), RaftStorageError> {
        let state = self.state.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, RaftStorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut answers = Vec::new();
        for entry in entries {
            let (applied, committed) = self.apply_entry(&entry);
            self.snapshots.lease.applied(&entry.log_id);
            if let Some(committed) = committed {
                // nobody listens any more while the controller stops
                drop(self.committed.send(committed).await);
            }
            if let Err(error) = &applied {
                let offset = entry.log_id.index;
                if matches!(error, ApplyError::UnknownResourceType { .. }) {
                    // written by a version that knows more: passed over, it would be lost
                    return Err(failed(ErrorVerb::Write, error));
                }
                tracing::error!(offset, %error, "skipping a conflicting metadata entry");
            }
            answers.push(applied);
        }
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (state, snapshots) = (Arc::clone(&self.state), self.snapshots.clone());
        SnapshotBuilder { state, snapshots, life: self.life.watch() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, RaftStorageError> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<NodeId, EmptyNode>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), RaftStorageError> {
        let bytes = snapshot.into_inner();
        let content = decode_snapshot(&bytes).map_err(|e| failed(ErrorVerb::Read, &e))?;
        let Some(last) = meta.last_log_id else { return Ok(()) };
        let image = image_of(&content, &last)
            .map_err(|e| StorageIOError::new(ErrorSubject::StateMachine, ErrorVerb::Write, e))?;
        self.snapshots
            .put(SnapshotId::ending_at(&last), &bytes)
            .map_err(|e| failed(ErrorVerb::Write, &e))?;
        Self::tidy(&self.snapshots, self.life.watch());
        let image = Arc::new(image);
        let live = {
            let mut state = self.state.lock();
            state.image = Arc::clone(&image);
            state.applied = Some(last);
            state.membership = meta.last_membership.clone();
            state.snapshot = Some(Held { meta: meta.clone(), bytes });
            state.live
        };
        if live {
            drop(self.committed.send(Committed { image, delta: None }).await);
        }
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<TypeConfig>>, RaftStorageError> {
        let state = self.state.lock();
        Ok(state.snapshot.as_ref().map(|stored| Snapshot {
            meta: stored.meta.clone(),
            snapshot: Box::new(Cursor::new(stored.bytes.clone())),
        }))
    }
}

/// Writes snapshots beside the state machine, for as long as that takes.
#[derive(Debug)]
pub(super) struct SnapshotBuilder {
    state: Arc<Mutex<State>>,
    snapshots: Snapshots,
    life: LifeWatch,
}

impl SnapshotBuilder {
    /// Writes the newest state down.
    async fn write(state: &Mutex<State>, snapshots: Snapshots) -> Result<Stored, String> {
        let (image, last, membership) = {
            let state = state.lock();
            (Arc::clone(&state.image), state.applied, state.membership.clone())
        };
        let last = last.unwrap_or_default();
        let written = blocking(move || {
            let at = membership.log_id().as_ref().map(|id| (offset_of(id), epoch_of(id)));
            let content = SnapshotContent {
                membership_at: at,
                membership: to_membership(membership.membership()),
                records: image.to_records(),
            };
            snapshots.write(SnapshotId::ending_at(&last), content, now().wall_ms)
        });
        done(written).await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, RaftStorageError> {
        let (state, snapshots, life) = (&*self.state, &self.snapshots, &mut self.life);
        let write = || Self::write(state, snapshots.clone());
        let Some(stored) = life.until_done("write a snapshot", write).await else {
            // nobody hears it any more
            return Err(failed(ErrorVerb::Write, &ConsensusError::Stopped));
        };
        StateMachine::tidy(snapshots, life.clone());
        let snapshot = Snapshot {
            meta: stored.meta.clone(),
            snapshot: Box::new(Cursor::new(stored.bytes.clone())),
        };
        state.lock().snapshot = Some(stored.into());
        Ok(snapshot)
    }
}
