//! Accepts connections, within the limits on their number.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, WrapFuture};
use ottla_runtime::{ExitNotice, ExitReason, sleep, start_here};
use tokio::net::TcpListener;

use super::Shared;
use super::connection::Connection;

/// The limit on a socket's connections from all addresses together.
const MAX_CONNECTIONS: usize = 20_000;
/// The pause after a failure to accept, which usually means that file descriptors have run out.
const BACKOFF: Duration = Duration::from_millis(100);

/// The number of open connections, in all and by address.
#[derive(Default)]
struct Counts {
    all: usize,
    by_address: BTreeMap<IpAddr, usize>,
    /// Whether a refusal has been logged since the last connection ended.
    has_warned: bool,
}

/// Counts one connection for as long as it is held.
pub(super) struct Slot {
    counts: Rc<RefCell<Counts>>,
    pub(super) address: SocketAddr,
}

impl Slot {
    fn take(counts: &Rc<RefCell<Counts>>, peer: SocketAddr, per_address: usize) -> Option<Self> {
        let address = peer.ip();
        let mut open = counts.borrow_mut();
        let is_full = open.by_address.get(&address).is_some_and(|count| *count == per_address);
        if is_full || open.all == MAX_CONNECTIONS {
            if !std::mem::replace(&mut open.has_warned, true) {
                let limit = if is_full { "maxClientCnxns" } else { "the server's total" };
                tracing::warn!(%address, limit, "too many ZooKeeper connections");
            }
            return None;
        }
        open.all += 1;
        *open.by_address.entry(address).or_default() += 1;
        Some(Self { counts: Rc::clone(counts), address: peer })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.counts.borrow_mut();
        (open.all, open.has_warned) = (open.all - 1, false);
        if let Some(count) = open.by_address.remove(&self.address.ip()).filter(|count| *count > 1) {
            open.by_address.insert(self.address.ip(), count - 1);
        }
    }
}

/// Starts a [`Connection`] for each client. The listening socket outlives a restart.
pub(super) struct Acceptor {
    shared: Arc<Shared>,
    listener: Arc<std::net::TcpListener>,
    exit_notice: ExitNotice,
}

impl Acceptor {
    pub(super) fn new(
        shared: Arc<Shared>,
        listener: Arc<std::net::TcpListener>,
        exit_notice: ExitNotice,
    ) -> Self {
        Self { shared, listener, exit_notice }
    }
}

impl Actor for Acceptor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let accepting = accept(Arc::clone(&self.shared), Arc::clone(&self.listener));
        ctx.spawn(accepting.into_actor(self).map(|error, acceptor, ctx| {
            tracing::error!(%error, "cannot accept ZooKeeper connections");
            acceptor.exit_notice.set_reason(ExitReason::UpstreamGone);
            ctx.stop();
        }));
    }
}

/// Returns only if the listener cannot be used at all.
async fn accept(shared: Arc<Shared>, listener: Arc<std::net::TcpListener>) -> io::Error {
    let listener = match listener.try_clone().and_then(TcpListener::from_std) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    let (counts, mut is_failing) = (Rc::default(), false);
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => {
                is_failing = false;
                let (address, limit) = (
                    SocketAddr::new(peer.ip().to_canonical(), peer.port()),
                    shared.config.max_client_connections,
                );
                if let Some(slot) = Slot::take(&counts, address, limit) {
                    start_here("zookeeper connection", Connection::new(&shared, socket, slot));
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, "cannot accept ZooKeeper connections");
                }
                sleep(BACKOFF).await;
            }
        }
    }
}
