//! Who votes, who only listens, and how that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::error::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Raft};
use ottla_wire::base::BrokerId;

use super::types::{NodeId, RaftMembership, TypeConfig, broker_id, node_id};

/// A node that lacks fewer entries than this may vote.
const NEARLY_ALL: u64 = 100;

type Change = ChangeMembers<NodeId, EmptyNode>;

/// The nodes of the quorum, as one of them knows them.
#[derive(Clone)]
pub struct Members {
    raft: Raft<TypeConfig>,
    /// While they change.
    changing: Arc<AtomicBool>,
}

fn is_voter(members: &RaftMembership, id: NodeId) -> bool {
    members.voter_ids().any(|voter| voter == id)
}

/// What a node is to be from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// It agrees on the metadata.
    Voter,
    /// It has the metadata.
    Observer,
    /// It does not take part.
    Nothing,
}

/// Why members are as they were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotChanged {
    /// Others are changing just now, or nobody leads.
    Later,
    /// The node does not follow the metadata: it has to run first.
    Unknown,
    /// It has that part.
    Nothing,
    /// Nobody would be left.
    Last,
}

impl Members {
    pub(super) fn of(raft: Raft<TypeConfig>) -> Self {
        Self { raft, changing: Arc::default() }
    }

    /// Who agrees on the metadata.
    pub fn voters(&self) -> Vec<BrokerId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let voters: BTreeSet<_> = metrics.membership_config.membership().voter_ids().collect();
        voters.into_iter().map(broker_id).collect()
    }

    /// Whether this node votes.
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        is_voter(metrics.membership_config.membership(), metrics.id)
    }

    /// Whether voters have agreed on something. As long as there is no leader nobody knows what of
    /// it, so anything that was written counts.
    pub fn has_begun(&self) -> bool {
        self.raft.metrics().borrow().last_log_index > Some(0)
    }

    /// Lets a node have the metadata, and vote if it wants to and knows nearly all.
    pub fn admit(&self, node: BrokerId, votes: bool) {
        let id = node_id(node);
        let change = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let members = metrics.membership_config.membership();
            let known = metrics.replication.as_ref().and_then(|others| others.get(&id)?.as_ref());
            let last = metrics.last_log_index.unwrap_or(0);
            let knows = known.is_some_and(|known| known.index + NEARLY_ALL > last);
            match members.get_node(&id) {
                None => Change::AddNodes(BTreeMap::from([(id, EmptyNode::new())])),
                Some(_) if votes && knows && !is_voter(members, id) => {
                    Change::AddVoterIds(BTreeSet::from([id]))
                }
                Some(_) => return,
            }
        };
        self.change_soon(change);
    }

    /// Ends a change that a leader before this one began.
    pub fn settle(&self) {
        let is_joint = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            metrics.membership_config.membership().get_joint_config().len() > 1
        };
        if is_joint {
            self.change_soon(Change::AddVoterIds(BTreeSet::new()));
        }
    }

    fn change_soon(&self, change: Change) {
        if self.changing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (raft, changing) = (self.raft.clone(), Arc::clone(&self.changing));
        actix_rt::spawn(async move {
            // if it fails, whoever wants it asks again
            match raft.change_membership(change, true).await {
                Ok(_) => {
                    let metrics = raft.metrics().borrow().clone();
                    let members = metrics.membership_config.membership();
                    let voters: Vec<_> = members.voter_ids().collect();
                    let others: Vec<_> = members.learner_ids().collect();
                    tracing::info!(?voters, ?others, "metadata quorum membership changed");
                }
                Err(error) => {
                    tracing::debug!(%error, "metadata quorum membership cannot be changed yet")
                }
            }
            changing.store(false, Ordering::Release);
        });
    }

    /// Gives a node another part. For the leader.
    pub(super) async fn give_part(self, node: BrokerId, part: Part) -> Result<(), NotChanged> {
        let (id, ids) = (node_id(node), BTreeSet::from([node_id(node)]));
        let change = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            let members = metrics.membership_config.membership();
            if metrics.current_leader != Some(metrics.id) {
                return Err(NotChanged::Later);
            }
            let (is_known, votes) = (members.get_node(&id).is_some(), is_voter(members, id));
            match part {
                Part::Voter if !is_known => return Err(NotChanged::Unknown),
                Part::Voter if !votes => Change::AddVoterIds(ids),
                Part::Observer | Part::Nothing if votes && members.voter_ids().count() == 1 => {
                    return Err(NotChanged::Last);
                }
                Part::Observer | Part::Nothing if votes => Change::RemoveVoters(ids),
                Part::Nothing if is_known => Change::RemoveNodes(ids),
                _ => return Err(NotChanged::Nothing),
            }
        };
        let retains = part != Part::Nothing;
        if self.changing.swap(true, Ordering::AcqRel) {
            return Err(NotChanged::Later);
        }
        // whoever asked may go away
        let changed = actix_rt::spawn(async move {
            let changed = self.raft.change_membership(change, retains).await;
            self.changing.store(false, Ordering::Release);
            changed
        });
        match changed.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                tracing::warn!(%error, %node, ?part, "metadata quorum membership change rejected");
                Err(NotChanged::Unknown)
            }
            _ => Err(NotChanged::Later),
        }
    }
}
