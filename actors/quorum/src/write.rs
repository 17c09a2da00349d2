//! Proposals: writing to the metadata log.
//!
//! A proposal names its base, the entry whose image it was decided on. The leader appends it only
//! if the metadata has not changed since; otherwise the proposer decides again on the newer image.
//! A proposal that is delayed or delivered twice therefore has no effect. From metadata level 9 on,
//! the proposer is the leader itself, or one that has just been deposed. Below it, every node
//! proposes, and they take turns (`turns.rs`).
//!
//! So only the successor of its base, the next entry with records, can be a given proposal. A
//! proposer that gets no response reads the outcome from that entry, and needs no help from the
//! leader. It must not decide again before that, because it might find its own change.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use openraft::EntryPayload;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::ClientWriteResponse;
use ottla_metadata::{
    LogEntry, METADATA_LEVEL_FEATURE, MetadataImage, MetadataLevel, MetadataRecord, encode_entry,
};
use ottla_wire::base::{BrokerId, Bug, Offset};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::state_machine::LatestImage;
use super::turns::{Turn, TurnQueue};
use super::types::{Entry, Proposal, Raft, epoch_of, offset_of};
use super::view::{Metrics, View};
use super::wire::{Request, Write};
use super::{ConsensusError, Proposed};

/// How long a leader or a proposer waits for earlier entries to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before the next proposal while there is no leader.
const NO_LEADER_BACKOFF: Duration = Duration::from_millis(50);

/// How long a proposer tries to learn the outcome of a proposal that got no response.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a proposal is not known to be committed.
#[derive(Debug)]
pub enum ProposeError {
    /// Its base is outdated, or there is no leader: decide again on the latest image.
    Stale,
    /// It got no response, and may have been committed or may still be.
    OutcomeUnknown,
    /// A retry will not help.
    Failed(ConsensusError),
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale => f.write_str("the metadata changed concurrently"),
            Self::OutcomeUnknown => f.write_str("the quorum leader did not respond"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ProposeError {}

/// The leader's response to a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed(Proposed),
    /// Not appended; the leader's image is at this offset.
    Stale(Offset),
    /// The node does not lead, or has not applied all earlier entries yet. It may have appended the
    /// proposal before it lost its leadership.
    NotLeader,
    /// The records conflict with the metadata.
    Rejected,
}

/// Sends this node's proposals to the leader, and appends those of all nodes while it leads.
#[derive(Clone)]
pub(super) struct Writer {
    raft: Raft,
    view: Arc<View>,
    latest: LatestImage,
    queue: Arc<TurnQueue>,
    /// The offset of this node's last committed proposal, which it may not have applied yet.
    last_committed: Arc<AtomicI64>,
}

/// Whether the node leads and has applied its whole log, including an entry of its own term.
fn is_ready(metrics: &Metrics) -> bool {
    let applied = metrics.last_applied;
    metrics.current_leader == Some(metrics.id)
        && applied.map(|id| id.index) >= metrics.last_log_index
        && applied.is_some_and(|id| id.leader_id.term == metrics.current_term)
}

/// Whether `records` register a node that cannot read the cluster's metadata level, which is then
/// logged. Only the leader can check this, since a node of an older release has no such rule.
fn registers_outdated_node(image: &MetadataImage, records: &[MetadataRecord]) -> bool {
    let level = image.metadata_level();
    records.iter().any(|record| {
        let MetadataRecord::RegisterBroker(node) = record else { return false };
        let range = node.features.iter().find(|(name, ..)| name == METADATA_LEVEL_FEATURE);
        let supported = range.map_or(MetadataLevel::INITIAL, |(.., max)| MetadataLevel(*max));
        if supported < level {
            tracing::warn!(
                node = node.broker_id.0,
                supported_level = supported.0,
                cluster_level = level.0,
                "rejected the registration of a node that cannot read the cluster's metadata \
                 level: upgrade that node"
            );
        }
        supported < level
    })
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
        Self {
            raft,
            view,
            latest,
            queue: Arc::default(),
            last_committed: Arc::new(i64::MIN.into()),
        }
    }

    /// Appends a proposal that took `bytes` bytes to send. Without records, only checks its base.
    pub(super) async fn write_as_leader(&self, write: Write, bytes: usize) -> Outcome {
        let Write { proposer, base, records } = write;
        if !self.view.is_leader() {
            return Outcome::NotLeader;
        }
        let Some(mut turn) = self.queue.wait_for_turn(&self.view, proposer, bytes).await else {
            return Outcome::Stale(self.latest.get().offset());
        };
        let is_decided = |it: &Metrics| it.current_leader != Some(it.id) || is_ready(it);
        let wait = self.raft.wait(Some(APPLY_TIMEOUT));
        let metrics = wait.metrics(is_decided, "the leader has applied its log").await;
        let ready = metrics.ok().filter(|metrics| is_ready(metrics) && self.view.is_leader());
        let Some(applied) = ready.and_then(|metrics| metrics.last_applied) else {
            return Outcome::NotLeader;
        };
        // The entries after the image's offset changed nothing. A node that started from a snapshot
        // ending in one of them has that entry as its base.
        let image = self.latest.get();
        if base < image.offset() || base > offset_of(&applied) {
            turn.was_stale = true;
            drop(turn);
            return Outcome::Stale(image.offset());
        }
        if records.is_empty() {
            return Outcome::Committed(Proposed { offset: base, epoch: image.epoch() });
        }
        if registers_outdated_node(&image, &records) {
            return Outcome::Rejected;
        }
        self.append(turn, records).await
    }

    async fn append(&self, turn: Turn, records: Vec<MetadataRecord>) -> Outcome {
        // The caller may be dropped, but the turn must last until the entry's fate is known.
        let raft = self.raft.clone();
        let writing = ottla_runtime::spawn(async move {
            let written = raft.client_write(Proposal::new(records)).await;
            drop(turn);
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
                Outcome::NotLeader
            }
            _ => Outcome::NotLeader,
        }
    }

    /// Proposes `records` to the leader, which may be this node.
    pub(super) async fn propose(
        self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> Result<Proposed, ProposeError> {
        // A proposal on an outdated base cannot be committed, and must not be mistaken for an equal
        // one that was: the node would use the same producer ids twice.
        let is_outdated = base.0 < self.last_committed.load(Ordering::Relaxed);
        let successor =
            if records.is_empty() || is_outdated { None } else { self.latest.successor_of(base) };
        match (self.attempt(base, records.clone()).await, successor) {
            (Some(Outcome::Committed(proposed)), _) => {
                self.last_committed.fetch_max(proposed.offset.0, Ordering::Relaxed);
                Ok(proposed)
            }
            (Some(Outcome::Rejected), _) => Err(ProposeError::Failed(ConsensusError::Rejected)),
            (Some(Outcome::Stale(_)), _) => Err(ProposeError::Stale),
            _ if self.has_stopped() => Err(ProposeError::Failed(ConsensusError::Stopped)),
            (Some(Outcome::NotLeader), Some(successor))
                if !Bug::UnansweredProposalRepeated.is_planted() =>
            {
                outcome_in(self.settle(base, successor).await?, records)
            }
            (Some(Outcome::NotLeader) | None, _) => {
                sleep(NO_LEADER_BACKOFF).await;
                Err(ProposeError::Stale)
            }
        }
    }

    /// Hands `records` to the leader once; `None` if there is no leader.
    async fn attempt(&self, base: Offset, records: Vec<MetadataRecord>) -> Option<Outcome> {
        let leader = self.view.leader()?.id;
        let write = Write { proposer: self.view.me, base, records };
        Some(match leader == self.view.me {
            true => self.write_as_leader(write, 0).await,
            false => self.forward(leader, write).await,
        })
    }

    /// Waits for the `successor` of `base`, and proposes a no-op so that there will be one. The
    /// proposal itself is not repeated: a deposed leader's decision to fence a broker is void.
    async fn settle(
        &self,
        base: Offset,
        successor: oneshot::Receiver<Entry>,
    ) -> Result<Entry, ProposeError> {
        let propose_no_ops = async {
            while !self.has_stopped() {
                self.attempt(base, vec![MetadataRecord::NoOp]).await;
                sleep(NO_LEADER_BACKOFF).await;
            }
        };
        tokio::select! {
            biased;
            entry = successor => entry.map_err(|_| ProposeError::OutcomeUnknown),
            () = propose_no_ops => Err(ProposeError::Failed(ConsensusError::Stopped)),
            () = sleep(SETTLE_TIMEOUT) => Err(ProposeError::OutcomeUnknown),
        }
    }

    fn has_stopped(&self) -> bool {
        self.view.metrics(|it| it.running_state.is_err())
    }

    /// Sends a proposal to another node. If it is stale, waits for the entries that it missed.
    async fn forward(&self, leader: BrokerId, write: Write) -> Outcome {
        let (base, is_empty) = (write.base, write.records.is_empty());
        let mut request = Request::Write(write);
        let outcome = self.send(leader, &request).await;
        let Outcome::Stale(offset) = outcome else { return outcome };
        // One state has two offsets if either node started from a snapshot that ends in an entry
        // without records. Deciding again would change nothing, so use the leader's offset.
        let is_same_state = offset < base
            || offset > base && self.has_applied(offset) && self.latest.get().offset() == base;
        if !is_same_state {
            return outcome;
        }
        if let Request::Write(write) = &mut request {
            write.base = offset;
        }
        match self.send(leader, &request).await {
            // The proposer waits until its own image has reached the offset.
            Outcome::Committed(at) if is_empty => {
                Outcome::Committed(Proposed { offset: base, ..at })
            }
            outcome => outcome,
        }
    }

    async fn send(&self, leader: BrokerId, request: &Request) -> Outcome {
        let outcome = self.view.call(leader, request).await.unwrap_or(Outcome::NotLeader);
        if let Outcome::Stale(offset) = outcome {
            let (wait, index) = (self.raft.wait(Some(APPLY_TIMEOUT)), u64::try_from(offset.0).ok());
            // After a timeout, the next proposal is stale again.
            drop(wait.applied_index_at_least(index, "concurrent entries are applied").await);
        }
        outcome
    }

    fn has_applied(&self, offset: Offset) -> bool {
        self.view.metrics(|it| it.last_applied).is_some_and(|id| offset_of(&id) >= offset)
    }
}
