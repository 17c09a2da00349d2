//! Responds to the requests of other nodes, after checking who sent them.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Recipient;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_cluster::bootstrap::Candidacy;
use ottla_cluster::liveness::{Applicant, Refusal};
use ottla_quorum::{BoxFuture, Consensus, RaftConsensus};
use ottla_runtime::{monotonic_ms, tell_to};
use ottla_wire::base::BrokerId;
use tokio::sync::oneshot;

use super::directory::Directory;
use super::origin::Origin;
use super::sessions::ObserverSessions;
use super::status::NodeStatus;
use super::wire::{
    DUPLICATE, ITSELF, Introduction, NodeIdentity, Poll, PollIntent, RESTORE_MISMATCH, Sender,
    is_inquiry, rejection,
};
use super::{HOW_TO_JOIN, WaitLog};
use crate::controller::forwarding::{ForwardedBatch, is_forwarded};
use crate::protocol::ConnectionInfo;

/// The receiving side of the controller listener.
pub(super) struct Inbound {
    identity: NodeIdentity,
    directory: Arc<Directory>,
    status: Arc<NodeStatus>,
    pub(super) sessions: Arc<ObserverSessions>,
    /// This node's controller, while it runs.
    pub(super) controller: ArcSwapOption<Recipient<ForwardedBatch>>,
    /// Whether a request from another cluster has been logged.
    has_logged_foreign: AtomicBool,
    /// Limits the lines about processes that wait for a broker to be fenced.
    applicant_log: WaitLog,
    /// Limits the lines about controllers that have the address of a voter.
    address_log: WaitLog,
}

fn now(response: EnvelopeResponse) -> BoxFuture<EnvelopeResponse> {
    Box::pin(ready(response))
}

impl Inbound {
    pub(super) fn new(
        identity: NodeIdentity,
        directory: Arc<Directory>,
        status: Arc<NodeStatus>,
        sessions: Arc<ObserverSessions>,
    ) -> Self {
        Self {
            identity,
            directory,
            status,
            sessions,
            controller: ArcSwapOption::empty(),
            has_logged_foreign: AtomicBool::new(false),
            applicant_log: WaitLog::default(),
            address_log: WaitLog::default(),
        }
    }

    /// Has this node's controller decide forwarded commands; `None` if it does not.
    pub(super) fn decide(&self, sender: Sender, data: Bytes) -> BoxFuture<Option<Bytes>> {
        let (reply, response) = oneshot::channel();
        if let Some(controller) = &*self.controller.load() {
            // The mailbox needs no limit for these: a connection has one request at a time.
            tell_to(controller, ForwardedBatch { sender, data, reply });
        }
        Box::pin(async { response.await.ok() })
    }

    pub(super) fn respond(
        &self,
        request: &EnvelopeRequest,
        connection: &Arc<ConnectionInfo>,
    ) -> BoxFuture<EnvelopeResponse> {
        let cluster_id = request.request_principal.as_deref().unwrap_or_default();
        if cluster_id.is_empty() {
            return now(self.introduce());
        }
        if cluster_id != self.identity.cluster_id.as_bytes() {
            self.log_foreign(cluster_id);
            return now(rejection(ResponseError::InconsistentClusterId));
        }
        if self.identity.is_other_restore(request) {
            return now(rejection(RESTORE_MISMATCH));
        }
        let sender = Sender::of(request);
        if let Some(sender) = sender.filter(|sender| sender.node_id == self.identity.node_id) {
            let is_itself = sender.incarnation_id == self.identity.incarnation_id;
            let may_have_acted = !is_itself && !is_inquiry(request);
            if may_have_acted && let Some(consensus) = &*self.directory.consensus.load() {
                consensus.on_duplicate();
            }
            return now(rejection(if is_itself { ITSELF } else { DUPLICATE }));
        }
        let consensus = self.directory.consensus.load_full();
        let Some(consensus) = consensus.filter(|_| !self.status.is_self_fenced()) else {
            return now(rejection(ResponseError::NotController));
        };
        if request.request_data.is_empty() {
            return now(EnvelopeResponse::default());
        }
        if let Some((sender, poll)) = sender.zip(Poll::decode(&request.request_data)) {
            return self.serve_observer(&consensus, sender, poll, connection);
        }
        if let Some(sender) = sender.filter(|_| is_forwarded(&request.request_data)) {
            let response = self.decide(sender, request.request_data.clone());
            return Box::pin(async {
                match response.await {
                    Some(data) => EnvelopeResponse::default().with_response_data(Some(data)),
                    None => rejection(ResponseError::NotController),
                }
            });
        }
        let response = consensus.handle_request(&request.request_data);
        let status = Arc::clone(&self.status);
        Box::pin(async move {
            match response.await {
                Ok(data) => EnvelopeResponse::default().with_response_data(Some(data)),
                Err(error) => {
                    status.stop_if_unsupported(&error);
                    tracing::debug!(%error, "cannot handle a request from a quorum voter");
                    rejection(ResponseError::InvalidRequest)
                }
            }
        })
    }

    fn introduce(&self) -> EnvelopeResponse {
        // Until the metadata log is open, nobody knows whether it holds a cluster.
        let Some(consensus) = &*self.directory.consensus.load() else {
            return rejection(ResponseError::NotController);
        };
        let is_formed = consensus.members().is_formed();
        let is_unlisted = self.directory.settings.voters.is_empty();
        let is_joining = !is_formed && is_unlisted && self.directory.remembered.is_none();
        let (cluster_id, candidacy) =
            (self.identity.cluster_id.to_string(), is_joining.then_some(Candidacy::Joins));
        let applied = consensus.newest();
        let origin =
            Origin::of(self.directory.remembered.as_deref().into_iter().chain([&*applied]));
        Introduction { cluster_id, is_formed, candidacy }.response_with(origin.tagged_field())
    }

    fn log_foreign(&self, cluster_id: &[u8]) {
        // Listed voters connect to each other, and the connecting side logs the mismatch.
        let is_unlisted = self.directory.settings.voters.is_empty();
        if is_unlisted && !self.has_logged_foreign.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                cluster = ?String::from_utf8_lossy(cluster_id.get(..64).unwrap_or(cluster_id)),
                "rejected a request from a node of another cluster that treats this node as a \
                 member; {HOW_TO_JOIN}"
            );
        }
    }

    /// Fails if the node id of `sender` belongs to another process that has registered.
    fn admit(
        &self,
        consensus: &RaftConsensus,
        sender: Sender,
        poll: &Poll,
        has_majority: bool,
    ) -> Result<(), ResponseError> {
        let image = consensus.newest();
        let Some(registered) = image.broker(sender.node_id) else { return Ok(()) };
        let applicant =
            Applicant { incarnation: sender.incarnation_id, predecessor: poll.predecessor };
        let contacts = &self.sessions.contacts;
        match contacts.update(|it, now_ms| it.admit(now_ms, registered, applicant, has_majority)) {
            Ok(()) => Ok(()),
            Err(Refusal::Running) => Err(DUPLICATE),
            Err(Refusal::InSession) => {
                if self.applicant_log.allows(monotonic_ms()) {
                    tracing::info!(
                        node = %sender.node_id,
                        "a process with other log directories waits until the registered broker \
                         with its node id is fenced"
                    );
                }
                // The process tries again, whereas a duplicate would exit.
                Err(ResponseError::NotController)
            }
        }
    }

    /// Whether controller `id` has an address, and no other voter has the same. Two such voters
    /// could never run together, so the second would only raise the majority that is needed.
    fn has_own_address(&self, consensus: &RaftConsensus, id: BrokerId) -> bool {
        // A controller that is not listed cannot be tested before it has registered its address.
        let Some(address) = self.directory.address_of(id) else { return false };
        let mut others = consensus.members().voters().into_iter().filter(|it| *it != id);
        let Some(voter) =
            others.find(|it| self.directory.address_of(*it).as_ref() == Some(&address))
        else {
            return true;
        };
        if self.address_log.allows(monotonic_ms()) {
            tracing::warn!(
                node = %id,
                %voter,
                %address,
                "a controller does not become a voter while another voter has its address: start \
                 it with that voter's node.id and empty log directories, or remove that voter"
            );
        }
        false
    }

    /// Gives an observer its next message, or redirects it to the quorum leader.
    fn serve_observer(
        &self,
        consensus: &RaftConsensus,
        sender: Sender,
        poll: Poll,
        connection: &Arc<ConnectionInfo>,
    ) -> BoxFuture<EnvelopeResponse> {
        let leader = consensus.leader();
        // A leader without a majority may need a voter that has moved in order to regain one.
        if leader != Some(self.identity.node_id) && !consensus.leads_voter(sender.node_id) {
            let hint = leader.and_then(|leader| self.directory.address_of(leader));
            let hint = hint.map(|address| address.encode());
            return now(rejection(ResponseError::NotController).with_response_data(hint));
        }
        let has_majority = leader == Some(self.identity.node_id);
        if let Err(error) = self.admit(consensus, sender, &poll, has_majority) {
            return now(rejection(error));
        }
        let Some(queue) = self.sessions.on_poll(sender, connection, poll.response) else {
            debug_assert!(
                consensus.newest().broker(sender.node_id).is_none_or(|registered| {
                    registered.fenced || registered.incarnation_id != sender.incarnation_id
                }),
                "a broker keeps its id until it is fenced: {sender:?}"
            );
            return now(rejection(DUPLICATE));
        };
        let id = sender.node_id;
        if poll.intent == PollIntent::Leave {
            self.sessions.end(id);
            return now(EnvelopeResponse::default());
        }
        let promote = poll.intent == PollIntent::Vote && self.has_own_address(consensus, id);
        consensus.members().admit(id, promote);
        let connection = connection.id;
        Box::pin(async move {
            EnvelopeResponse::default().with_response_data(Some(queue.next(connection).await))
        })
    }
}
