//! How a voter of the quorum answers who wants to lead it, or says that it does.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::join_all;
use openraft::error::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Raft, Vote};
use ottla_runtime::now;
use ottla_wire::base::BrokerId;

use super::ConsensusError;
use super::network::{Peers, Quorum};
use super::types::{NodeId, TypeConfig, broker_id, node_id};
use super::wire::{Answer, Request, Standing};

/// So many epochs are gone through at once to get ahead of a candidate.
const AHEAD: u64 = 8;

/// A voter, and what it goes by beside its log.
#[derive(Clone)]
pub(super) struct Votes {
    raft: Raft<TypeConfig>,
    peers: Arc<dyn Peers>,
    /// The voters that the settings name.
    listed: Arc<[BrokerId]>,
    /// Whether this node may have forgotten whom it voted for, and what was agreed on.
    forgot: Arc<AtomicBool>,
    /// The epoch of the last leader of which it has made sure meanwhile.
    checked: Arc<AtomicU64>,
    /// The epoch of the last leader of which it could not.
    refused: Arc<AtomicU64>,
    /// Whether they have agreed on something before this node had any metadata.
    is_older: Arc<AtomicBool>,
}

impl Votes {
    /// Creates the voter of a node in `quorum`; `forgot` if it may have lost its metadata.
    pub(super) fn new(raft: Raft<TypeConfig>, quorum: Quorum, forgot: bool) -> Self {
        let Quorum { voters: listed, peers, is_older } = quorum;
        // With a part of the log it could win by its own vote, which it must not trust.
        raft.runtime_config().elect(!forgot || listed.len() < 2);
        let (checked, refused) = (Arc::default(), Arc::default());
        let (forgot, is_older) = (Arc::new(forgot.into()), Arc::new(is_older.into()));
        Self { raft, peers, listed: listed.into(), forgot, checked, refused, is_older }
    }

    /// The voters that the settings name.
    pub(super) fn listed(&self) -> &[BrokerId] {
        &self.listed
    }

    /// Whether the others have a log that this node has yet to get.
    pub(super) fn is_older(&self) -> bool {
        self.is_older.load(Ordering::Relaxed)
    }

    /// The others turn out to have a log.
    pub(super) fn set_older(&self) {
        self.is_older.store(true, Ordering::Relaxed);
    }

    /// Whether this node may have lost what it agreed to.
    pub(super) fn forgot(&self) -> bool {
        self.forgot.load(Ordering::Relaxed)
    }

    /// This node has all that was agreed on: from now on it remembers.
    pub(super) fn has_caught_up(&self) {
        self.forgot.store(false, Ordering::Relaxed);
        self.raft.runtime_config().elect(true);
    }

    /// Answers a candidate.
    ///
    /// # Errors
    /// This node cannot tell yet, or has stopped.
    pub(super) async fn answer(
        self,
        asked: VoteRequest<NodeId>,
    ) -> io::Result<VoteResponse<NodeId>> {
        // those who have nothing but the list of voters begin together
        let is_old = self.is_older() || asked.last_log_id.is_some_and(|id| id.index > 0);
        let may_err = self.forgot() && is_old;
        if may_err && asked.vote.leader_id().get_term() > 0 && !self.has_all(&asked).await {
            return Err(io::ErrorKind::NotConnected.into());
        }
        if asked.vote.leader_id().get_term() > 0 && !self.reaches(&asked.vote).await {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let (last, vote) = (asked.last_log_id, asked.vote);
        let stopped = |_| io::Error::other(ConsensusError::Stopped);
        let answer = self.raft.vote(asked).await.map_err(stopped)?;
        let (candidate, own) = (vote.leader_id(), answer.vote.leader_id());
        let cannot_win = match answer.vote.is_committed() {
            // Its own leader has resigned, and nobody votes while that one's lease lasts.
            true => candidate.voted_for() == own.voted_for() && candidate > own && !self.forgot(),
            false => answer.last_log_id > last,
        };
        if !answer.vote_granted && cannot_win {
            let stopped = |_: Fatal<NodeId>| io::Error::other(ConsensusError::Stopped);
            self.get_ahead_of(&vote, &answer.vote).await.map_err(stopped)?;
        }
        Ok(answer)
    }

    /// Whether a listed candidate listens where the settings have it. Changes are sent to the
    /// leader: one that is heard but not reached would keep a majority from working.
    async fn reaches(&self, candidate: &Vote<NodeId>) -> bool {
        match candidate.leader_id().voted_for().map(broker_id) {
            Some(id) if self.listed.contains(&id) => self.peers.reaches(id).await,
            _ => true,
        }
    }

    /// Stands for election in an epoch of its own after one that the candidate has voted in. It
    /// cannot win, but its vote for itself would count against this one: two that wait for equally
    /// long would go on like that for ever.
    async fn get_ahead_of(
        &self,
        candidate: &Vote<NodeId>,
        own: &Vote<NodeId>,
    ) -> Result<(), Fatal<NodeId>> {
        let term = |vote: &Vote<NodeId>| vote.leader_id().get_term();
        let behind = (term(candidate) + 1).saturating_sub(term(own));
        for _ in 0..behind.min(AHEAD) {
            self.raft.trigger().elect().await?;
        }
        Ok(())
    }

    /// Whether a candidate has all that the other voters have, and none of them another leader:
    /// only then may a node vote that has lost its metadata. What it had agreed on may be known to
    /// one of them alone, and it may have voted in this epoch.
    async fn has_all(&self, candidate: &VoteRequest<NodeId>) -> bool {
        let is_behind = |told: Option<VoteResponse<NodeId>>| {
            told.is_some_and(|it| {
                it.last_log_id <= candidate.last_log_id && it.vote <= candidate.vote
            })
        };
        !self.listed.is_empty() && self.ask_others(&candidate.vote).await.into_iter().all(is_behind)
    }

    /// Whether this node may take entries from who leads by `vote`. Without its metadata it does
    /// not know whether it has helped to elect another one since: with the deposed leader it would
    /// be a majority that overwrites what is committed.
    ///
    /// # Errors
    /// That cannot be ruled out now.
    pub(super) async fn check_leader(&self, vote: &Vote<NodeId>) -> io::Result<()> {
        let term = vote.leader_id().get_term();
        let can_ask = self.listed.len() > 1 && self.listed.contains(&self.me());
        let may_err = self.forgot() && can_ask;
        if !may_err || term == self.checked.load(Ordering::Relaxed) {
            return Ok(());
        }
        let others = self.ask_others(vote).await.into_iter();
        let unsure =
            others.filter(|it| it.as_ref().is_none_or(|it| it.vote.leader_id().get_term() > term));
        // A later leader had so many votes beside that of this node.
        if unsure.count() < self.listed.len() / 2 || self.is_learner_of(vote).await {
            self.checked.store(term, Ordering::Relaxed);
            return Ok(());
        }
        if self.refused.swap(term, Ordering::Relaxed) != term {
            tracing::warn!(
                "this quorum voter has no metadata of its own and follows no leader until the \
                 other voters confirm that leader: start the voters that are down"
            );
        }
        Err(io::ErrorKind::NotConnected.into())
    }

    /// Whether who leads by `vote` does not count on this node yet, as when a cluster grows.
    async fn is_learner_of(&self, vote: &Vote<NodeId>) -> bool {
        let Some(leader) = vote.leader_id().voted_for().map(broker_id) else { return false };
        let told = self.ask::<Standing>(leader, Request::Standing).await;
        told.is_some_and(|it| it.observers.iter().any(|(id, ..)| *id == self.me().0))
    }

    /// What each listed voter has, but this node and the one of `vote`; none if it does not say.
    async fn ask_others(&self, vote: &Vote<NodeId>) -> Vec<Option<VoteResponse<NodeId>>> {
        let (me, who) = (self.me(), vote.leader_id().voted_for().map(broker_id));
        let others = self.listed.iter().filter(|voter| **voter != me && Some(**voter) != who);
        // Nobody votes in epoch 0: the answer only tells.
        let look = || VoteRequest { vote: Vote::new(0, node_id(me)), last_log_id: None };
        join_all(others.map(|voter| self.ask(*voter, Request::Vote(look())))).await
    }

    /// What another node answers, if it does.
    pub(super) async fn ask<T: Answer>(&self, voter: BrokerId, request: Request) -> Option<T> {
        T::decode(&self.peers.ask(voter, request.encode(now().wall_ms)).await.ok()?).ok()
    }

    fn me(&self) -> BrokerId {
        broker_id(self.raft.metrics().borrow().id)
    }
}
