//! Proposals: writing to the metadata log.
//!
//! Only the leader proposes. A proposal names its base, the entry whose image it was decided on,
//! and is appended only if the metadata has not changed since. Otherwise the controller decides
//! again on the newer image.
//!
//! So only the successor of its base, the next entry with records, can be a given proposal. A
//! leader that is deposed before the commit reads the outcome from its own log. It must not have
//! the command decided again before that, because it might find its own change.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::ClientWriteResponse;
use ottla_metadata::{LogEntry, MetadataRecord, encode_entry};
use ottla_wire::base::{Bug, Offset};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::time::{sleep, timeout};

use super::state_machine::LatestImage;
use super::types::{Entry, Proposal, Raft, epoch_of, offset_of};
use super::view::{Metrics, View};
use super::{ConsensusError, Proposed};

/// How long a leader waits for earlier entries to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before the next proposal while this node cannot append.
const NO_LEADER_BACKOFF: Duration = Duration::from_millis(50);

/// How long a node tries to learn the outcome of a proposal that it could not commit.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a proposal is not known to be committed.
#[derive(Debug)]
pub enum ProposeError {
    /// Its base is outdated, or this node does not lead: decide again on the latest image.
    Stale,
    /// It was appended, and may have been committed or may still be.
    OutcomeUnknown,
    /// A retry will not help.
    Failed(ConsensusError),
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale => f.write_str("the metadata changed concurrently"),
            Self::OutcomeUnknown => f.write_str("the quorum did not confirm the change"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ProposeError {}

/// The result of one attempt to append.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Committed(Proposed),
    /// Not appended, because the base is outdated.
    Stale,
    /// Not appended, because the node does not lead or has not applied all earlier entries yet.
    NotReady,
    /// The node may have appended it in this term, before it lost its majority.
    Interrupted(u64),
    /// The records conflict with the metadata.
    Rejected,
}

/// Appends this node's proposals while it leads.
#[derive(Clone)]
pub(super) struct Writer {
    raft: Raft,
    view: Arc<View>,
    latest: LatestImage,
    /// Held from the check of a base until the fate of its entry is known.
    appending: Arc<Mutex<()>>,
}

/// Whether the node leads and has applied its whole log, including an entry of its own term.
fn is_ready(metrics: &Metrics) -> bool {
    let applied = metrics.last_applied;
    metrics.current_leader == Some(metrics.id)
        && applied.map(|id| id.index) >= metrics.last_log_index
        && applied.is_some_and(|id| id.leader_id.term == metrics.current_term)
}

/// The outcome of a proposal of `records`, given the `successor` of its base. If another node has
/// made the same decision on the same base, the entry serves both.
fn outcome_in(successor: Entry, records: Vec<MetadataRecord>) -> Result<Proposed, ProposeError> {
    let at = Proposed { offset: offset_of(&successor.log_id), epoch: epoch_of(&successor.log_id) };
    // Records that have been through the log are equal only in what it stores of them.
    let encode = |records| encode_entry(&LogEntry::Records(records), at.offset, at.epoch, 0);
    let EntryPayload::Normal(Proposal { records: committed, .. }) = successor.payload else {
        return Err(ProposeError::Stale);
    };
    if encode(committed.to_vec()) == encode(records) { Ok(at) } else { Err(ProposeError::Stale) }
}

impl Writer {
    pub(super) fn new(raft: Raft, view: Arc<View>, latest: LatestImage) -> Self {
        Self { raft, view, latest, appending: Arc::default() }
    }

    pub(super) async fn propose(
        self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> Result<Proposed, ProposeError> {
        let successor = if records.is_empty() { None } else { self.latest.successor_of(base) };
        match (self.attempt(base, records.clone()).await, successor) {
            (Outcome::Committed(proposed), _) => Ok(proposed),
            (Outcome::Rejected, _) => Err(ProposeError::Failed(ConsensusError::Rejected)),
            (Outcome::Stale, _) => Err(ProposeError::Stale),
            _ if self.has_stopped() => Err(ProposeError::Failed(ConsensusError::Stopped)),
            (Outcome::Interrupted(term), Some(successor))
                if !Bug::UnansweredProposalRepeated.is_planted() =>
            {
                outcome_in(self.settle(base, term, successor).await?, records)
            }
            (Outcome::NotReady | Outcome::Interrupted(_), _) => {
                sleep(NO_LEADER_BACKOFF).await;
                Err(ProposeError::Stale)
            }
        }
    }

    /// Refuses the proposal of a deposed leader of 0.4.0, which then forwards its commands. It
    /// proposes a no-op to learn the fate of its last entry, so that one is appended.
    pub(super) async fn refuse(&self, base: Offset, is_no_op: bool) -> Offset {
        if is_no_op {
            self.attempt(base, vec![MetadataRecord::NoOp]).await;
        }
        self.latest.get().offset()
    }

    /// Appends `records`. Without any, only checks `base`.
    async fn attempt(&self, base: Offset, records: Vec<MetadataRecord>) -> Outcome {
        if !self.view.is_leader() {
            return Outcome::NotReady;
        }
        let Ok(guard) = timeout(APPLY_TIMEOUT, Arc::clone(&self.appending).lock_owned()).await
        else {
            return Outcome::NotReady;
        };
        let is_decided = |it: &Metrics| it.current_leader != Some(it.id) || is_ready(it);
        let wait = self.raft.wait(Some(APPLY_TIMEOUT));
        let metrics = wait.metrics(is_decided, "the leader has applied its log").await;
        let ready = metrics.ok().filter(|metrics| is_ready(metrics) && self.view.is_leader());
        let Some(applied) = ready.and_then(|metrics| metrics.last_applied) else {
            return Outcome::NotReady;
        };
        // The entries after the image's offset changed nothing.
        let image = self.latest.get();
        if base < image.offset() || base > offset_of(&applied) {
            return Outcome::Stale;
        }
        if records.is_empty() {
            return Outcome::Committed(Proposed { offset: base, epoch: image.epoch() });
        }
        self.append(guard, applied.leader_id.term, records).await
    }

    async fn append(
        &self,
        guard: OwnedMutexGuard<()>,
        term: u64,
        records: Vec<MetadataRecord>,
    ) -> Outcome {
        // The caller may be dropped, but the lock must last until the entry's fate is known.
        let raft = self.raft.clone();
        let writing = ottla_runtime::spawn(async move {
            let written = raft.client_write(Proposal::new(records)).await;
            drop(guard);
            written
        });
        match writing.await {
            Ok(Ok(ClientWriteResponse { log_id: id, data: Ok(()), .. })) => {
                Outcome::Committed(Proposed { offset: offset_of(&id), epoch: epoch_of(&id) })
            }
            Ok(Ok(ClientWriteResponse { data: Err(error), .. })) => {
                tracing::error!(%error, "a metadata change conflicts with earlier entries");
                Outcome::Rejected
            }
            Ok(Err(RaftError::Fatal(error))) if !matches!(error, Fatal::Stopped) => {
                tracing::error!(%error, "a metadata change could not be written");
                Outcome::Interrupted(term)
            }
            _ => Outcome::Interrupted(term),
        }
    }

    /// Waits for the `successor` of `base`, or for an entry of a later `term`, after which the
    /// proposal can no longer be committed. While this node leads, a no-op makes a successor. The
    /// proposal itself is not repeated: a deposed leader's decision to fence a broker is void.
    async fn settle(
        &self,
        base: Offset,
        term: u64,
        mut successor: oneshot::Receiver<Entry>,
    ) -> Result<Entry, ProposeError> {
        let settled = async {
            loop {
                // The successor is sent before the metrics show it or any later entry.
                let applied = self.view.metrics(|it| it.last_applied);
                match successor.try_recv() {
                    Ok(entry) => return Ok(entry),
                    Err(TryRecvError::Closed) => return Err(ProposeError::OutcomeUnknown),
                    Err(TryRecvError::Empty) => {}
                }
                if applied.is_some_and(|id| id.leader_id.term > term) {
                    return Err(ProposeError::Stale);
                }
                if self.has_stopped() {
                    return Err(ProposeError::Failed(ConsensusError::Stopped));
                }
                self.attempt(base, vec![MetadataRecord::NoOp]).await;
                sleep(NO_LEADER_BACKOFF).await;
            }
        };
        timeout(SETTLE_TIMEOUT, settled).await.unwrap_or(Err(ProposeError::OutcomeUnknown))
    }

    fn has_stopped(&self) -> bool {
        self.view.metrics(|it| it.running_state.is_err())
    }
}
