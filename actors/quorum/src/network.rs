//! How the voters of the quorum reach each other.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EmptyNode;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, SnapshotMismatch,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use ottla_runtime::{monotonic_ms, now};
use ottla_wire::base::BrokerId;

use super::BoxFuture;
use super::agreement::{Agreement, Stamp};
use super::types::{NodeId, TypeConfig, broker_id, node_id};
use super::wire::{Answer, PieceTaken, Request};

/// How soon a voter that could not be reached is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The way to the other voters.
pub trait Peers: Send + Sync {
    /// Brings a request to a voter, which gives it to [`RaftConsensus::answer`], and its answer
    /// back.
    ///
    /// [`RaftConsensus::answer`]: super::RaftConsensus::answer
    fn ask(&self, voter: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>>;

    /// Whether a voter takes connections. It must not wait behind what was [asked](Self::ask): two
    /// that want to know this of each other before they answer would wait for each other.
    fn reaches(&self, _voter: BrokerId) -> BoxFuture<bool> {
        Box::pin(async { true })
    }
}

/// Who agrees on the metadata, and how this node reaches the others.
#[derive(Clone)]
pub struct Quorum {
    pub(super) voters: Vec<BrokerId>,
    pub(super) peers: Arc<dyn Peers>,
    /// Whether they have agreed on something before this node had any metadata.
    pub(super) is_older: bool,
}

impl Quorum {
    /// These voters; each of them is started with the same ones.
    #[must_use]
    pub fn of(voters: Vec<BrokerId>, peers: Arc<dyn Peers>) -> Self {
        Self { voters, peers, is_older: false }
    }

    /// A quorum that this node joins, or comes back to without its metadata. These are the voters
    /// that its settings name, if they do.
    #[must_use]
    pub fn joined(voters: Vec<BrokerId>, peers: Arc<dyn Peers>) -> Self {
        Self { voters, peers, is_older: true }
    }

    /// A node that agrees with itself.
    #[must_use]
    pub(crate) fn alone(node: BrokerId) -> Self {
        Self::of(vec![node], Arc::new(Nobody))
    }
}

struct Nobody;

impl Peers for Nobody {
    fn ask(&self, _: BrokerId, _: Bytes) -> BoxFuture<io::Result<Bytes>> {
        Box::pin(async { Err(io::ErrorKind::NotConnected.into()) })
    }
}

/// Makes the ways to single voters.
pub(super) struct Network {
    pub(super) peers: Arc<dyn Peers>,
    pub(super) agreement: Agreement,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Way;

    async fn new_client(&mut self, target: NodeId, _: &EmptyNode) -> Way {
        let (peers, agreement) = (Arc::clone(&self.peers), self.agreement.clone());
        Way { to: broker_id(target), peers, agreement }
    }
}

/// The way to one voter.
pub(super) struct Way {
    to: BrokerId,
    peers: Arc<dyn Peers>,
    agreement: Agreement,
}

type Rpc<T, E = openraft::error::Infallible> =
    Result<T, RPCError<NodeId, EmptyNode, RaftError<NodeId, E>>>;

impl Way {
    async fn ask<T: Answer, E: std::error::Error>(&self, request: Request) -> Rpc<T, E> {
        match self.peers.ask(self.to, request.encode(now().wall_ms)).await {
            Ok(answer) => T::decode(&answer).map_err(|_| {
                let voter = self.to;
                tracing::warn!(%voter, "malformed response from a voter of the metadata quorum");
                RPCError::Network(NetworkError::new(&io::Error::from(io::ErrorKind::InvalidData)))
            }),
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }
}

impl RaftNetwork<TypeConfig> for Way {
    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(ASK_AGAIN))
    }

    async fn append_entries(
        &mut self,
        asked: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<AppendEntriesResponse<NodeId>> {
        let sent_ms = monotonic_ms();
        let request = Request::Append(asked, self.agreement.last_of(self.to));
        let (answer, stamp): (AppendEntriesResponse<NodeId>, Stamp) = self.ask(request).await?;
        let follows = !matches!(answer, AppendEntriesResponse::HigherVote(_));
        self.agreement.answered(self.to, stamp, sent_ms, follows);
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        asked: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<InstallSnapshotResponse<NodeId>, InstallSnapshotError> {
        let (id, at) = (asked.meta.snapshot_id.clone(), asked.offset);
        let taken: PieceTaken = self.ask(Request::Snapshot(asked)).await?;
        taken.map_err(|expected| {
            let (expect, got) = ((id.clone(), expected).into(), (id, at).into());
            let mismatch = InstallSnapshotError::from(SnapshotMismatch { expect, got });
            RemoteError::new(node_id(self.to), RaftError::APIError(mismatch)).into()
        })
    }

    async fn vote(
        &mut self,
        asked: VoteRequest<NodeId>,
        _: RPCOption,
    ) -> Rpc<VoteResponse<NodeId>> {
        self.ask(Request::Vote(asked)).await
    }
}
