//! An in-memory network between machines and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_broker::broker::Wires;
use ottla_broker::protocol::{Listener, Server};
use ottla_client::{ByteStream, Transport};
use ottla_runtime::random;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::line::{Delay, End, Handle, Parts, Watch, connection};
use crate::trace::Trace;

/// A network host: a machine numbered from 1, or the clients.
pub(crate) type Place = u8;

/// The host of all clients.
pub(crate) const CLIENTS: Place = 0;

/// How often a pending connect checks whether a powered-off machine is back.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Returns the IP address of a host.
pub(crate) fn host(place: Place) -> String {
    format!("10.0.0.{place}")
}

fn place(host: &str) -> Place {
    host.rsplit('.').next().and_then(|number| number.parse().ok()).unwrap_or(CLIENTS)
}

/// The network partitions: for each sender and receiver, the time until which traffic is blocked.
/// Blocked data arrives afterwards, as TCP retransmits it.
#[derive(Debug, Default)]
pub(crate) struct Cuts(Mutex<BTreeMap<(Place, Place), Instant>>);

impl Cuts {
    /// Returns the earliest time at which data sent now can get through.
    pub(crate) fn until(&self, from: Place, to: Place) -> Instant {
        self.0.lock().get(&(from, to)).copied().unwrap_or_else(Instant::now)
    }
}

/// The simulated network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Network {
    state: Arc<Mutex<State>>,
    delay: Delay,
    cuts: Arc<Cuts>,
    trace: Trace,
}

#[derive(Default)]
struct State {
    /// The listening servers, by host and port.
    servers: BTreeMap<(String, u16), (Arc<Server>, Arc<Listener>)>,
    open: Vec<Handle>,
    /// The machines that are powered off.
    dark: BTreeSet<Place>,
    watches: BTreeMap<Place, Arc<Watch>>,
    /// The number of connections made so far.
    count: u16,
}

impl Network {
    pub(crate) fn new(delay: Delay, trace: Trace) -> Self {
        Self { state: Arc::default(), delay, cuts: Arc::default(), trace }
    }

    /// Returns one host's view of the network.
    pub(crate) fn at(&self, place: Place) -> Socket {
        Socket { net: self.clone(), place }
    }

    /// Takes the violations found in the brokers' handling of connections.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let state = self.state.lock();
        state
            .watches
            .values()
            .flat_map(|watch| std::mem::take(&mut *watch.complaints.lock()))
            .collect()
    }

    async fn connect(&self, from: Place, host: &str, port: u16) -> io::Result<End> {
        let to = place(host);
        sleep(self.delay.draw()).await;
        // the handshake needs both directions to be open
        sleep_until(self.cuts.until(from, to).max(self.cuts.until(to, from))).await;
        while self.state.lock().dark.contains(&to) {
            sleep(LOOK_AGAIN).await;
        }
        let (client, end, server, peer) = {
            let mut state = self.state.lock();
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let server =
                state.servers.get(&(host.to_owned(), port)).cloned().ok_or_else(refused)?;
            let watch = Arc::clone(state.watches.entry(to).or_default());
            let (client, end, handle) = connection(Parts {
                places: [from, to],
                delay: self.delay,
                cuts: Arc::clone(&self.cuts),
                watch,
                trace: self.trace.clone(),
            });
            state.open.retain(|line| !line.is_over());
            state.open.push(handle);
            state.count = state.count.wrapping_add(1);
            (client, end, server, SocketAddr::from(([10, 0, 1, from], state.count)))
        };
        let (server, listener) = server;
        server.connect(&listener, Box::new(end), peer).await;
        Ok(client)
    }
}

/// The network interface of one machine, or of the clients.
#[derive(Clone)]
pub(crate) struct Socket {
    net: Network,
    place: Place,
}

impl Socket {
    fn watch(&self) -> Arc<Watch> {
        Arc::clone(self.net.state.lock().watches.entry(self.place).or_default())
    }

    /// Marks this host's broker as going down, so that it may leave requests without a response.
    pub(crate) fn excuse(&self) {
        self.watch().is_down.store(true, Ordering::Relaxed);
    }

    /// Stops listening on this host and resets its connections.
    pub(crate) fn close(&self) {
        self.excuse();
        let host = host(self.place);
        self.net.state.lock().servers.retain(|(at, _), _| *at != host);
        self.reset();
    }

    /// Powers this host off. Its peers are not notified.
    pub(crate) fn darken(&self) {
        self.excuse();
        let mut state = self.net.state.lock();
        state.dark.insert(self.place);
        state.open.iter().filter(|line| line.touches(self.place)).for_each(Handle::forsake);
    }

    /// Powers this host on again, and resets its earlier connections.
    pub(crate) fn lighten(&self) {
        self.net.state.lock().dark.remove(&self.place);
        self.reset();
    }

    /// Resets every connection from or to this host.
    pub(crate) fn reset(&self) {
        let open = {
            let mut state = self.net.state.lock();
            state.open.extract_if(.., |line| line.touches(self.place)).collect::<Vec<_>>()
        };
        open.iter().for_each(Handle::reset);
    }

    /// Blocks traffic between this host and `other` for the given time, at random in one direction
    /// or both.
    pub(crate) fn cut(&self, other: Place, spell: Duration) {
        let (until, ways) = (Instant::now() + spell, random() % 3);
        let mut cuts = self.net.cuts.0.lock();
        if ways != 0 {
            cuts.insert((self.place, other), until);
        }
        if ways != 1 {
            cuts.insert((other, self.place), until);
        }
    }

    /// Makes one random connection of this host silently drop data.
    pub(crate) fn silence_one(&self) {
        let mut state = self.net.state.lock();
        state.open.retain(|line| !line.is_over());
        let mut lines: Vec<_> = state.open.iter().filter(|line| line.touches(self.place)).collect();
        if let Some(at) = random().checked_rem(lines.len() as u64) {
            lines.swap_remove(usize::try_from(at).unwrap_or(0)).silence();
        }
    }
}

impl Transport for Socket {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let end = self.net.connect(self.place, host, port).await?;
            Ok(Box::new(end) as Box<dyn ByteStream>)
        })
    }
}

impl Wires for Socket {
    fn serve(&self, server: &Arc<Server>, listener: &Arc<Listener>) {
        let at = (host(self.place), listener.bound.port());
        self.watch().is_down.store(false, Ordering::Relaxed);
        self.net.state.lock().servers.insert(at, (Arc::clone(server), Arc::clone(listener)));
    }
}
