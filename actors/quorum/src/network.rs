//! The transport that the broker provides, and openraft's clients on top of it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{self, AppendError, AppendResult};
use openraft::{EmptyNode, OptionalSend};
use ottla_runtime::{monotonic_ms, now, random};
use ottla_wire::base::BrokerId;

use super::BoxFuture;
use super::chunks::{CHUNK_BYTES, Chunk, split};
use super::types::{
    AppendEntriesRequest, LogId, NodeId, Snapshot, TypeConfig, Vote, VoteRequest, VoteResponse,
    broker_id, candidate_of, node_id, term_of,
};
use super::view::{View, voters_of};
use super::wire::{
    Append, AppendOutcome, AppendResponse, Request, SnapshotChunk, SnapshotResponse,
};

/// The pause before the next request to a node that could not be reached.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The largest request that is sent whole: a full batch of entries and the fields around it.
const MAX_WHOLE_BYTES: usize = CHUNK_BYTES + (4 << 10);

/// The transport to the other nodes of the quorum.
pub trait Peers: Send + Sync {
    /// Delivers a request to [`RaftConsensus::handle_request`] on another node, for its response.
    ///
    /// [`RaftConsensus::handle_request`]: super::RaftConsensus::handle_request
    fn send(&self, voter: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>>;

    /// Whether `node` responds where this one will look for it, once it has registered the
    /// [address](Self::advertised_address) that it `advertises`. The test must not queue behind
    /// requests: two candidates test each other before they respond to each other.
    fn is_reachable(&self, _node: BrokerId, _advertises: Option<&str>) -> BoxFuture<bool> {
        Box::pin(async { true })
    }

    /// The address of this node's controller listener, which it registers once there is a leader.
    fn advertised_address(&self) -> Option<String> {
        None
    }

    /// Whether this node, which is one of `voters`, should stand for election.
    fn may_campaign(&self, _voters: &[BrokerId]) -> bool {
        true
    }
}

/// The quorum as a node's settings describe it, and the transport to its nodes.
#[derive(Clone)]
pub struct Quorum {
    pub(super) voters: Vec<BrokerId>,
    pub(super) peers: Arc<dyn Peers>,
    /// Whether the cluster had metadata before this node had any.
    pub(super) cluster_exists: bool,
    /// Whether there can be no other nodes.
    pub(super) is_standalone: bool,
}

impl Quorum {
    /// The quorum of a node that has metadata or may bootstrap it. All `voters` must be configured
    /// with the same list.
    #[must_use]
    pub fn new(voters: Vec<BrokerId>, peers: Arc<dyn Peers>) -> Self {
        Self { voters, peers, cluster_exists: false, is_standalone: false }
    }

    /// An existing quorum that a node joins without metadata. `voters` are those in its settings,
    /// if any.
    #[must_use]
    pub fn existing(voters: Vec<BrokerId>, peers: Arc<dyn Peers>) -> Self {
        Self { cluster_exists: true, ..Self::new(voters, peers) }
    }

    /// The quorum of a broker that is not part of a cluster.
    pub(super) fn standalone(node: BrokerId) -> Self {
        Self { is_standalone: true, ..Self::new(vec![node], Arc::new(NoPeers)) }
    }
}

struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: BrokerId, _: Bytes) -> BoxFuture<io::Result<Bytes>> {
        Box::pin(async { Err(io::ErrorKind::NotConnected.into()) })
    }
}

/// Creates a [`Client`] for each node that openraft sends to.
pub(super) struct Network(pub(super) Arc<View>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, _: &EmptyNode) -> Client {
        Client { target: broker_id(target), view: Arc::clone(&self.0) }
    }
}

/// Sends openraft's requests to one node.
pub(super) struct Client {
    target: BrokerId,
    view: Arc<View>,
}

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Every failure is reported as this error, after which openraft backs off at once.
fn unreachable(error: io::Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl Client {
    fn encode(&self, request: AppendEntriesRequest, chunk: Option<Chunk>) -> Bytes {
        let term = term_of(&request.vote);
        let token = self.view.lease.lock().on_send(monotonic_ms(), term, self.target);
        let has_majority = self.view.has_majority(term);
        Request::Append(Append { request, token, has_majority, chunk }).encode(now().wall_ms)
    }

    /// The vote to adopt from a target that has a `higher` one. If that names this node, it was
    /// for another process with this id, and openraft would go on to lead with this node's log.
    /// A vote for the target elects nobody, since the target has voted in that term.
    fn deposing_vote(&self, higher: Vote) -> Vote {
        match candidate_of(&higher) == self.view.me {
            true => Vote::new(term_of(&higher), node_id(self.target)),
            false => higher,
        }
    }

    async fn send(&self, append: Bytes) -> io::Result<AppendResponse> {
        let sent_ms = monotonic_ms();
        let response: AppendResponse = self.view.call_encoded(self.target, append).await?;
        let mut lease = self.view.lease.lock();
        lease.on_token(self.target, response.token);
        if !matches!(response.outcome, AppendOutcome::HigherVote(_)) {
            lease.on_acknowledged(self.target, sent_ms);
        }
        Ok(response)
    }

    /// Sends a heartbeat that may carry a chunk. It reports the latest commit, since the follower
    /// must not renew its lease while it lacks a committed entry.
    async fn send_heartbeat(
        &self,
        vote: Vote,
        prev_log_id: Option<LogId>,
        chunk: Option<Chunk>,
    ) -> io::Result<AppendResponse> {
        let applied = self.view.metrics(|it| (it.vote == vote).then_some(it.last_applied));
        let leader_commit = applied.ok_or(io::ErrorKind::Interrupted)?;
        let request =
            AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit };
        self.send(self.encode(request, chunk)).await
    }

    async fn append(&self, request: AppendEntriesRequest) -> io::Result<AppendResponse> {
        let (vote, prev_log_id) = (request.vote, request.prev_log_id);
        let encoded = self.encode(request, None);
        if encoded.len() <= MAX_WHOLE_BYTES {
            return self.send(encoded).await;
        }
        // An empty request first shows whether the logs match.
        let mut response = self.send_heartbeat(vote, prev_log_id, None).await?;
        for chunk in split(encoded, random()) {
            if response.outcome != AppendOutcome::Success {
                break;
            }
            response = self.send_heartbeat(vote, prev_log_id, Some(chunk)).await?;
        }
        Ok(response)
    }

    /// Sends a snapshot in chunks, and returns the follower's vote.
    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> io::Result<Vote> {
        let (Snapshot { meta, snapshot: bytes }, transfer) = (snapshot, random());
        for Chunk { position, data, is_last, .. } in split(bytes, transfer) {
            let (meta, id, sent_ms) = (meta.clone(), transfer.to_string(), monotonic_ms());
            let chunk = SnapshotChunk { vote, meta, id, position, data, is_last };
            let response: SnapshotResponse =
                self.view.call(self.target, &Request::Snapshot(chunk)).await?;
            let theirs =
                response.map_err(|_| io::Error::other("a chunk of the snapshot is lost"))?;
            if theirs > vote {
                return Ok(self.deposing_vote(theirs));
            }
            // openraft takes any vote that is not higher for a completed installation.
            if theirs.partial_cmp(&vote).is_none() {
                return Err(io::Error::other("the follower has voted for another candidate"));
            }
            self.view.lease.lock().on_acknowledged(self.target, sent_ms);
        }
        Ok(vote)
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = Bytes;

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_BACKOFF)))
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest,
        _: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        match (self.append(request).await.map_err(unreachable)?.outcome, previous) {
            (AppendOutcome::Success, _) => Ok(Ok(last)),
            (AppendOutcome::HigherVote(vote), _) => {
                Ok(Err(AppendError::HigherVote(self.deposing_vote(vote))))
            }
            (AppendOutcome::Conflict, Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (AppendOutcome::Conflict, None) => Err(unreachable(io::ErrorKind::InvalidData.into())),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<raft::SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => {
                Ok(raft::SnapshotResponse::new(sent.map_err(unreachable)?))
            }
        }
    }

    async fn vote(&mut self, request: VoteRequest, _: RPCOption) -> Rpc<VoteResponse> {
        let (voters, address) =
            (self.view.metrics(voters_of), self.view.peers.advertised_address());
        let (term, request) = (term_of(&request.vote), Request::Vote { request, voters, address });
        let mut response: VoteResponse =
            self.view.call(self.target, &request).await.map_err(unreachable)?;
        if term_of(&response.vote) > term {
            response.vote = self.deposing_vote(response.vote);
        }
        Ok(response)
    }
}
