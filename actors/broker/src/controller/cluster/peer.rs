//! The actor that keeps a connection to one voter.
//!
//! A connection is used only after its other end has proved to be the expected node of this
//! cluster. Otherwise it is closed, and the next attempt resolves the name again.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_client::{ClientError, Transport};
use ottla_runtime::{ExitNotice, monotonic_ms};
use ottla_wire::base::BrokerId;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::connection::PeerConnection;
use super::contacts::Contacts;
use super::directory::Directory;
use super::sessions::ObserverSessions;
use super::wire::{
    Address, DENIED, DUPLICATE, ITSELF, NodeIdentity, OTHER_CLUSTER, OTHER_RESTORE,
    RESTORE_MISMATCH, wrong_node,
};
use crate::controller::forwarding::Lane;

/// The most requests that are queued or in flight to one node.
pub(super) const MAX_IN_FLIGHT: usize = 64;

/// How long a voter may be unreachable before that is a warning. An orderly restart is shorter.
const WARN_AFTER_MS: u64 = 60_000;

/// The pause between two searches for a voter among the bootstrap servers.
const SEARCH_BACKOFF_MS: u64 = 1_000;

/// Sent by the quorum to a peer actor or an observer's session: deliver this message. Replies with
/// the node's response.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct PeerRequest {
    pub(super) data: Bytes,
    pub(super) reply: oneshot::Sender<io::Result<Bytes>>,
}

/// What a [`PeerActor`] uses.
#[derive(Clone)]
pub(super) struct PeerHandles {
    pub(super) identity: NodeIdentity,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) directory: Arc<Directory>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) sessions: Arc<ObserverSessions>,
}

/// Why there is no connection.
pub(super) enum ConnectError {
    Unreachable(ClientError),
    /// The node is starting, or has fenced itself.
    NotReady,
    /// Another node has responded, as the text says.
    WrongNode(String),
}

impl From<ClientError> for ConnectError {
    fn from(error: ClientError) -> Self {
        Self::Unreachable(error)
    }
}

/// The actor that sends the quorum's requests to one voter.
///
/// Runs on the control core under the supervisor and never blocks. If it panics, the requests in
/// flight fail, the quorum retries them, and the restarted actor reconnects.
pub(super) struct PeerActor {
    node: BrokerId,
    /// The lane of forwarded commands that this connection is for, instead of the quorum's
    /// requests.
    lane: Option<Lane>,
    handles: PeerHandles,
    link: Option<Link>,
    outage: Option<Outage>,
    /// The earliest time of the next search for the voter.
    next_search_ms: u64,
    _exit_notice: ExitNotice,
}

/// A connection whose other end is the expected node.
pub(super) struct Verified {
    connection: PeerConnection,
    incarnation: Uuid,
}

struct Link {
    address: Address,
    peer: Rc<Verified>,
    /// The future that waits for the connection to close.
    watcher: SpawnHandle,
}

/// A period without a connection, and what has been logged about it.
struct Outage {
    since_ms: u64,
    trouble: String,
    is_warning: bool,
}

impl PeerActor {
    pub(super) fn new(
        node: BrokerId,
        lane: Option<Lane>,
        handles: PeerHandles,
        exit_notice: ExitNotice,
    ) -> Self {
        Self {
            node,
            lane,
            handles,
            link: None,
            outage: None,
            next_search_ms: 0,
            _exit_notice: exit_notice,
        }
    }

    /// Connects, and then sends `request`. Further requests wait in the mailbox meanwhile.
    fn connect(&mut self, request: Option<PeerRequest>, ctx: &mut Context<Self>) {
        if let Some(link) = self.link.take() {
            ctx.cancel_future(link.watcher);
            self.on_closed(&link.peer);
        }
        let mut routes = self.handles.directory.routes_to(self.node).into_iter();
        let Some(first) = routes.next() else { return };
        let (handles, node, lane) = (self.handles.clone(), self.node, self.lane);
        let opening = async move {
            let (address, opened) = open_any(&handles, node, first, routes).await;
            if let (Err(error), None) = (&opened, lane) {
                report_refusal(&handles, node, &address, error).await;
            }
            (address, opened)
        };
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(opening.into_actor(self).map(move |(address, opened), actor, ctx| match opened {
            Ok(peer) => {
                let peer = actor.on_connected(address, peer, ctx);
                if let Some(request) = request {
                    actor.send(peer, request, ctx);
                }
            }
            // Dropping the request fails it.
            Err(error) => {
                actor.on_failed(&address, error);
                if actor.lane.is_none() {
                    actor.search(ctx);
                }
            }
        }));
    }

    /// Looks for a voter that may have moved, so that a later request finds it.
    fn search(&self, ctx: &mut Context<Self>) {
        if !self.handles.directory.may_have_moved(self.node) || monotonic_ms() < self.next_search_ms
        {
            return;
        }
        let (handles, node) = (self.handles.clone(), self.node);
        let search = async move {
            let cluster_id = &handles.identity.cluster_id;
            handles.directory.discover(&*handles.transport, cluster_id, node).await;
        };
        // A spawned future would not be polled while further connection attempts time out.
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(search.into_actor(self).map(|(), actor, _| {
            actor.next_search_ms = monotonic_ms() + SEARCH_BACKOFF_MS;
        }));
    }

    fn on_closed(&self, peer: &Verified) {
        // The connection of a lane also closes when a commit takes long.
        if self.lane.is_some() {
            return;
        }
        self.handles.contacts.update(|liveness, now_ms| {
            liveness.on_connection(now_ms, self.node, false);
            liveness.on_session_closed(self.node, peer.incarnation);
        });
    }

    fn on_connected(
        &mut self,
        address: Address,
        peer: Verified,
        ctx: &mut Context<Self>,
    ) -> Rc<Verified> {
        if self.outage.take().is_some() {
            let voter = format!("{}@{address}", self.node);
            tracing::info!(%voter, "a controller is reachable again");
        }
        let (node, incarnation) = (self.node, peer.incarnation);
        self.handles.contacts.update(|it, now_ms| it.on_handshake(now_ms, node, incarnation));
        self.handles.directory.on_response(node, incarnation, &address);
        let peer = Rc::new(peer);
        let watched = Rc::clone(&peer);
        let closed = async move { watched.connection.closed().await }.into_actor(self);
        // Reconnecting at once shows whether the process has died.
        let watcher = ctx.spawn(closed.map(|(), actor, ctx| {
            if let Some(link) = actor.link.take_if(|link| link.peer.connection.is_closed()) {
                actor.on_closed(&link.peer);
                if actor.lane.is_none() {
                    actor.connect(None, ctx);
                }
            }
        }));
        self.link = Some(Link { address, peer: Rc::clone(&peer), watcher });
        peer
    }

    fn on_failed(&mut self, address: &Address, error: ConnectError) {
        let (trouble, is_mistake) = match error {
            ConnectError::Unreachable(error) => (error.to_string(), false),
            ConnectError::NotReady => ("it is starting, or has fenced itself".to_owned(), false),
            ConnectError::WrongNode(trouble) => (trouble, true),
        };
        let now_ms = monotonic_ms();
        let since_ms = self.outage.as_ref().map_or(now_ms, |outage| outage.since_ms);
        let is_warning = is_mistake || now_ms >= since_ms + WARN_AFTER_MS;
        if self
            .outage
            .as_ref()
            .is_some_and(|it| it.trouble == trouble && it.is_warning == is_warning)
        {
            return;
        }
        let voter = format!("{}@{address}", self.node);
        if is_warning {
            tracing::warn!(%voter, trouble, "cannot reach a controller");
        } else {
            tracing::info!(%voter, trouble, "cannot reach a controller");
        }
        self.outage = Some(Outage { since_ms, trouble, is_warning });
    }

    fn send(&self, peer: Rc<Verified>, request: PeerRequest, ctx: &mut Context<Self>) {
        let (node, contacts) = (self.node, Arc::clone(&self.handles.contacts));
        let (envelope, reply) = (self.handles.identity.envelope(request.data), request.reply);
        let call = async move {
            let result = match peer.connection.call(&envelope).await {
                Ok(response) if response.error_code == 0 => {
                    contacts.update(|it, now_ms| it.on_response(now_ms, node, peer.incarnation));
                    Ok(response.response_data.unwrap_or_default())
                }
                Ok(response) => {
                    let code = response.error_code;
                    Err(io::Error::other(format!("rejected with error code {code}")))
                }
                Err(ClientError::TimedOut) => Err(io::ErrorKind::TimedOut.into()),
                Err(error) => Err(io::Error::other(error)),
            };
            // The requester may have timed out.
            drop(reply.send(result));
        };
        ctx.spawn(call.into_actor(self));
    }
}

/// Connects to `node` at `first`, or else at one of `others`. A failure is that of `first`.
async fn open_any(
    handles: &PeerHandles,
    node: BrokerId,
    first: Address,
    others: impl Iterator<Item = Address>,
) -> (Address, Result<Verified, ConnectError>) {
    let opened = open(handles.clone(), node, first.clone()).await;
    if opened.is_ok() {
        return (first, opened);
    }
    for address in others {
        if let Ok(peer) = open(handles.clone(), node, address.clone()).await {
            tracing::warn!(
                controller = node.0,
                expected = %first,
                found = %address,
                "the active controller responds only at another address; check \
                 controller.quorum.voters on this node"
            );
            return (address, Ok(peer));
        }
    }
    (first, opened)
}

/// Tells the liveness machine of `error`, if it shows that `node` has died.
async fn report_refusal(
    handles: &PeerHandles,
    node: BrokerId,
    address: &Address,
    error: &ConnectError,
) {
    let PeerHandles { identity, transport, directory, sessions, .. } = handles;
    if let ConnectError::Unreachable(ClientError::Connect { kind, .. }) = error
        && *kind == io::ErrorKind::ConnectionRefused
        && directory.trusts_refusal(&**transport, &identity.cluster_id, node, address).await
    {
        sessions.connect_failed(node, *kind);
    }
}

/// Connects to `address` and verifies that `node` responds there.
pub(super) async fn open(
    handles: PeerHandles,
    node: BrokerId,
    address: Address,
) -> Result<Verified, ConnectError> {
    let own = &handles.identity;
    let connection = PeerConnection::open(&*handles.transport, &address).await?;
    // Elected by such a node, this one would raise the metadata level beyond what the voter reads.
    if connection.is_below_floor() {
        return Err(ConnectError::WrongNode("it runs a version before 0.4.0".to_owned()));
    }
    // The handshake goes to a wrong node too, so that it can log the mistake.
    let code = connection.call(&own.handshake()).await?.error_code;
    let trouble = match (ResponseError::try_from_code(code), &connection.peer) {
        (Some(ResponseError::InconsistentClusterId), _) => OTHER_CLUSTER.to_owned(),
        (Some(ResponseError::ClusterAuthorizationFailed), _) => DENIED.to_owned(),
        (Some(RESTORE_MISMATCH), _) => OTHER_RESTORE.to_owned(),
        (Some(DUPLICATE), _) => "it has the same node.id as this node".to_owned(),
        (Some(ITSELF), _) => wrong_node("this node itself"),
        (Some(ResponseError::NotController), _) => return Err(ConnectError::NotReady),
        (_, None) => wrong_node("another program"),
        (_, Some(peer)) => match peer.mismatch(&own.cluster_id, node) {
            Some(trouble) => trouble,
            None => return Ok(Verified { incarnation: peer.incarnation_id, connection }),
        },
    };
    Err(ConnectError::WrongNode(trouble))
}

impl Actor for PeerActor {
    type Context = Context<Self>;
}

impl Handler<PeerRequest> for PeerActor {
    type Result = ();

    fn handle(&mut self, request: PeerRequest, ctx: &mut Context<Self>) {
        if request.reply.is_closed() {
            return;
        }
        let routes = self.handles.directory.routes_to(self.node);
        let link = self.link.as_ref().filter(|link| routes.contains(&link.address));
        match link.filter(|link| !link.peer.connection.is_closed()) {
            Some(link) => self.send(Rc::clone(&link.peer), request, ctx),
            None => self.connect(Some(request), ctx),
        }
    }
}
