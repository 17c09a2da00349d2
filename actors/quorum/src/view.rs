//! One node's view of the quorum, shared by its request handlers, its clients for the other nodes
//! and its election task. It joins openraft's metrics with the lease and the election timer.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::WatchReceiverOf;
use ottla_runtime::{monotonic_ms, now, random};
use ottla_wire::base::BrokerId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::election::{ElectionTimer, Leader};
use super::lease::Lease;
use super::network::Peers;
use super::types::{TypeConfig, broker_id, node_id};
use super::wire::{Request, Response};

/// The timeout of a request without payload. It is a backstop: the transport's own is shorter.
const REQUEST_TIMEOUT_MS: u64 = 4_000;

/// The bytes per millisecond that timeouts allow for: half of a link of 10 Mbit/s.
const BYTES_PER_MS: u64 = 625;

pub(super) type Metrics = RaftMetrics<TypeConfig>;

/// The time that `bytes` may take on the slowest supported link.
fn transfer_ms(bytes: usize) -> u64 {
    bytes as u64 / BYTES_PER_MS
}

/// The voters of the latest membership, in ascending order; of both sets during a change.
pub(super) fn voters_of(metrics: &Metrics) -> Vec<BrokerId> {
    // The lease is renewed with this list many times a second, and `voter_ids` copies several sets.
    let configs = metrics.membership_config.membership().get_joint_config();
    let mut voters: Vec<_> = configs.iter().flatten().copied().map(broker_id).collect();
    voters.sort_unstable();
    voters.dedup();
    voters
}

/// Whether the node is a voter in the latest membership.
pub(super) fn is_voter(metrics: &Metrics) -> bool {
    metrics.membership_config.voter_ids().any(|id| id == metrics.id)
}

/// Whether the node's removal from the voters is committed. openraft lets such a node lead on.
pub(super) fn is_removed(metrics: &Metrics) -> bool {
    !is_voter(metrics) && metrics.last_applied >= *metrics.membership_config.log_id()
}

pub(super) struct View {
    pub(super) me: BrokerId,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) lease: Mutex<Lease>,
    pub(super) timer: Mutex<ElectionTimer>,
    /// Wakes the election task when its deadline may have moved forward.
    pub(super) timer_changed: Notify,
    /// The nodes that failed their last connection test.
    unreachable: Mutex<BTreeSet<BrokerId>>,
    metrics: RwLock<WatchReceiverOf<TypeConfig, Metrics>>,
}

impl View {
    /// Creates the view of a starting node that followed `leader` when it stopped.
    pub(super) fn new(me: BrokerId, peers: Arc<dyn Peers>, leader: Option<Leader>) -> Self {
        Self {
            me,
            peers,
            lease: Mutex::new(Lease::new(random())),
            timer: Mutex::new(ElectionTimer::new(monotonic_ms(), me, leader, random())),
            timer_changed: Notify::new(),
            unreachable: Mutex::default(),
            metrics: RwLock::new(TypeConfig::watch_channel(Metrics::new_initial(node_id(me))).1),
        }
    }

    /// Connects the view to openraft, which needs the view to be created.
    pub(super) fn attach(&self, metrics: WatchReceiverOf<TypeConfig, Metrics>) {
        *self.metrics.write() = metrics;
    }

    /// Reads openraft's current metrics.
    pub(super) fn metrics<T>(&self, read: impl FnOnce(&Metrics) -> T) -> T {
        let metrics = self.metrics.read();
        let metrics = metrics.borrow_watched();
        read(&metrics)
    }

    /// Whether this node, as the leader of `term`, is in contact with a majority.
    pub(super) fn has_majority(&self, term: u64) -> bool {
        let voters = self.metrics(voters_of);
        self.lease.lock().has_majority(monotonic_ms(), term, self.me, &voters)
    }

    /// The working leader. openraft's is only the last one elected, however long ago it was heard.
    pub(super) fn leader(&self) -> Option<Leader> {
        let leader = self.metrics(|metrics| {
            let id = broker_id(metrics.current_leader?);
            let has_resigned = id == self.me && is_removed(metrics);
            (!has_resigned).then_some(Leader { id, term: metrics.current_term })
        })?;
        let is_working = match leader.id == self.me {
            true => self.has_majority(leader.term),
            false => self.timer.lock().is_in_contact(monotonic_ms(), leader),
        };
        is_working.then_some(leader)
    }

    /// Whether this node is the working leader.
    pub(super) fn is_leader(&self) -> bool {
        self.leader().is_some_and(|leader| leader.id == self.me)
    }

    /// Tests the connection to `node`, which neither becomes a voter nor is elected if it fails.
    /// Polls and commands go to the leader, so one that can only send would stop them all.
    pub(super) async fn can_reach(&self, node: BrokerId, advertises: Option<&str>) -> bool {
        let is_reachable = self.peers.is_reachable(node, advertises).await;
        let mut unreachable = self.unreachable.lock();
        if is_reachable {
            unreachable.remove(&node);
        } else if unreachable.insert(node) {
            tracing::warn!(
                %node,
                advertises,
                "this node cannot connect to a controller, and neither makes it a voter nor votes \
                 for it; check controller.quorum.voters here, and advertised.listeners there"
            );
        }
        is_reachable
    }

    /// Whether `node` failed its last [test](Self::can_reach).
    pub(super) fn was_unreachable(&self, node: BrokerId) -> bool {
        self.unreachable.lock().contains(&node)
    }

    /// Sends a request to another node and returns its response.
    pub(super) async fn call<T: Response>(&self, to: BrokerId, request: &Request) -> io::Result<T> {
        self.call_encoded(to, request.encode(now().wall_ms)).await
    }

    pub(super) async fn call_encoded<T: Response>(
        &self,
        to: BrokerId,
        request: Bytes,
    ) -> io::Result<T> {
        let limit = Duration::from_millis(REQUEST_TIMEOUT_MS + transfer_ms(request.len()));
        let response = tokio::time::timeout(limit, self.peers.send(to, request)).await??;
        T::decode(&response).map_err(|_| {
            tracing::warn!(node = %to, "malformed response from a node of the metadata quorum");
            io::ErrorKind::InvalidData.into()
        })
    }
}
