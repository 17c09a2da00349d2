//! A node's part in elections: the task that runs the election timer, and the checks that precede
//! openraft's handling of a candidate or a leader.
//!
//! The decisions are those of `election.rs` and `rollback.rs`; this file does their I/O.

use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::errors::Fatal;
use ottla_runtime::{monotonic_ms, random};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::election::{ElectionOutput, Electorate, PreVoteRequest};
use super::log_store::LogStore;
use super::network::Quorum;
use super::rollback::{LogTrust, Probed, confirms_candidate, confirms_leader};
use super::types::{
    LogId, Raft, TypeConfig, Vote, VoteRequest, VoteResponse, broker_id, candidate_of, term_of,
};
use super::view::{Metrics, View, is_removed, is_voter, voters_of};
use super::wire::{Probe, ProbeResponse, QuorumStatus, Request};
use super::{BoxFuture, stopped};

/// How often a leader that is no longer a voter checks whether its removal is committed.
const REMOVAL_POLL_MS: u64 = 25;

/// The outcome of one pre-vote request.
struct PreVoteResult {
    round: u64,
    voter: BrokerId,
    granted: Option<bool>,
}

pub(super) struct Voter {
    raft: Raft,
    log: LogStore,
    view: Arc<View>,
    /// The voters in `controller.quorum.voters`.
    configured: Vec<BrokerId>,
    /// Whether the cluster had metadata before this node had any.
    cluster_exists: AtomicBool,
    trust: Mutex<LogTrust>,
    /// The term of the last leader that the other voters have confirmed.
    confirmed_term: AtomicU64,
    /// The term of the last leader that they have not, which is logged once.
    unconfirmed_term: AtomicU64,
}

impl Voter {
    pub(super) fn new(
        raft: Raft,
        log: LogStore,
        view: Arc<View>,
        quorum: Quorum,
        trust: LogTrust,
    ) -> Self {
        Self {
            raft,
            log,
            view,
            configured: quorum.voters,
            cluster_exists: quorum.cluster_exists.into(),
            trust: Mutex::new(trust),
            confirmed_term: AtomicU64::new(0),
            unconfirmed_term: AtomicU64::new(0),
        }
    }

    pub(super) fn configured(&self) -> &[BrokerId] {
        &self.configured
    }

    pub(super) fn cluster_exists(&self) -> bool {
        self.cluster_exists.load(Ordering::Relaxed)
    }

    pub(super) fn set_cluster_exists(&self) {
        self.cluster_exists.store(true, Ordering::Relaxed);
    }

    pub(super) fn trust(&self) -> LogTrust {
        *self.trust.lock()
    }

    /// Another process may have acknowledged entries in this node's name, which to the other voters
    /// looks like a rollback of its log.
    pub(super) fn on_duplicate(&self) {
        let mut trust = self.trust.lock();
        if *trust == LogTrust::Complete {
            *trust = LogTrust::Restored;
        }
        drop(trust);
        self.view.timer_changed.notify_one();
    }

    /// This node has every committed entry, so a rollback of its log no longer matters.
    pub(super) fn on_caught_up(&self) {
        let before = std::mem::replace(&mut *self.trust.lock(), LogTrust::Complete);
        if before == LogTrust::Restored {
            tracing::info!("the metadata log is confirmed to be up to date");
            self.log.enable_checkpoint();
        }
        if before != LogTrust::Complete {
            self.view.timer_changed.notify_one();
        }
    }

    /// Responds to a request for this node's vote and last log id, which may be a pre-vote.
    pub(super) async fn handle_probe(&self, probe: Probe) -> io::Result<ProbeResponse> {
        let would_refuse = probe.pre_vote_term.is_some()
            && (self.may_be_outdone(&probe).await || self.is_still_unreachable(&probe).await);
        // A request from the leader may still be waiting for the disk.
        self.drain().await.map_err(stopped)?;
        let (vote, last_log_id) = (self.log.vote(), self.log.last_log_id());
        let granted = probe.pre_vote_term.map(|term| {
            let log = probe.last_log_id.cmp(&last_log_id);
            let request = PreVoteRequest { candidate: probe.sender, term, log };
            !would_refuse
                && !self.view.is_leader()
                && self.view.timer.lock().on_pre_vote_request(monotonic_ms(), request)
        });
        self.view.timer_changed.notify_one();
        Ok(ProbeResponse {
            state: VoteResponse { vote, vote_granted: false, last_log_id },
            granted,
        })
    }

    /// Whether this node would refuse its vote because a third voter may have a longer log than the
    /// sender of `probe`. A pre-vote would then let the sender raise the term for ever, and keep
    /// that voter from being elected.
    async fn may_be_outdone(&self, probe: &Probe) -> bool {
        let Some(voters) = self.confirming_voters(probe.last_log_id, probe.voters.clone()) else {
            return false;
        };
        let others = self.probe_others(&voters, probe.sender).await;
        others.iter().any(|other| match other {
            Some(other) => other.last_log_id > probe.last_log_id,
            None => probe.voters.is_some(),
        })
    }

    /// Whether the sender of `probe` would fail the connection test again, and so raise the term in
    /// vain. The others are spared the test here, because it takes a round trip.
    async fn is_still_unreachable(&self, probe: &Probe) -> bool {
        self.view.was_unreachable(probe.sender)
            && !self.can_reach(probe.sender, probe.address.as_deref()).await
    }

    /// Tests the connection to `candidate`. Its registration does not tell where: a voter that has
    /// moved may have to be elected before it can register the address that it `advertises` now.
    async fn can_reach(&self, candidate: BrokerId, advertises: Option<&str>) -> bool {
        // It runs 0.4.0, or has no listener and campaigns only because no other voter can win.
        let has_no_address = advertises.is_none() && !self.configured.contains(&candidate);
        has_no_address || self.view.can_reach(candidate, advertises).await
    }

    /// Responds to a candidate. `voters` are those of its membership, and it advertises `address`.
    /// Fails if the candidate cannot be checked now.
    pub(super) async fn handle_vote(
        &self,
        mut request: VoteRequest,
        voters: Vec<BrokerId>,
        address: Option<String>,
    ) -> io::Result<VoteResponse> {
        let candidate = candidate_of(&request.vote);
        self.view.timer.lock().on_candidate(candidate, term_of(&request.vote).saturating_sub(1));
        self.view.timer_changed.notify_one();
        if let Some(voters) = self.confirming_voters(request.last_log_id, Some(voters))
            && (voters.len() < 2
                || !confirms_candidate(&request, &self.probe_others(&voters, candidate).await))
        {
            return Err(io::ErrorKind::NotConnected.into());
        }
        if !self.can_reach(candidate, address.as_deref()).await {
            return Err(io::ErrorKind::NotConnected.into());
        }
        // openraft's lease is as long as a leader may write without a majority, which is too long
        // to delay an election. A transfer of leadership is exempt from it.
        if !self.view.timer.lock().is_leased(monotonic_ms()) {
            request.leadership_transfer_from = Some(self.log.vote());
        }
        let response = self.raft.vote(request).await.map_err(stopped)?;
        if response.vote_granted {
            self.view.timer.lock().on_vote_granted(monotonic_ms());
            self.view.timer_changed.notify_one();
        }
        Ok(response)
    }

    /// The voters that this node must ask before it supports a candidate with `last_log_id` and
    /// `voters`; `None` if it can rely on its own log.
    fn confirming_voters(
        &self,
        last_log_id: Option<LogId>,
        voters: Option<Vec<BrokerId>>,
    ) -> Option<BTreeSet<BrokerId>> {
        // The voters of a new cluster have nothing to lose.
        let has_history = self.cluster_exists() || last_log_id.is_some_and(|id| id.index > 0);
        match (self.trust(), voters.filter(|it| it.len() > 1)) {
            (LogTrust::Complete, _) => None,
            // If that membership is outdated, one of its voters has the longer log that says so.
            (LogTrust::Restored, Some(voters)) => Some(voters.into_iter().collect()),
            (LogTrust::Restored, None) => Some(self.view.metrics(|it| self.restored_voters(it))),
            (LogTrust::Empty, voters) => has_history
                .then(|| voters.into_iter().flatten().chain(self.configured.clone()).collect()),
        }
    }

    /// The voters according to a restored log. The settings may still list removed voters or lack
    /// added ones, so they count only if the log is from before the quorum had several.
    fn restored_voters(&self, metrics: &Metrics) -> BTreeSet<BrokerId> {
        let voters = voters_of(metrics);
        let configured = self.configured.iter().filter(|_| voters.len() < 2);
        voters.iter().chain(configured).copied().collect()
    }

    /// The voters according to the leader with `vote`, if it names them.
    async fn voters_of_leader(&self, vote: &Vote) -> Option<BTreeSet<BrokerId>> {
        let status = self.view.call::<QuorumStatus>(candidate_of(vote), &Request::Status).await;
        let voters: BTreeSet<_> = status.ok()?.voters.iter().map(|voter| voter.id).collect();
        (!voters.is_empty()).then_some(voters)
    }

    /// Fails if this node is empty and knows no voters to ask. A leader without a majority may have
    /// been deposed with this node's forgotten vote, and would regain a majority through it.
    pub(super) fn check_leader_without_majority(&self, vote: &Vote) -> io::Result<()> {
        let knows_nothing = self.trust() == LogTrust::Empty
            && self.configured.is_empty()
            && self.log.last_log_id().is_none();
        if !knows_nothing {
            return Ok(());
        }
        if self.unconfirmed_term.swap(term_of(vote), Ordering::Relaxed) != term_of(vote) {
            tracing::warn!(
                "this node has no metadata, and does not follow a quorum leader that lacks a \
                 majority: start the voters that are down; if that is not enough, list all voters \
                 in controller.quorum.voters"
            );
        }
        Err(io::ErrorKind::NotConnected.into())
    }

    /// Fails unless this node may accept entries from the leader with `vote`.
    pub(super) async fn confirm_leader(&self, vote: &Vote) -> io::Result<()> {
        let (term, me) = (term_of(vote), self.view.me);
        let voters: BTreeSet<BrokerId> = match self.trust() {
            LogTrust::Complete => return Ok(()),
            _ if term == self.confirmed_term.load(Ordering::Relaxed) => return Ok(()),
            LogTrust::Restored => {
                let known = self.voters_of_leader(vote).await;
                known.unwrap_or_else(|| self.view.metrics(|it| self.restored_voters(it)))
            }
            LogTrust::Empty => self.configured.iter().copied().collect(),
        };
        if voters.len() < 2 || !voters.contains(&me) {
            return Ok(());
        }
        let others = self.probe_others(&voters, candidate_of(vote)).await;
        if confirms_leader(vote, &others, voters.len()) || self.is_observer_of(vote).await {
            self.confirmed_term.store(term, Ordering::Relaxed);
            return Ok(());
        }
        if self.unconfirmed_term.swap(term, Ordering::Relaxed) != term {
            tracing::warn!(
                "this quorum voter has no metadata of its own, or a restored copy, and follows no \
                 leader until the other voters confirm that leader: start the voters that are down"
            );
        }
        Err(io::ErrorKind::NotConnected.into())
    }

    /// Whether the leader with `vote` does not count this node as a voter, as when a cluster grows.
    async fn is_observer_of(&self, vote: &Vote) -> bool {
        let status = self.view.call::<QuorumStatus>(candidate_of(vote), &Request::Status).await;
        status.is_ok_and(|it| it.observers.iter().any(|observer| observer.id == self.view.me))
    }

    /// Probes all `voters` but this node and `candidate`.
    async fn probe_others(&self, voters: &BTreeSet<BrokerId>, candidate: BrokerId) -> Vec<Probed> {
        let sender = self.view.me;
        let probe = Request::Probe(Probe {
            sender,
            last_log_id: None,
            pre_vote_term: None,
            voters: None,
            address: None,
        });
        let others: Vec<_> =
            voters.iter().copied().filter(|id| ![sender, candidate].contains(id)).collect();
        let calls = others.into_iter().map(|id| self.view.call::<ProbeResponse>(id, &probe));
        let responses = join_all(calls.collect::<Vec<_>>()).await;
        responses.into_iter().map(|response| response.ok().map(|it| it.state)).collect()
    }

    /// Waits until openraft has processed everything that was sent to it.
    async fn drain(&self) -> Result<(), Fatal<TypeConfig>> {
        self.raft.with_raft_state(|_| ()).await
    }

    /// Whose pre-votes this node needs; `None` if it leads or may not be elected.
    fn electorate(&self, metrics: &Metrics) -> Option<Electorate> {
        if metrics.current_leader == Some(metrics.id) || !is_voter(metrics) {
            return None;
        }
        if !self.view.peers.may_campaign(&voters_of(metrics)) {
            return None;
        }
        let required = match self.trust() {
            LogTrust::Complete => BTreeSet::new(),
            LogTrust::Restored => self.restored_voters(metrics),
            LogTrust::Empty => return None,
        };
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        let voter_sets = sets.map(|set| set.iter().copied().map(broker_id).collect()).collect();
        Some(Electorate { voter_sets, required })
    }

    fn request_pre_vote(&self, round: u64, voter: BrokerId) -> BoxFuture<PreVoteResult> {
        let (view, last_log_id) = (Arc::clone(&self.view), self.log.last_log_id());
        let pre_vote_term = Some(term_of(&self.log.vote()));
        // A restored node asks all voters itself, and may need only the pre-vote of an empty one.
        let voters = (self.trust() == LogTrust::Complete).then(|| view.metrics(voters_of));
        let (sender, address) = (view.me, view.peers.advertised_address());
        let probe = Request::Probe(Probe { sender, last_log_id, pre_vote_term, voters, address });
        Box::pin(async move {
            let response = view.call::<ProbeResponse>(voter, &probe).await.ok();
            let granted = response.and_then(|it| it.granted);
            PreVoteResult { round, voter, granted }
        })
    }

    /// Runs the election timer until openraft stops, or stops openraft once the node is `dropped`.
    /// A panic here stops it too, so that the supervisor rebuilds the controller instead of leaving
    /// it without elections.
    pub(super) async fn run(self: Arc<Self>, dropped: oneshot::Receiver<()>) {
        tokio::select! {
            biased;
            _ = dropped => {}
            ended = AssertUnwindSafe(self.run_timer()).catch_unwind() => {
                if ended.is_ok() {
                    return;
                }
                tracing::error!("the election timer has panicked: restarting the controller");
            }
        }
        drop(self.raft.shutdown().await);
    }

    /// Waits until the vote, the leader or the membership differs from that in `known`.
    async fn role_changed(&self, known: &Metrics) -> Result<(), Fatal<TypeConfig>> {
        let mut metrics = self.raft.server_metrics();
        loop {
            let has_changed = {
                let now = metrics.borrow_and_update();
                (now.vote, now.state, now.current_leader)
                    != (known.vote, known.state, known.current_leader)
                    || now.membership_config.log_id() != known.membership_config.log_id()
            };
            if has_changed {
                return Ok(());
            }
            metrics.changed().await.map_err(|_| Fatal::Stopped)?;
        }
    }

    async fn run_timer(&self) -> Result<(), Fatal<TypeConfig>> {
        let mut pre_votes: FuturesUnordered<BoxFuture<PreVoteResult>> = FuturesUnordered::new();
        let mut result: Option<PreVoteResult> = None;
        loop {
            self.drain().await?;
            let metrics = self.view.metrics(Metrics::clone);
            let leads = metrics.current_leader == Some(metrics.id);
            if leads {
                self.on_caught_up();
            }
            // A removed leader falls silent, so that the remaining voters elect one of their own.
            let has_resigned = leads && is_removed(&metrics);
            self.raft.runtime_config().heartbeat(!has_resigned);
            let (electorate, mut out) = (self.electorate(&metrics), Vec::new());
            {
                let (mut timer, now_ms) = (self.view.timer.lock(), monotonic_ms());
                if let Some(PreVoteResult { round, voter, granted }) = result.take() {
                    timer.on_pre_vote_response(now_ms, round, voter, granted, &mut out);
                }
                timer.on_tick(now_ms, electorate, random(), &mut out);
            }
            for output in out {
                match output {
                    ElectionOutput::RequestPreVotes { round, voters } => {
                        pre_votes.clear();
                        pre_votes.extend(voters.iter().map(|id| self.request_pre_vote(round, *id)));
                    }
                    ElectionOutput::Campaign => {
                        self.raft.trigger().elect(false).await?;
                        self.drain().await?;
                        self.view.timer.lock().on_own_vote_saved(monotonic_ms());
                    }
                }
            }
            let deadline_ms = self.view.timer.lock().deadline_ms();
            let pause_ms = match leads && !is_voter(&metrics) && !has_resigned {
                true => Some(REMOVAL_POLL_MS),
                false => deadline_ms.map(|at| at.saturating_sub(monotonic_ms()).max(1)),
            };
            let pause = Duration::from_millis(pause_ms.unwrap_or(0));
            tokio::select! {
                biased;
                changed = self.role_changed(&metrics) => changed?,
                Some(next) = pre_votes.next() => result = Some(next),
                () = self.view.timer_changed.notified() => {}
                () = tokio::time::sleep(pause), if pause_ms.is_some() => {}
            }
        }
    }
}
