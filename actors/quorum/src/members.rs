//! The membership of the quorum: its voters and observers, their progress, and changes of role.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::ChangeMembershipError::UncommittedLeaderLog;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode};
use ottla_runtime::{InFlight, monotonic_ms};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;

use super::types::{NodeId, Raft, RaftMembership, broker_id, node_id};
use super::view::{self, Metrics, View};
use super::wire::{QuorumStatus, ReplicaProgress};

/// An observer that lags by fewer entries than this may become a voter.
const MAX_PROMOTION_LAG: u64 = 100;

/// How long a leader that has removed itself waits for its successor before it responds.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before an observer that could not be reached is considered for promotion again.
const PROMOTION_BACKOFF: Duration = Duration::from_secs(1);

type Change = ChangeMembers<NodeId, EmptyNode>;

/// The membership of the quorum, as one node knows it.
#[derive(Clone)]
pub struct Members {
    raft: Raft,
    view: Arc<View>,
    /// The change in progress, if any.
    changing: InFlight,
    /// The connection test of each observer that has asked for a vote. It is not part of a change,
    /// so that one which times out delays no other node.
    testing: Arc<Mutex<BTreeMap<BrokerId, InFlight>>>,
}

fn is_voter(members: &RaftMembership, id: NodeId) -> bool {
    members.voter_ids().any(|voter| voter == id)
}

/// A node's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumRole {
    /// It replicates the log and votes.
    Voter,
    /// It replicates the log without a vote.
    Observer,
    /// It is not a member.
    NonMember,
}

/// Why a node's role was not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChangeError {
    /// Another change is in progress, or the leader or a new voter cannot be reached. Retriable.
    Unavailable,
    /// The node is not an observer, so it cannot become a voter.
    NotObserver,
    /// The node already has that role.
    Unchanged,
    /// The node is the only voter.
    LastVoter,
}

impl Members {
    pub(super) fn new(raft: Raft, view: Arc<View>) -> Self {
        Self { raft, view, changing: InFlight::default(), testing: Arc::default() }
    }

    /// The voters, in ascending order.
    pub fn voters(&self) -> Vec<BrokerId> {
        self.view.metrics(view::voters_of)
    }

    /// Whether this node is a voter.
    pub fn is_voter(&self) -> bool {
        self.view.metrics(view::is_voter)
    }

    /// Whether the log has more than its initial membership. Any such entry may be committed.
    pub fn is_formed(&self) -> bool {
        self.view.metrics(|metrics| metrics.last_log_index > Some(0))
    }

    /// On the leader: adds `node` as an observer, or promotes it if it `wants_vote`, has nearly
    /// caught up and can be reached. The change happens in the background; call again until it has.
    pub fn admit(&self, node: BrokerId, wants_vote: bool) {
        let id = node_id(node);
        let change = self.view.metrics(|metrics| {
            let members = metrics.membership_config.membership();
            let matched = metrics.replication.as_ref().and_then(|others| others.get(&id)?.as_ref());
            let last = metrics.last_log_index.unwrap_or(0);
            let is_caught_up = matched.is_some_and(|it| it.index + MAX_PROMOTION_LAG > last);
            match members.get_node(&id) {
                None => Some(Change::AddNodes(BTreeMap::from([(id, EmptyNode::new())]))),
                Some(_) if wants_vote && is_caught_up && !is_voter(members, id) => {
                    Some(Change::AddVoterIds(BTreeSet::from([id])))
                }
                Some(_) => None,
            }
        });
        match change {
            Some(change @ Change::AddVoterIds(_)) => self.promote_in_background(node, change),
            Some(change) => self.change_in_background(change),
            None => {}
        }
    }

    fn promote_in_background(&self, node: BrokerId, change: Change) {
        let Some(testing) = self.testing.lock().entry(node).or_default().begin_alone() else {
            return;
        };
        let members = self.clone();
        ottla_runtime::spawn(async move {
            if members.view.can_reach(node, None).await {
                members.change_in_background(change);
            } else {
                tokio::time::sleep(PROMOTION_BACKOFF).await;
            }
            drop(testing);
        });
    }

    /// On the leader: completes a change of voters that a previous leader left in joint consensus.
    pub fn complete_change(&self) {
        if self.view.metrics(|it| it.membership_config.membership().get_joint_config().len() > 1) {
            self.change_in_background(Change::AddVoterIds(BTreeSet::new()));
        }
    }

    fn change_in_background(&self, change: Change) {
        if !self.view.is_leader() {
            return;
        }
        let Some(changing) = self.changing.begin_alone() else { return };
        let raft = self.raft.clone();
        let view = Arc::clone(&self.view);
        ottla_runtime::spawn(async move {
            match raft.change_membership(change, true).await {
                Ok(_) => {
                    let metrics = view.metrics(Metrics::clone);
                    let members = metrics.membership_config.membership();
                    let voters: Vec<_> = members.voter_ids().collect();
                    let others: Vec<_> = members.non_write_voter_ids().collect();
                    tracing::info!(?voters, ?others, "metadata quorum membership changed");
                }
                Err(error) => {
                    tracing::debug!(%error, "metadata quorum membership cannot be changed yet");
                }
            }
            drop(changing);
        });
    }

    /// On the leader: gives `node` another role.
    pub(super) async fn set_role(
        &self,
        node: BrokerId,
        role: QuorumRole,
    ) -> Result<(), RoleChangeError> {
        if !self.view.is_leader() {
            return Err(RoleChangeError::Unavailable);
        }
        let (id, ids) = (node_id(node), BTreeSet::from([node_id(node)]));
        let change = self.view.metrics(|metrics| {
            let members = metrics.membership_config.membership();
            let (is_member, votes) = (members.get_node(&id).is_some(), is_voter(members, id));
            match role {
                QuorumRole::Voter if !is_member => Err(RoleChangeError::NotObserver),
                QuorumRole::Voter if !votes => Ok(Change::AddVoterIds(ids)),
                QuorumRole::Observer | QuorumRole::NonMember
                    if votes && members.voter_ids().count() == 1 =>
                {
                    Err(RoleChangeError::LastVoter)
                }
                QuorumRole::Observer | QuorumRole::NonMember if votes => {
                    Ok(Change::RemoveVoters(ids))
                }
                QuorumRole::NonMember if is_member => Ok(Change::RemoveNodes(ids)),
                _ => Err(RoleChangeError::Unchanged),
            }
        })?;
        if role == QuorumRole::Voter && !self.view.can_reach(node, None).await {
            return Err(RoleChangeError::Unavailable);
        }
        let changing = self.changing.begin_alone().ok_or(RoleChangeError::Unavailable)?;
        // The caller may be dropped, but a joint consensus must be completed.
        let raft = self.raft.clone();
        let changed = ottla_runtime::spawn(async move {
            let changed = raft.change_membership(change, role != QuorumRole::NonMember).await;
            drop(changing);
            changed
        });
        match changed.await {
            Ok(Ok(_)) => {}
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))))
                if !matches!(error, UncommittedLeaderLog(_)) =>
            {
                tracing::warn!(%error, %node, ?role, "metadata quorum membership change rejected");
                return Err(RoleChangeError::NotObserver);
            }
            _ => return Err(RoleChangeError::Unavailable),
        }
        if node == self.view.me {
            // The operator's next command should find a leader.
            let has_successor = |it: &Metrics| it.current_leader.is_some_and(|id| id != it.id);
            let wait = self.raft.wait(Some(SUCCESSOR_TIMEOUT));
            drop(wait.metrics(has_successor, "a successor is elected").await);
        }
        Ok(())
    }

    /// The status of the quorum, if this node is its working leader and one of its voters.
    pub(super) fn local_status(&self) -> Option<QuorumStatus> {
        let leader = self.view.leader().filter(|leader| leader.id == self.view.me)?;
        let metrics = Some(self.view.metrics(Metrics::clone)).filter(view::is_voter)?;
        let matched = metrics.replication.as_ref()?;
        let (lease, now_ms) = (self.view.lease.lock(), monotonic_ms());
        let end = |index: Option<u64>| index.map_or(0, |at| (at + 1).cast_signed());
        let state = |id: NodeId| {
            let node = broker_id(id);
            let (last, acknowledged_ms) = match node == leader.id {
                true => (metrics.last_log_index, Some(now_ms)),
                false => {
                    let last = matched.get(&id).copied().flatten().map(|it| it.index);
                    (last, lease.acknowledged_ms(node))
                }
            };
            let silent_ms =
                acknowledged_ms.map_or(-1, |at| now_ms.saturating_sub(at).cast_signed());
            ReplicaProgress { id: node, log_end_offset: end(last), silent_ms }
        };
        Some(QuorumStatus {
            leader: leader.id.0,
            epoch: i32::try_from(leader.term).unwrap_or(i32::MAX),
            committed: end(metrics.last_applied.map(|id| id.index)),
            voters: view::voters_of(&metrics).into_iter().map(node_id).map(state).collect(),
            observers: metrics
                .membership_config
                .membership()
                .non_write_voter_ids()
                .map(state)
                .collect(),
        })
    }
}
