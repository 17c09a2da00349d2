//! Prometheus metrics and health checks, served over HTTP on a dedicated thread.
//!
//! Nothing is precomputed. The rest of the broker counts with relaxed atomics, mostly per core; the
//! metrics page is built on each scrape from in-memory state and a few queries to actors. Pages are
//! built one at a time, so a frequent or slow scraper adds no load to the cores beyond those
//! queries.
//!
//! A node that has lost the controller quorum omits every figure that it derives from the metadata,
//! because its frozen image still describes a healthy cluster.
//!
//! | file | what it does |
//! |---|---|
//! | `http` | the server and its limits |
//! | `health` | liveness, readiness and ISR checks |
//! | `gather` | a snapshot of the whole broker |
//! | `replication` | leaders and ISRs, of this broker's partitions and of the cluster |
//! | `lag` | consumer lag, in records and in seconds |
//! | `remote` | the same for partitions that other brokers lead |
//! | `page` | names, labels and help texts |

mod gather;
mod health;
mod http;
mod lag;
mod page;
mod queues;
mod remote;
mod replication;

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};

use ottla_runtime::{Clock, SideTask, SideThread};
use parking_lot::Mutex;

use crate::controller::cluster::StartupProgress;
use crate::node::Node;
use crate::protocol::Server;
use crate::tls::ListenerTls;

/// The broker's lifecycle phase, as far as it affects clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Starting,
    Serving,
    Stopping,
}

/// The parts of the monitored broker that have been started so far. The metrics server starts
/// before them.
pub(crate) struct Monitored {
    phase: Mutex<Phase>,
    /// Why the broker does not serve yet.
    progress: StartupProgress,
    node: OnceLock<Arc<Node>>,
    server: OnceLock<Arc<Server>>,
}

/// Serves metrics and health checks of one broker.
pub(crate) struct Metrics {
    thread: SideThread,
    listener: Arc<SideTask>,
    address: SocketAddr,
    watched: Arc<Monitored>,
}

impl Metrics {
    /// Starts serving on `socket` immediately, so that health checks work during startup.
    pub(crate) fn start(
        socket: TcpListener,
        tls: Option<Arc<ListenerTls>>,
        clock: Clock,
        progress: StartupProgress,
    ) -> std::io::Result<Self> {
        let address = socket.local_addr()?;
        let monitored = Arc::new(Monitored {
            phase: Mutex::new(Phase::Starting),
            progress,
            node: OnceLock::new(),
            server: OnceLock::new(),
        });
        let thread = SideThread::start("ottla-metrics", clock)?;
        let seen = Arc::clone(&monitored);
        let scheme = if tls.is_some() { "https" } else { "http" };
        let listener = SideTask::start(&thread, "metrics listener", async move || {
            http::serve(socket.try_clone()?, tls.clone(), Arc::clone(&seen)).await
        });
        tracing::info!("metrics at {scheme}://{address}/metrics");
        Ok(Self { thread, listener, address, watched: monitored })
    }

    /// The bound address, with the actual port if port 0 was configured.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the broker's lifecycle phase.
    pub(crate) fn enter(&self, phase: Phase) {
        *self.watched.phase.lock() = phase;
    }

    /// Gives the metrics server the broker's `Node`, once startup has created it.
    pub(crate) fn watch(&self, node: &Arc<Node>) {
        // This is called once per broker, so it cannot fail.
        drop(self.watched.node.set(Arc::clone(node)));
        self.listener.list_under(&node.supervisor);
    }

    /// Marks the broker as serving; `server` is `None` if all clients are in-process.
    pub(crate) fn serving(&self, server: Option<&Arc<Server>>) {
        if let Some(server) = server {
            // This is called once per broker, so it cannot fail.
            drop(self.watched.server.set(Arc::clone(server)));
        }
        self.enter(Phase::Serving);
    }

    /// Stops the metrics thread and waits for it.
    pub(crate) async fn stop(&self) {
        self.thread.stop().await;
    }
}
