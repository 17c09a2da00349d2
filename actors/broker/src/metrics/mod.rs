//! Metrics for Prometheus and health checks, over HTTP, on a thread of their own.
//!
//! Nothing here is kept up to date for its own sake. The rest of the broker counts with relaxed
//! atomics, most of them a core's own; a page is made when somebody asks for it, from what lies in
//! memory and from a few questions to actors. Whoever asks often, or reads slowly, takes nothing
//! from the cores but those questions, one page at a time.
//!
//! | file | what it does |
//! |---|---|
//! | `http` | the server and its limits |
//! | `health` | whether the broker lives, and whether it serves |
//! | `gather` | one look at the whole broker |
//! | `lag` | how far groups are behind, in records and in seconds |
//! | `remote` | the same for partitions that other brokers lead |
//! | `page` | names, labels and help texts |
//! | `process` | what the system says of this process |

mod gather;
mod health;
mod http;
mod lag;
mod page;
mod process;
mod remote;

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};

use ottla_runtime::{Clock, SideThread};
use parking_lot::Mutex;

use crate::node::Node;
use crate::protocol::Server;

/// What a broker does at the moment, as far as its clients notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It does not serve yet, because of this.
    Starting(&'static str),
    Serving,
    Stopping,
}

/// The broker that is watched, as far as it exists.
pub(crate) struct Watched {
    phase: Mutex<Phase>,
    node: OnceLock<Arc<Node>>,
    server: OnceLock<Arc<Server>>,
}

/// Serves metrics and health checks of one broker.
pub(crate) struct Metrics {
    thread: SideThread,
    address: SocketAddr,
    watched: Arc<Watched>,
}

impl Metrics {
    /// Serves at `socket`, from now on and while the broker starts.
    pub(crate) fn start(socket: TcpListener, clock: Clock) -> std::io::Result<Self> {
        let address = socket.local_addr()?;
        let watched = Arc::new(Watched {
            phase: Mutex::new(Phase::Starting("it has just been started")),
            node: OnceLock::new(),
            server: OnceLock::new(),
        });
        let thread = SideThread::start("ottla-metrics", clock)?;
        let seen = Arc::clone(&watched);
        thread.run(move || drop(actix_rt::spawn(http::serve(socket, seen))));
        tracing::info!("metrics at http://{address}/metrics");
        Ok(Self { thread, address, watched })
    }

    /// Where it is served, with the port that the system chose for port 0.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The broker is at another point of its life.
    pub(crate) fn enter(&self, phase: Phase) {
        *self.watched.phase.lock() = phase;
    }

    /// There is a node from now on.
    pub(crate) fn watch(&self, node: &Arc<Node>) {
        // once for each broker
        drop(self.watched.node.set(Arc::clone(node)));
    }

    /// Clients are served from now on, by `server` unless they are all inside this process.
    pub(crate) fn serving(&self, server: Option<&Arc<Server>>) {
        if let Some(server) = server {
            // once for each broker
            drop(self.watched.server.set(Arc::clone(server)));
        }
        self.enter(Phase::Serving);
    }

    /// Ends it, and waits for that.
    pub(crate) async fn stop(&self) {
        self.thread.stop().await;
    }
}
