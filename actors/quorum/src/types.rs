//! How openraft's types and the metadata log's types correspond.

use std::collections::BTreeSet;
use std::future::Future;
use std::io::Cursor;
use std::time::Duration;

use openraft::{
    AsyncRuntime, CommittedLeaderId, EmptyNode, EntryPayload, LogId, OptionalSend,
    StoredMembership, Vote,
};
use ottla_metadata::{ApplyError, LogEntry, Membership, MetadataRecord};
use ottla_runtime::random;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};
use rand_core::RngCore;

use super::election::LEADER_LEASE_MS;

/// openraft's heartbeat interval. It checks its timers, and so sends, at 1.5 times this period.
pub(super) const HEARTBEAT_MS: u64 = 100;

/// The timeout that openraft applies to a request. Each message has a much shorter one of its own.
pub(super) const RPC_TIMEOUT_MS: u64 = 600_000;

/// The records of one entry.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Proposal(pub(super) Vec<MetadataRecord>);

/// The result of applying an entry: an error if it conflicts with earlier ones and was skipped.
pub(super) type Applied = Result<(), ApplyError>;

openraft::declare_raft_types!(
    /// The types the metadata quorum is made of.
    pub(super) TypeConfig:
        D = Proposal,
        R = Applied,
        NodeId = u64,
        Node = EmptyNode,
        AsyncRuntime = OnCore,
);

/// Tokio, with tasks that belong to the core their node lives on, and end with it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct OnCore;

type Tokio = openraft::TokioRuntime;

/// The runtime's random numbers, which the simulator controls.
#[derive(Clone, Copy, Debug)]
pub(super) struct RuntimeRng;

impl RngCore for RuntimeRng {
    fn next_u32(&mut self) -> u32 {
        rand_core::impls::next_u32_via_fill(self)
    }

    fn next_u64(&mut self) -> u64 {
        random()
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        rand_core::impls::fill_bytes_via_next(self, bytes);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(bytes);
        Ok(())
    }
}

impl AsyncRuntime for OnCore {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = RuntimeRng;
    type OneshotSender<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <Tokio as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tokio::task::spawn_local(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    /// openraft 0.9 uses its heartbeat interval as the timeout of AppendEntries, and its election
    /// timeout as that of Vote. Both are shorter than a round trip between regions and have no
    /// setting of their own, so they are replaced here. Its other timeouts are longer.
    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        let is_rpc = duration <= Duration::from_millis(HEARTBEAT_MS.max(LEADER_LEASE_MS));
        Tokio::timeout(
            if is_rpc { Duration::from_millis(RPC_TIMEOUT_MS) } else { duration },
            future,
        )
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Tokio::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        RuntimeRng
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        Tokio::oneshot()
    }
}

pub(super) type NodeId = u64;
pub(super) type Entry = openraft::Entry<TypeConfig>;
pub(super) type RaftMembership = openraft::Membership<NodeId, EmptyNode>;
pub(super) type RaftStorageError = openraft::StorageError<NodeId>;

pub(super) fn node_id(id: BrokerId) -> NodeId {
    u64::from(id.0.unsigned_abs())
}

pub(super) fn broker_id(id: NodeId) -> BrokerId {
    BrokerId(i32::try_from(id).unwrap_or(i32::MAX))
}

pub(super) fn term_of(vote: &Vote<NodeId>) -> u64 {
    vote.leader_id().get_term()
}

/// The candidate or leader that `vote` is for; -1 before the first vote.
pub(super) fn candidate_of(vote: &Vote<NodeId>) -> BrokerId {
    vote.leader_id().voted_for().map_or(BrokerId(-1), broker_id)
}

/// An entry's index is its offset, its term the leader epoch: a term has one leader at most.
pub(super) fn log_id(offset: Offset, epoch: LeaderEpoch) -> LogId<NodeId> {
    let term = u64::try_from(epoch.0).unwrap_or(0);
    let index = u64::try_from(offset.0).unwrap_or(0);
    LogId::new(CommittedLeaderId::new(term, NodeId::default()), index)
}

pub(super) fn offset_of(id: &LogId<NodeId>) -> Offset {
    Offset(i64::try_from(id.index).unwrap_or(i64::MAX))
}

pub(super) fn epoch_of(id: &LogId<NodeId>) -> LeaderEpoch {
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
    let nodes: BTreeSet<NodeId> = membership.nodes.iter().copied().map(node_id).collect();
    RaftMembership::new(membership.voters.iter().map(set).collect(), nodes)
}

pub(super) fn stored_membership(
    at: Option<(Offset, LeaderEpoch)>,
    membership: &Membership,
) -> StoredMembership<NodeId, EmptyNode> {
    let at = at.map(|(offset, epoch)| log_id(offset, epoch));
    StoredMembership::new(at, from_membership(membership))
}

/// Converts an entry for storage. A blank entry becomes a LeaderChange with `leader` and `voters`.
pub(super) fn to_log_entry(entry: &Entry, leader: BrokerId, voters: &[BrokerId]) -> LogEntry {
    match &entry.payload {
        EntryPayload::Blank => LogEntry::LeaderChange { leader, voters: voters.to_vec() },
        EntryPayload::Normal(Proposal(records)) => LogEntry::Records(records.clone()),
        EntryPayload::Membership(membership) => LogEntry::Membership(to_membership(membership)),
    }
}

pub(super) fn from_log_entry(offset: Offset, epoch: LeaderEpoch, entry: LogEntry) -> Entry {
    let payload = match entry {
        LogEntry::LeaderChange { .. } => EntryPayload::Blank,
        LogEntry::Records(records) => EntryPayload::Normal(Proposal(records)),
        LogEntry::Membership(membership) => EntryPayload::Membership(from_membership(&membership)),
    };
    Entry { log_id: log_id(offset, epoch), payload }
}
