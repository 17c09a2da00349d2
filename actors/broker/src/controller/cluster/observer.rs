//! The actor that polls the quorum leader for the metadata log while this node is not a voter, or
//! is one that the leader cannot connect to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use kafka_protocol::error::ResponseError;
use ottla_client::Transport;
use ottla_cluster::lifecycle::{Duplicate, Lifecycle};
use ottla_quorum::{Consensus, RaftConsensus};
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, monotonic_ms, run_later};
use ottla_wire::base::Bug;
use uuid::Uuid;

use super::connection::PeerConnection;
use super::directory::{Directory, expand, resolve};
use super::status::NodeStatus;
use super::wire::{
    Address, DENIED, DUPLICATE, NodeIdentity, OTHER_CLUSTER, OTHER_RESTORE, Poll, PollIntent,
    RESTORE_MISMATCH,
};
use crate::controller::CONTROL_CORE;

/// The pause before another controller is tried.
const BACKOFF: Duration = Duration::from_millis(100);

/// The pause before a leader hint is followed.
const REDIRECT_BACKOFF: Duration = Duration::from_millis(10);

/// How often a voter checks that it still is one, and the pause after being rejected.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// After how many such checks without a leader a voter stops waiting to be contacted.
const MAX_LEADERLESS_CHECKS: u32 = 3;

/// What the [`ObserverActor`] uses.
pub(super) struct ObserverHandles {
    pub(super) identity: NodeIdentity,
    pub(super) predecessor: Option<Uuid>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) directory: Arc<Directory>,
    pub(super) status: Arc<NodeStatus>,
    /// When this node heard that the leader no longer replicates to it as a voter; 0 if never.
    pub(super) dropped_ms: AtomicU64,
}

pub(super) fn start(handles: ObserverHandles, supervisor: &Supervisor) {
    let handles = Arc::new(handles);
    let has_voted = Arc::new(AtomicBool::new(handles.directory.was_controller()));
    let factory = move |_: &mut Context<ObserverActor>, exit_notice| ObserverActor {
        handles: Arc::clone(&handles),
        has_voted: Arc::clone(&has_voted),
        has_logged_removal: false,
        turn: 0,
        leaderless_checks: 0,
        polled_lease_ms: None,
        _exit_notice: exit_notice,
    };
    supervisor.start(Child::new("observer", CONTROL_CORE, LastResort::KeepTrying, factory));
}

/// The actor that polls the quorum leader.
///
/// Runs on the control core under the supervisor, takes no messages and never blocks. After a panic
/// it looks for the leader again.
struct ObserverActor {
    handles: Arc<ObserverHandles>,
    /// Whether this node has been a voter, also before its last restart. If it is none now, the
    /// operator has removed it, and it must not ask to be promoted.
    has_voted: Arc<AtomicBool>,
    has_logged_removal: bool,
    /// Selects the next controller to try.
    turn: usize,
    /// How many checks in a row have found this voter without a leader.
    leaderless_checks: u32,
    /// The latest renewal of the lease that came through a poll.
    polled_lease_ms: Option<u64>,
    _exit_notice: ExitNotice,
}

/// Where to poll next.
enum Next {
    /// At this address: the leader's.
    At(Address),
    /// At any known address but this one, which has just failed.
    Elsewhere(Option<Address>),
}

/// How a series of polls at one address ended.
enum Ended {
    Redirected(Address),
    Duplicate,
    /// Another process with this node's id listens there.
    SameId,
    /// The controller will not serve this node, for this reason.
    Rejected(&'static str),
    /// The connection failed, no leader is known there, or this node need not poll any more.
    Closed,
}

impl ObserverActor {
    fn poll_later(ctx: &mut Context<Self>, pause: Duration, next: Next) {
        run_later(ctx, pause, move |actor, ctx| actor.poll(next, ctx));
    }

    fn poll(&mut self, next: Next, ctx: &mut Context<Self>) {
        let consensus = self.handles.directory.consensus.load_full();
        // There is nothing to replicate until the voters have formed the cluster.
        let consensus = consensus.filter(|it| !it.may_bootstrap());
        let Some(consensus) = consensus.filter(|_| self.handles.may_renew_session()) else {
            return Self::poll_later(ctx, BACKOFF, next);
        };
        if !self.handles.must_poll(&consensus) {
            self.has_voted.store(true, Ordering::Relaxed);
            let handles = Arc::clone(&self.handles);
            let is_leaderless = consensus.leader().is_none();
            self.leaderless_checks =
                if is_leaderless { self.leaderless_checks.saturating_add(1) } else { 0 };
            let has_waited = self.leaderless_checks > MAX_LEADERLESS_CHECKS;
            let check = async move { handles.check_dropped(&consensus, has_waited).await };
            ctx.spawn(check.into_actor(self).map(|(), _, ctx| {
                Self::poll_later(ctx, IDLE_INTERVAL, Next::Elsewhere(None));
            }));
            return;
        }
        let intent = self.intent(&consensus);
        self.turn = self.turn.wrapping_add(1);
        let (handles, turn) = (Arc::clone(&self.handles), self.turn);
        // If the leader has not reached this voter since it last polled, it would be fenced again
        // as soon as it stopped, and its replicas would never get to report their logs.
        let lease_ms = consensus.lease_renewed_ms();
        let is_unreached = self.polled_lease_ms == Some(lease_ms)
            && handles.is_dropped(&consensus)
            && consensus.members().is_voter();
        let polled = Arc::clone(&consensus);
        let is_at_leader = matches!(next, Next::At(_));
        let polling = async move {
            let address = match next {
                Next::At(address) => address,
                Next::Elsewhere(failed) => handles.pick(turn, failed.as_ref()).await?,
            };
            Some((handles.poll_at(&polled, &address, intent, is_unreached).await, address))
        };
        ctx.spawn(polling.into_actor(self).map(move |ended, actor, ctx| {
            let renewed_ms = Some(consensus.lease_renewed_ms()).filter(|it| *it != lease_ms);
            actor.polled_lease_ms = renewed_ms.or(actor.polled_lease_ms);
            match ended {
                Some((ended, address)) => actor.on_ended(ended, address, is_at_leader, ctx),
                None => Self::poll_later(ctx, BACKOFF, Next::Elsewhere(None)),
            }
        }));
    }

    fn intent(&mut self, consensus: &RaftConsensus) -> PollIntent {
        if !self.handles.directory.settings.votes() {
            return PollIntent::Replicate;
        }
        if !self.has_voted.load(Ordering::Relaxed) {
            return PollIntent::Vote;
        }
        if !consensus.members().is_voter() && !std::mem::replace(&mut self.has_logged_removal, true)
        {
            tracing::info!(
                "this controller has left the voters and runs as an observer; `ottla \
                 metadata-quorum add-controller` makes it a voter again"
            );
        }
        PollIntent::Replicate
    }

    fn on_ended(
        &self,
        ended: Ended,
        address: Address,
        is_at_leader: bool,
        ctx: &mut Context<Self>,
    ) {
        // Only the leader can tell which of two processes with this id has the better claim, unless
        // it is one of them.
        if matches!(ended, Ended::Duplicate) || matches!(ended, Ended::SameId) && is_at_leader {
            let status = &self.handles.status;
            status.update(|it| it.on_duplicate(monotonic_ms(), Duplicate::HoldsSession));
        }
        let (pause, next) = match ended {
            Ended::Redirected(leader) => (REDIRECT_BACKOFF, Next::At(leader)),
            Ended::Duplicate => (BACKOFF, Next::At(address)),
            Ended::Rejected(trouble) => {
                tracing::warn!(%address, trouble, "a controller rejected this node");
                (IDLE_INTERVAL, Next::Elsewhere(Some(address)))
            }
            Ended::SameId | Ended::Closed => (BACKOFF, Next::Elsewhere(Some(address))),
        };
        Self::poll_later(ctx, pause, next);
    }
}

impl ObserverHandles {
    /// A poll renews the broker's session, which must expire while it cannot serve.
    fn may_renew_session(&self) -> bool {
        !self.status.is_self_fenced() || Bug::SelfFencedObserverPolls.is_planted()
    }

    fn is_dropped(&self, consensus: &RaftConsensus) -> bool {
        self.dropped_ms.load(Ordering::Relaxed) > consensus.lease_renewed_ms()
    }

    fn must_poll(&self, consensus: &RaftConsensus) -> bool {
        let is_voter = consensus.members().is_voter() && !self.is_dropped(consensus);
        let is_reached = is_voter && self.directory.is_reachable();
        !is_reached && consensus.leader() != Some(self.identity.node_id)
    }

    /// Finds out whether a voter hears no leader because it was removed or replaced meanwhile.
    async fn check_dropped(&self, consensus: &RaftConsensus, has_waited: bool) {
        if consensus.leader().is_none() && consensus.is_dropped_by_leader(has_waited).await {
            self.dropped_ms.store(monotonic_ms(), Ordering::Relaxed);
        }
    }

    /// Takes turns among the known controllers, and among the nodes behind each name.
    async fn pick(&self, turn: usize, failed: Option<&Address>) -> Option<Address> {
        let known = self.directory.controllers();
        let mut in_turn = known.iter().cycle().skip(turn.checked_rem(known.len())?).take(2);
        let name = in_turn.find(|address| Some(*address) != failed).or(known.first())?;
        let nodes = expand(name, &resolve(&*self.transport, &name.host).await);
        nodes.get(turn / known.len() % nodes.len()).cloned()
    }

    /// Polls one controller for as long as it leads. A voter stops once it is up to date, unless
    /// it `is_unreached` by the leader's own connections.
    async fn poll_at(
        &self,
        consensus: &Arc<RaftConsensus>,
        address: &Address,
        intent: PollIntent,
        is_unreached: bool,
    ) -> Ended {
        let Ok(connection) = PeerConnection::open(&*self.transport, address).await else {
            return Ended::Closed;
        };
        let own = &self.identity;
        if let Some(peer) = connection.peer.as_ref().filter(|peer| peer.node_id == own.node_id) {
            let is_duplicate =
                peer.cluster_id == own.cluster_id && peer.incarnation_id != own.incarnation_id;
            return if is_duplicate { Ended::SameId } else { Ended::Closed };
        }
        let mut poll = Poll { intent, response: None, predecessor: self.predecessor };
        let mut has_warned = false;
        loop {
            let Ok(response) = connection.call(&self.identity.envelope(poll.encode())).await else {
                return Ended::Closed;
            };
            let data = response.response_data.unwrap_or_default();
            match ResponseError::try_from_code(response.error_code) {
                None => {
                    self.status.update(Lifecycle::on_accepted);
                    if let Some(peer) = &connection.peer {
                        self.directory.on_response(peer.node_id, peer.incarnation_id, address);
                        debug_assert!(
                            self.directory.routes_to(peer.node_id).contains(address)
                                || !self.directory.is_active(peer.node_id),
                            "commands can go where polls go: {address}"
                        );
                    }
                }
                Some(RESTORE_MISMATCH) => return Ended::Rejected(OTHER_RESTORE),
                Some(DUPLICATE) => return Ended::Duplicate,
                Some(ResponseError::InconsistentClusterId) => {
                    return Ended::Rejected(OTHER_CLUSTER);
                }
                Some(ResponseError::ClusterAuthorizationFailed) => return Ended::Rejected(DENIED),
                Some(_) => return Address::decode(&data).map_or(Ended::Closed, Ended::Redirected),
            }
            let current = self.directory.consensus.load_full();
            if poll.intent == PollIntent::Leave
                || !self.may_renew_session()
                || !current.is_some_and(|it| Arc::ptr_eq(&it, consensus))
            {
                return Ended::Closed;
            }
            poll.response = if data.is_empty() {
                None
            } else {
                let response = consensus.handle_request(&data).await;
                response.inspect_err(|error| self.status.stop_if_unsupported(error)).ok()
            };
            // While it replays the log, a node may see a membership that is no longer in effect.
            let is_current = data.is_empty() || consensus.lease_renewed_ms() > 0;
            if !is_current || self.must_poll(consensus) {
                continue;
            }
            if !is_unreached || consensus.leader() == Some(self.identity.node_id) {
                poll.intent = PollIntent::Leave;
            } else if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    controller = %address,
                    "the active controller cannot connect to this voter, which polls it instead; \
                     check this node's address in controller.quorum.voters on the other nodes"
                );
            }
        }
    }
}

impl Actor for ObserverActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.poll(Next::Elsewhere(None), ctx);
    }
}
