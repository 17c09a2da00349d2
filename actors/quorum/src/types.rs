//! How openraft's types and the metadata log's types correspond.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::alias;
use openraft::{EmptyNode, EntryPayload};
use ottla_metadata::{ApplyError, LogEntry, Membership, MetadataRecord, encode_entry};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};

use super::runtime::OnCore;
use super::state_machine::StateMachine;

/// The interval of the leader's heartbeats.
pub(super) const HEARTBEAT_MS: u64 = 150;

/// The records of one entry. Clones share them, because the leader sends each entry to every node.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) records: Arc<[MetadataRecord]>,
    /// The entry as a batch, once it has been encoded.
    batch: Arc<OnceLock<Bytes>>,
}

impl Proposal {
    pub(super) fn new(records: Vec<MetadataRecord>) -> Self {
        Self { records: records.into(), batch: Arc::default() }
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.records == other.records
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.records.len())
    }
}

/// The result of applying an entry: an error if it conflicts with earlier ones and was skipped.
pub(super) type Applied = Result<(), ApplyError>;

openraft::declare_raft_types!(
    /// The types the metadata quorum is made of.
    pub(super) TypeConfig:
        D = Proposal,
        R = Applied,
        NodeId = u64,
        Node = EmptyNode,
        LeaderId = LeaderId<u64, u64>,
        AsyncRuntime = OnCore,
);

pub(super) type NodeId = u64;
pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(super) type Entry = alias::EntryOf<TypeConfig>;
pub(super) type LogId = alias::LogIdOf<TypeConfig>;
pub(super) type Vote = alias::VoteOf<TypeConfig>;
pub(super) type RaftMembership = openraft::Membership<NodeId, EmptyNode>;
pub(super) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(super) type Snapshot = alias::SnapshotOf<TypeConfig, Bytes>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(super) type AppendEntriesRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(super) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(super) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;

pub(super) fn node_id(id: BrokerId) -> NodeId {
    u64::from(id.0.unsigned_abs())
}

pub(super) fn broker_id(id: NodeId) -> BrokerId {
    BrokerId(i32::try_from(id).unwrap_or(i32::MAX))
}

pub(super) fn term_of(vote: &Vote) -> u64 {
    vote.leader_id().term
}

/// The candidate or leader that `vote` is for.
pub(super) fn candidate_of(vote: &Vote) -> BrokerId {
    broker_id(vote.leader_id().voted_for)
}

/// An entry's index is its offset, its term the leader epoch: a term has one leader at most.
pub(super) fn log_id(offset: Offset, epoch: LeaderEpoch) -> LogId {
    let term = u64::try_from(epoch.0).unwrap_or(0);
    let index = u64::try_from(offset.0).unwrap_or(0);
    LogId::new_term_index(term, index)
}

pub(super) fn offset_of(id: &LogId) -> Offset {
    Offset(i64::try_from(id.index).unwrap_or(i64::MAX))
}

pub(super) fn epoch_of(id: &LogId) -> LeaderEpoch {
    LeaderEpoch(i32::try_from(id.leader_id.term).unwrap_or(i32::MAX))
}

pub(super) fn to_membership(raft: &RaftMembership) -> Membership {
    let set = |ids: &BTreeSet<NodeId>| ids.iter().copied().map(broker_id).collect();
    Membership {
        voters: raft.get_joint_config().iter().map(set).collect(),
        nodes: raft.nodes().map(|(id, _)| broker_id(*id)).collect(),
    }
}

pub(super) fn from_membership(membership: &Membership) -> RaftMembership {
    let set = |ids: &Vec<BrokerId>| ids.iter().copied().map(node_id).collect();
    let nodes = membership.nodes.iter().copied().map(node_id);
    RaftMembership::new_with_defaults(membership.voters.iter().map(set).collect(), nodes)
}

pub(super) fn stored_membership(
    at: Option<(Offset, LeaderEpoch)>,
    membership: &Membership,
) -> StoredMembership {
    let at = at.map(|(offset, epoch)| log_id(offset, epoch));
    StoredMembership::new(at, from_membership(membership))
}

/// Encodes an entry as a batch. A blank entry becomes a LeaderChange with `leader` and `voters`.
pub(super) fn to_batch(
    entry: &Entry,
    leader: BrokerId,
    voters: &[BrokerId],
    wall_ms: i64,
) -> Bytes {
    let (offset, epoch) = (offset_of(&entry.log_id), epoch_of(&entry.log_id));
    let encode = |content| encode_entry(&content, offset, epoch, wall_ms);
    match &entry.payload {
        EntryPayload::Blank => encode(LogEntry::LeaderChange { leader, voters: voters.to_vec() }),
        EntryPayload::Normal(Proposal { records, batch }) => {
            batch.get_or_init(|| encode(LogEntry::Records(records.to_vec()))).clone()
        }
        EntryPayload::Membership(membership) => {
            encode(LogEntry::Membership(to_membership(membership)))
        }
    }
}

pub(super) fn from_log_entry(offset: Offset, epoch: LeaderEpoch, entry: LogEntry) -> Entry {
    let payload = match entry {
        LogEntry::LeaderChange { .. } => EntryPayload::Blank,
        LogEntry::Records(records) => EntryPayload::Normal(Proposal::new(records)),
        LogEntry::Membership(membership) => EntryPayload::Membership(from_membership(&membership)),
    };
    Entry { log_id: log_id(offset, epoch), payload }
}
