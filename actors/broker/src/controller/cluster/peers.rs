//! Routes the quorum's requests: to an observer's session, or else to the actor that is connected
//! to the node's controller listener.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use ottla_cluster::timing::response_timeout_ms;
use ottla_quorum::{BoxFuture, Peers};
use ottla_runtime::{Child, LastResort, Route, Supervisor, tell, timeout};
use ottla_wire::base::{BrokerId, host_and_port};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::connection::probe;
use super::directory::identify;
use super::peer::{MAX_IN_FLIGHT, PeerActor, PeerHandles, PeerRequest};
use super::status::NodeStatus;
use crate::controller::CONTROL_CORE;
use crate::controller::forwarding::Lane;

/// A voter, and the lane of forwarded commands if a connection is for those.
type Destination = (BrokerId, Option<Lane>);

/// The routes to all other members of the quorum.
pub(super) struct PeerSet {
    handles: PeerHandles,
    status: Arc<NodeStatus>,
    supervisor: Supervisor,
    actors: Mutex<BTreeMap<Destination, Arc<PeerSlot>>>,
}

/// The current address of a [`PeerActor`], and the bound on its requests.
struct PeerSlot {
    addr: ArcSwapOption<Addr<PeerActor>>,
    permits: Semaphore,
}

impl PeerSet {
    pub(super) fn new(
        handles: PeerHandles,
        status: Arc<NodeStatus>,
        supervisor: Supervisor,
    ) -> Self {
        Self { handles, status, supervisor, actors: Mutex::default() }
    }

    /// Sends forwarded commands to the active controller `node`.
    pub(super) fn forward(
        &self,
        node: BrokerId,
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<io::Result<Bytes>> {
        let actor = self.actor(node, Some(lane)).filter(|_| !self.status.is_self_fenced());
        Box::pin(ask_voter(actor, request))
    }

    /// The actor for `node`, which starts at first use; `None` if its address is unknown.
    fn actor(&self, node: BrokerId, lane: Option<Lane>) -> Option<Arc<PeerSlot>> {
        self.handles.directory.routes_to(node).first()?;
        let mut actors = self.actors.lock();
        let slot = actors.entry((node, lane)).or_insert_with(|| {
            let permits = Semaphore::new(MAX_IN_FLIGHT);
            let slot = Arc::new(PeerSlot { addr: ArcSwapOption::empty(), permits });
            let name = match lane {
                None => format!("peer {node}"),
                Some(Lane::Node) => format!("peer {node} for commands"),
                Some(Lane::Clients) => format!("peer {node} for clients"),
            };
            let handles = self.handles.clone();
            let child = Child::new(name, CONTROL_CORE, LastResort::KeepTrying, move |_, notice| {
                PeerActor::new(node, lane, handles.clone(), notice)
            });
            let published = Arc::clone(&slot);
            let publish = move |route: Route<PeerActor>| published.addr.store(Some(route.addr));
            self.supervisor.start(child.publish(publish));
            slot
        });
        Some(Arc::clone(slot))
    }
}

impl Peers for PeerSet {
    fn send(&self, node: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>> {
        if self.status.is_self_fenced() {
            return Box::pin(async { Err(io::ErrorKind::NotConnected.into()) });
        }
        let bytes = request.len();
        self.handles.contacts.update(|liveness, now_ms| liveness.on_send(now_ms, node, bytes));
        match self.handles.sessions.route(node) {
            Some(queue) => Box::pin(ask_observer(queue, request)),
            None => Box::pin(ask_voter(self.actor(node, None), request)),
        }
    }

    fn is_reachable(&self, node: BrokerId, advertises: Option<&str>) -> BoxFuture<bool> {
        let PeerHandles { identity, transport, directory, .. } = self.handles.clone();
        let address = directory.future_address(node, advertises);
        // A connection cannot leave the core that opens it.
        let tested = ottla_runtime::spawn(async move {
            let address = address?;
            // An address such as `localhost` may lead to another node. But asking who listens takes
            // more round trips than a distant candidate waits for, so it is done only once.
            if directory.found_at(node, &address).is_some() {
                return probe(&*transport, &address).await.ok();
            }
            let incarnation = identify(&*transport, &address, &identity.cluster_id, node).await?;
            directory.on_response(node, incarnation, &address);
            Some(())
        });
        Box::pin(async { matches!(tested.await, Ok(Some(()))) })
    }

    fn advertised_address(&self) -> Option<String> {
        let listener = self.handles.directory.listener.as_ref()?;
        Some(host_and_port(&listener.advertised_host, listener.advertised_port))
    }

    fn may_campaign(&self, voters: &[BrokerId]) -> bool {
        // No broker could poll a leader without a listener. But nobody can ask such a node for its
        // vote either, so it must campaign if the others are no majority without that.
        let directory = &self.handles.directory;
        directory.settings.votes()
            || 2 * voters.iter().filter(|id| !directory.lacks_listener(**id)).count()
                <= voters.len()
    }
}

async fn ask_voter(slot: Option<Arc<PeerSlot>>, data: Bytes) -> io::Result<Bytes> {
    let slot = slot.ok_or(io::ErrorKind::NotConnected)?;
    let _permit = slot.permits.acquire().await;
    let addr = slot.addr.load_full().ok_or(io::ErrorKind::NotConnected)?;
    let (reply, response) = oneshot::channel();
    tell(&addr, PeerRequest { data, reply });
    response.await.map_err(|_| io::ErrorKind::NotConnected)?
}

async fn ask_observer(queue: mpsc::Sender<PeerRequest>, data: Bytes) -> io::Result<Bytes> {
    // The distance to an observer is not known here.
    let limit = Duration::from_millis(response_timeout_ms(u64::MAX, data.len()));
    let asked = async {
        let (reply, response) = oneshot::channel();
        queue.send(PeerRequest { data, reply }).await.ok()?;
        response.await.ok()
    };
    timeout(limit, asked)
        .await
        .ok_or(io::ErrorKind::TimedOut)?
        .ok_or(io::ErrorKind::NotConnected)?
}
