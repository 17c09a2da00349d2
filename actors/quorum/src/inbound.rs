//! Handles the requests of other nodes of the quorum.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::raft::AppendError;
use ottla_runtime::monotonic_ms;
use parking_lot::Mutex;

use super::chunks::{Reassembly, SnapshotReassembly};
use super::election::Leader;
use super::log_lock::LogLock;
use super::log_store::LogStore;
use super::members::Members;
use super::types::{LogId, Raft, Snapshot, Vote, candidate_of, term_of};
use super::view::View;
use super::voter::Voter;
use super::wire::{
    Append, AppendOutcome, AppendResponse, Request, Response, SnapshotChunk, SnapshotResponse,
    StaleResponse,
};
use super::write::Writer;
use super::{checkpoint, stopped};

/// The parts of a node that requests are dispatched to.
pub(super) struct Inbound {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) lock: LogLock,
    pub(super) view: Arc<View>,
    pub(super) voter: Arc<Voter>,
    pub(super) members: Members,
    pub(super) writer: Writer,
    pub(super) reassembly: Mutex<Reassembly>,
    pub(super) snapshot: Mutex<SnapshotReassembly>,
}

impl Inbound {
    /// Handles a request, and returns the encoded response.
    pub(super) async fn handle(&self, request: Request) -> io::Result<Bytes> {
        Ok(match request {
            Request::Vote { request, voters, address } => {
                self.voter.handle_vote(request, voters, address).await?.encode()
            }
            Request::Probe(probe) => self.voter.handle_probe(probe).await?.encode(),
            Request::Append(append) => self.append_entries(append).await?.encode(),
            Request::Snapshot(request) => self.install_snapshot(request).await?.encode(),
            Request::Write { base, is_no_op } => {
                StaleResponse(self.writer.refuse(base, is_no_op).await).encode()
            }
            Request::Status => self.members.local_status().unwrap_or_default().encode(),
            Request::SetRole { node, role } => self.members.set_role(node, role).await.encode(),
        })
    }

    async fn append_entries(&self, append: Append) -> io::Result<AppendResponse> {
        let Append { mut request, token, has_majority, chunk } = append;
        if let Some(chunk) = chunk {
            let complete = self.reassembly.lock().push(&chunk)?;
            match complete.map(|bytes| Request::decode(&bytes)).transpose()? {
                Some(Request::Append(whole)) => request.entries = whole.request.entries,
                Some(_) => return Err(io::ErrorKind::InvalidData.into()),
                None => {}
            }
        }
        let (vote, commit) = (request.vote, request.leader_commit);
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids: Vec<_> = request.prev_log_id.into_iter().chain(entries).collect();
        if !has_majority {
            self.voter.check_leader_without_majority(&vote)?;
        }
        self.check_leader(&vote, &ids).await?;
        let outcome = match self.raft.append_entries(request).await.map_err(stopped)? {
            Ok(_) => AppendOutcome::Success,
            Err(AppendError::Conflict { .. }) => AppendOutcome::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendOutcome::HigherVote(vote),
        };
        if !matches!(outcome, AppendOutcome::HigherVote(_)) {
            self.on_leader_request(&vote, has_majority);
            let count = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
            let applied = count(self.view.metrics(|metrics| metrics.last_applied));
            // A leader without a majority may have a successor that has fenced this broker.
            if has_majority {
                self.view.lease.lock().on_echo(token, count(commit), applied);
            }
        }
        // A leader knows all committed entries once it has committed one of its own.
        let is_current = commit.is_some_and(|id| id.leader_id.term == term_of(&vote));
        let has_all = ids.last().copied() >= commit;
        if outcome == AppendOutcome::Success && is_current && has_all {
            self.voter.on_caught_up();
        }
        let token = self.view.lease.lock().token(monotonic_ms());
        Ok(AppendResponse { outcome, token })
    }

    async fn install_snapshot(&self, chunk: SnapshotChunk) -> io::Result<SnapshotResponse> {
        let vote = chunk.vote;
        self.check_leader(&vote, chunk.meta.last_log_id.as_slice()).await?;
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        if own.partial_cmp(&vote).is_none_or(Ordering::is_gt) {
            return Ok(Ok(own));
        }
        let complete = self.snapshot.lock().push(&chunk);
        let own = match complete {
            Ok(Some(snapshot)) => {
                let snapshot = Snapshot { meta: chunk.meta, snapshot };
                self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.vote
            }
            Ok(None) => own,
            Err(expected) => return Ok(Err(expected)),
        };
        if own <= vote {
            self.on_leader_request(&vote, true);
        }
        Ok(Ok(own))
    }

    fn on_leader_request(&self, vote: &Vote, has_majority: bool) {
        let leader = Leader { id: candidate_of(vote), term: term_of(vote) };
        let is_sooner = {
            let mut timer = self.view.timer.lock();
            let before = timer.deadline_ms();
            timer.on_leader_request(monotonic_ms(), leader, has_majority);
            before.is_none_or(|before| timer.deadline_ms().is_some_and(|after| after < before))
        };
        if is_sooner {
            self.view.timer_changed.notify_one();
        }
    }

    /// Fails unless this node may follow the leader with `vote`, whose log contains `ids`. If that
    /// log lacks a committed entry, the node stops: following would delete the last copy of it.
    async fn check_leader(&self, vote: &Vote, ids: &[LogId]) -> io::Result<()> {
        self.voter.confirm_leader(vote).await?;
        // openraft rejects a deposed leader, whose log need not have the latest commits.
        if term_of(vote) < term_of(&self.log.vote()) {
            return Ok(());
        }
        let Some(committed) = self.log.conflict_with_committed(ids).map_err(io::Error::other)?
        else {
            return Ok(());
        };
        let discard = match self.log.is_in_snapshot(committed) {
            true => "start this node with empty log directories, which also gives up the records \
                     that only this node has"
                .to_owned(),
            false => format!("delete the file {} in it and start this node", checkpoint::FILE),
        };
        self.lock.fail(format!(
            "the quorum leader, node {}, lacks metadata that was committed up to offset {}, as \
             when voters are restored from an older backup. This node has kept its data. To \
             recover that metadata, stop all nodes, replace this directory on each of the others \
             with a copy of this one, and start all nodes. To give it up, {discard}",
            candidate_of(vote),
            committed.index,
        ));
        self.log.stop_retrying();
        drop(self.raft.shutdown().await);
        Err(stopped(()))
    }
}
