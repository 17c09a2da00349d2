//! The single-threaded event loop of the bare (baseline) server: wait, receive, append, respond.

use std::collections::VecDeque;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, SocketFlags};

use super::fetch::Fetch;
use super::protocol::{CloseReason, Outputs, frame_size, handle_requests};
use super::replication::Cluster;
use super::topics::Topics;
use crate::clock::now;

/// The maximum number of connections; further ones are closed.
const MAX_CONNECTIONS: usize = 20_000;
/// The maximum number of events per epoll wait.
const EVENTS: usize = 256;
/// The initial size of a receive buffer, which grows for larger requests.
const BUFFER: usize = 128 * 1024;
/// The minimum free space in the buffer for a receive call.
const MIN_RECEIVE_SPACE: usize = 32 * 1024;
/// The maximum number of pooled buffers.
const MAX_POOLED_BUFFERS: usize = 64;

/// The epoll tokens of events that do not belong to a connection.
const LISTENER: u64 = u64::MAX;
const STOP: u64 = u64::MAX - 1;

/// A connection.
#[derive(Debug)]
struct Peer {
    socket: OwnedFd,
    /// A partially received request; unallocated if there is none.
    partial: Vec<u8>,
    /// Response bytes that the socket has not accepted yet. Receiving pauses until they are sent.
    unsent: Vec<u8>,
    /// The responses that wait for a replication round, with its number.
    held: VecDeque<(u64, Vec<u8>)>,
    fetch: Option<Fetch>,
}

impl Peer {
    fn is_waiting(&self) -> bool {
        !self.held.is_empty() || self.fetch.is_some()
    }
}

/// The state of the server thread.
#[derive(Debug)]
pub(super) struct Server {
    poll: OwnedFd,
    listener: TcpListener,
    cluster: Cluster,
    /// The server stops when the other end of this socket is dropped.
    _stop_rx: UnixStream,
    topics: Topics,
    /// The connections, indexed by file descriptor.
    peers: Vec<Option<Peer>>,
    connected: usize,
    unused: Vec<Vec<u8>>,
    outputs: Outputs,
    /// The connections with held responses or a fetch.
    waiting: Vec<usize>,
    /// The connections to the followers, and the responses that they owe for the round in flight.
    followers: Vec<usize>,
    unacknowledged: usize,
}

impl Server {
    pub(super) fn new(
        listener: TcpListener,
        stop_rx: UnixStream,
        dir: &Path,
        cluster: Cluster,
    ) -> io::Result<Self> {
        let poll = epoll::create(CreateFlags::CLOEXEC)?;
        listener.set_nonblocking(true)?;
        // accepted sockets inherit this option
        rustix::net::sockopt::set_tcp_nodelay(&listener, true)?;
        epoll::add(&poll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        epoll::add(&poll, &stop_rx, EventData::new_u64(STOP), EventFlags::IN)?;
        let mut topics = Topics::new(dir.to_owned());
        topics.round = u64::from(cluster.ports.len() > 1);
        Ok(Self {
            poll,
            cluster,
            listener,
            _stop_rx: stop_rx,
            topics,
            peers: Vec::new(),
            connected: 0,
            unused: Vec::new(),
            outputs: Outputs::default(),
            waiting: Vec::new(),
            followers: Vec::new(),
            unacknowledged: 0,
        })
    }

    /// Serves until the other end of the stop socket is dropped.
    pub(super) fn run(mut self) -> io::Result<()> {
        let mut events: Vec<Event> = Vec::with_capacity(EVENTS);
        loop {
            events.clear();
            let peers = self.waiting.iter().filter_map(|at| self.peers[*at].as_ref());
            let deadline = peers.filter_map(|peer| Some(peer.fetch.as_ref()?.deadline)).min();
            let left = deadline.map(|at| Duration::from_nanos(at.saturating_sub(now())));
            let timeout = left.and_then(|left| left.try_into().ok());
            match epoll::wait(&self.poll, spare_capacity(&mut events), timeout.as_ref()) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in &events {
                match event.data.u64() {
                    STOP => return Ok(()),
                    LISTENER => self.accept()?,
                    peer => self.with_peer(peer as usize, Self::serve),
                }
            }
            self.replicate()?;
            let mut waiting = std::mem::take(&mut self.waiting);
            waiting.retain(|at| {
                self.with_peer(*at, Self::release);
                self.peers[*at].as_ref().is_some_and(Peer::is_waiting)
            });
            self.waiting = waiting;
        }
    }

    fn accept(&mut self) -> io::Result<()> {
        loop {
            let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
            match rustix::net::accept_with(&self.listener, flags) {
                Ok(_) if self.connected >= MAX_CONNECTIONS => {}
                Ok(socket) => _ = self.add(socket)?,
                Err(Errno::AGAIN) => return Ok(()),
                Err(Errno::INTR | Errno::CONNABORTED) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Registers a connection, and returns its index.
    fn add(&mut self, socket: OwnedFd) -> io::Result<usize> {
        let at = index(&socket);
        epoll::add(&self.poll, &socket, EventData::new_u64(at as u64), EventFlags::IN)?;
        if self.peers.len() <= at {
            self.peers.resize_with(at + 1, || None);
        }
        let (partial, unsent, held) = Default::default();
        self.peers[at] = Some(Peer { socket, partial, unsent, held, fetch: None });
        self.connected += 1;
        Ok(at)
    }

    /// Calls `step` for a connection, and closes that if `step` fails or returns false.
    fn with_peer(
        &mut self,
        at: usize,
        step: impl FnOnce(&mut Self, &mut Peer) -> Result<bool, CloseReason>,
    ) {
        // a connection that was just closed may still have an event
        let Some(Some(mut peer)) = self.peers.get_mut(at).map(Option::take) else { return };
        match step(self, &mut peer) {
            Ok(true) => return self.peers[at] = Some(peer),
            Ok(false) => {}
            Err(refused) => eprintln!("bare server: closing connection: {refused}"),
        }
        self.followers.retain(|follower| *follower != at);
        self.connected -= 1;
    }

    /// Receives once and responds. Returns false when the connection is closed.
    fn serve(&mut self, peer: &mut Peer) -> Result<bool, CloseReason> {
        if !peer.unsent.is_empty() {
            return self.send_unsent(peer);
        }
        let mut buffer = std::mem::take(&mut peer.partial);
        if buffer.capacity() == 0 {
            buffer = self.unused.pop().unwrap_or_else(|| Vec::with_capacity(BUFFER));
        }
        let missing = frame_size(&buffer)?.map_or(0, |size| size.saturating_sub(buffer.len()));
        buffer.reserve(missing.max(MIN_RECEIVE_SPACE));
        match rustix::net::recv(&peer.socket, spare_capacity(&mut buffer), RecvFlags::empty()) {
            Ok((0, _)) | Err(Errno::CONNRESET | Errno::PIPE) => return Ok(false),
            Ok(_) | Err(Errno::AGAIN | Errno::INTR) => {}
            Err(error) => return Err(io::Error::from(error).into()),
        }
        self.outputs.responses.clear();
        let taken = match self.followers.contains(&index(&peer.socket)) {
            true => self.count_acknowledgements(&buffer)?,
            false => self.handle(peer, &buffer)?,
        };
        buffer.drain(..taken);
        if !buffer.is_empty() {
            peer.partial = buffer;
        } else if self.unused.len() < MAX_POOLED_BUFFERS {
            self.unused.push(buffer);
        }
        self.send(peer, &self.outputs.responses)
    }

    /// Handles requests, and leaves the responses that can be sent now. Returns the bytes consumed.
    fn handle(&mut self, peer: &mut Peer, received: &[u8]) -> Result<usize, CloseReason> {
        let (was_waiting, queued) = (peer.is_waiting(), self.outputs.round.requests);
        self.outputs.fetch = peer.fetch.take();
        let taken = handle_requests(received, &mut self.topics, &self.cluster, &mut self.outputs);
        peer.fetch = self.outputs.fetch.take();
        let round = match peer.held.back() {
            _ if self.outputs.round.requests > queued => Some(self.topics.round),
            earlier => earlier.map(|(round, _)| *round),
        };
        if let Some(round) = round {
            peer.held.push_back((round, std::mem::take(&mut self.outputs.responses)));
        }
        if peer.is_waiting() && !was_waiting {
            self.waiting.push(index(&peer.socket));
        }
        taken
    }

    /// Counts a follower's responses. Returns the bytes consumed.
    fn count_acknowledgements(&mut self, received: &[u8]) -> Result<usize, CloseReason> {
        let mut rest = received;
        while let Some(behind) = frame_size(rest)?.and_then(|size| rest.get(size..)) {
            self.unacknowledged = self.unacknowledged.saturating_sub(1);
            rest = behind;
        }
        if self.unacknowledged == 0 {
            self.topics.committed = self.topics.round - 1;
        }
        Ok(received.len() - rest.len())
    }

    /// Sends the next round to the followers, unless one is in flight.
    fn replicate(&mut self) -> io::Result<()> {
        if self.unacknowledged > 0 || self.outputs.round.requests == 0 {
            return Ok(());
        }
        if self.followers.is_empty() {
            for port in self.cluster.clone().others() {
                let stream = TcpStream::connect(("127.0.0.1", port))?;
                stream.set_nodelay(true).and_then(|()| stream.set_nonblocking(true))?;
                let at = self.add(stream.into())?;
                self.followers.push(at);
            }
        }
        let round = std::mem::take(&mut self.outputs.round);
        self.unacknowledged = round.requests * self.cluster.others().count();
        self.topics.round += 1;
        for at in self.followers.clone() {
            self.with_peer(at, |server, follower| server.send(follower, &round.bytes));
        }
        Ok(())
    }

    /// Sends the responses that have waited for replication or for records.
    fn release(&mut self, peer: &mut Peer) -> Result<bool, CloseReason> {
        let (topics, out) = (&self.topics, &mut self.outputs.responses);
        out.clear();
        while let Some((_, held)) = peer.held.pop_front_if(|(round, _)| *round <= topics.committed)
        {
            out.extend(held);
        }
        let is_due = |fetch: &mut Fetch| fetch.is_ready(topics) || now() >= fetch.deadline;
        if peer.held.is_empty()
            && let Some(fetch) = peer.fetch.take_if(is_due)
        {
            fetch.respond(topics, out)?;
        }
        self.send(peer, &self.outputs.responses)
    }

    /// Sends `bytes`, and queues those that the socket does not accept.
    fn send(&self, peer: &mut Peer, bytes: &[u8]) -> Result<bool, CloseReason> {
        if bytes.is_empty() || !peer.unsent.is_empty() {
            peer.unsent.extend_from_slice(bytes);
            return Ok(true);
        }
        let Some(sent) = sent(&peer.socket, bytes)? else { return Ok(false) };
        if let Some(rest) = bytes.get(sent..).filter(|rest| !rest.is_empty()) {
            peer.unsent = rest.to_vec();
            self.await_only(peer, EventFlags::OUT)?;
        }
        Ok(true)
    }

    fn send_unsent(&mut self, peer: &mut Peer) -> Result<bool, CloseReason> {
        let Some(sent) = sent(&peer.socket, &peer.unsent)? else { return Ok(false) };
        peer.unsent.drain(..sent);
        if peer.unsent.is_empty() {
            peer.unsent = Vec::new();
            self.await_only(peer, EventFlags::IN)?;
        }
        Ok(true)
    }

    fn await_only(&self, peer: &Peer, flags: EventFlags) -> io::Result<()> {
        let data = EventData::new_u64(index(&peer.socket) as u64);
        Ok(epoll::modify(&self.poll, &peer.socket, data, flags)?)
    }
}

/// The position of a connection in `Server::peers`.
fn index(socket: &OwnedFd) -> usize {
    socket.as_raw_fd().unsigned_abs() as usize
}

/// Sends bytes and returns how many the socket accepted, or `None` if the peer has disconnected.
fn sent(socket: &OwnedFd, bytes: &[u8]) -> Result<Option<usize>, CloseReason> {
    match rustix::net::send(socket, bytes, SendFlags::NOSIGNAL) {
        Ok(sent) => Ok(Some(sent)),
        Err(Errno::AGAIN | Errno::INTR) => Ok(Some(0)),
        Err(Errno::CONNRESET | Errno::PIPE) => Ok(None),
        Err(error) => Err(io::Error::from(error).into()),
    }
}
