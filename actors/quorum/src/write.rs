//! Writing to the metadata log from any voter.
//!
//! An entry goes to the leader together with the one that it was decided on, and is written only if
//! that is still the last. So every node decides by itself, on what it knows, and who knew too
//! little decides anew. A message that comes twice or late does nothing: another entry is the last
//! by then.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{Fatal, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{EmptyNode, Raft, RaftMetrics};
use ottla_metadata::MetadataRecord;
use ottla_runtime::now;
use ottla_wire::base::Offset;
use tokio::sync::Mutex;

use super::network::Peers;
use super::state_machine::Newest;
use super::types::{NodeId, Proposal, TypeConfig, broker_id, epoch_of, offset_of};
use super::wire::{Answer, Request};
use super::{ConsensusError, Proposed};

/// How long a new leader may take to apply what was written before it.
const SETTLE: Duration = Duration::from_secs(1);

/// How soon a leader is looked for again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Why an entry was not written.
#[derive(Debug)]
pub enum NotWritten {
    /// It was decided on too little, or nobody leads just now: decide again.
    Late,
    /// It will not be.
    Failed(ConsensusError),
}

impl fmt::Display for NotWritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Late => f.write_str("the metadata changed concurrently"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for NotWritten {}

/// What a leader says to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It is committed.
    Written(Proposed),
    /// This one is the last, and not the one that it was decided on.
    Late(Offset),
    /// This node does not lead, or does not know yet all that was written before.
    NotLeader,
    /// It contradicts those before it.
    Refused,
}

/// Writes for one node, by itself while it leads, else through the leader.
#[derive(Clone)]
pub(super) struct Writer {
    pub(super) raft: Raft<TypeConfig>,
    pub(super) newest: Newest,
    pub(super) peers: Arc<dyn Peers>,
    /// Held by whoever writes: nothing is written between a look at the last entry and the next.
    pub(super) pen: Arc<Mutex<()>>,
}

/// Whether a node leads and has applied all that was written before.
fn is_settled(metrics: &RaftMetrics<NodeId, EmptyNode>) -> bool {
    let applied = metrics.last_applied;
    metrics.current_leader == Some(metrics.id)
        && applied.map(|id| id.index) >= metrics.last_log_index
        && applied
            .is_some_and(|id| i64::from(epoch_of(&id).0) == metrics.current_term.cast_signed())
}

impl Writer {
    /// Writes as the leader; without records it only says whether `base` is the last entry.
    pub(super) async fn write(self, base: Offset, records: Vec<MetadataRecord>) -> Outcome {
        let pen = Arc::clone(&self.pen).lock_owned().await;
        let seen =
            |m: &RaftMetrics<NodeId, EmptyNode>| m.current_leader != Some(m.id) || is_settled(m);
        let settled = self
            .raft
            .wait(Some(SETTLE))
            .metrics(seen, "the leader has applied all earlier entries")
            .await;
        if !settled.is_ok_and(|metrics| is_settled(&metrics)) {
            return Outcome::NotLeader;
        }
        let image = self.newest.image();
        if image.offset() != base {
            return Outcome::Late(image.offset());
        }
        if records.is_empty() {
            return Outcome::Written(Proposed { offset: base, epoch: image.epoch() });
        }
        // whoever asked may go away: the pen is free when the entry's fate is known
        let raft = self.raft.clone();
        let writing = actix_rt::spawn(async move {
            let written = raft.client_write(Proposal(records)).await;
            drop(pen);
            written
        });
        match writing.await {
            Ok(Ok(ClientWriteResponse { log_id: id, data: Ok(()), .. })) => {
                Outcome::Written(Proposed { offset: offset_of(&id), epoch: epoch_of(&id) })
            }
            Ok(Ok(ClientWriteResponse { data: Err(error), .. })) => {
                tracing::error!(%error, "a metadata change conflicts with earlier entries");
                Outcome::Refused
            }
            Ok(Err(RaftError::Fatal(error))) if !matches!(error, Fatal::Stopped) => {
                tracing::error!(%error, "a metadata change could not be written");
                Outcome::NotLeader
            }
            _ => Outcome::NotLeader,
        }
    }

    /// Writes through whoever leads.
    pub(super) async fn write_anywhere(
        self,
        base: Offset,
        records: Vec<MetadataRecord>,
    ) -> Result<Proposed, NotWritten> {
        match self.clone().ask(base, records).await {
            Outcome::Written(proposed) => Ok(proposed),
            Outcome::Refused => Err(NotWritten::Failed(ConsensusError::Rejected)),
            Outcome::Late(last) => {
                let last = u64::try_from(last.0).ok();
                let waiting = self.raft.wait(Some(SETTLE));
                // if it takes longer, the next try says so again
                drop(
                    waiting
                        .applied_index_at_least(last, "concurrent entries are applied locally")
                        .await,
                );
                Err(NotWritten::Late)
            }
            Outcome::NotLeader if self.raft.metrics().borrow().running_state.is_err() => {
                Err(NotWritten::Failed(ConsensusError::Stopped))
            }
            Outcome::NotLeader => {
                tokio::time::sleep(LOOK_AGAIN).await;
                Err(NotWritten::Late)
            }
        }
    }

    async fn ask(self, base: Offset, records: Vec<MetadataRecord>) -> Outcome {
        let (me, leader) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            (broker_id(metrics.id), metrics.current_leader.map(broker_id))
        };
        match leader {
            Some(leader) if leader == me => self.write(base, records).await,
            Some(leader) => {
                let request = Request::Write { base, records }.encode(now().wall_ms);
                let answer = self.peers.ask(leader, request).await.ok();
                // without an answer it may have been written: then it is the last entry by now
                answer.and_then(|it| Outcome::decode(&it).ok()).unwrap_or(Outcome::NotLeader)
            }
            None => Outcome::NotLeader,
        }
    }
}
