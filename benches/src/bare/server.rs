//! The single-threaded event loop of the bare (baseline) server: wait, receive, append, respond.

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, SocketFlags};

use super::protocol::{CloseReason, frame_size, handle_requests};
use super::topics::Topics;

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
}

/// The state of the server thread.
#[derive(Debug)]
pub(super) struct Server {
    poll: OwnedFd,
    listener: TcpListener,
    port: u16,
    /// The server stops when the other end of this socket is dropped.
    _stop_rx: UnixStream,
    topics: Topics,
    /// The connections, indexed by file descriptor.
    peers: Vec<Option<Peer>>,
    connected: usize,
    unused: Vec<Vec<u8>>,
    responses: Vec<u8>,
}

impl Server {
    pub(super) fn new(listener: TcpListener, stop_rx: UnixStream, dir: &Path) -> io::Result<Self> {
        let poll = epoll::create(CreateFlags::CLOEXEC)?;
        listener.set_nonblocking(true)?;
        // accepted sockets inherit this option
        rustix::net::sockopt::set_tcp_nodelay(&listener, true)?;
        epoll::add(&poll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        epoll::add(&poll, &stop_rx, EventData::new_u64(STOP), EventFlags::IN)?;
        Ok(Self {
            poll,
            port: listener.local_addr()?.port(),
            listener,
            _stop_rx: stop_rx,
            topics: Topics::new(dir.to_owned()),
            peers: Vec::new(),
            connected: 0,
            unused: Vec::new(),
            responses: Vec::new(),
        })
    }

    /// Serves until the other end of the stop socket is dropped.
    pub(super) fn run(mut self) -> io::Result<()> {
        let mut events: Vec<Event> = Vec::with_capacity(EVENTS);
        loop {
            events.clear();
            match epoll::wait(&self.poll, spare_capacity(&mut events), None) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in &events {
                match event.data.u64() {
                    STOP => return Ok(()),
                    LISTENER => self.accept()?,
                    peer => self.on_event(usize::try_from(peer).unwrap_or(usize::MAX)),
                }
            }
        }
    }

    fn accept(&mut self) -> io::Result<()> {
        loop {
            let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
            let socket = match rustix::net::accept_with(&self.listener, flags) {
                Ok(socket) => socket,
                Err(Errno::AGAIN) => return Ok(()),
                Err(Errno::INTR | Errno::CONNABORTED) => continue,
                Err(error) => return Err(error.into()),
            };
            let at = usize::try_from(socket.as_raw_fd()).unwrap_or(usize::MAX);
            if self.connected >= MAX_CONNECTIONS {
                continue;
            }
            epoll::add(&self.poll, &socket, EventData::new_u64(at as u64), EventFlags::IN)?;
            if self.peers.len() <= at {
                self.peers.resize_with(at + 1, || None);
            }
            if let Some(slot) = self.peers.get_mut(at) {
                *slot = Some(Peer { socket, partial: Vec::new(), unsent: Vec::new() });
                self.connected += 1;
            }
        }
    }

    /// Handles an event on a connection: it is readable, or writable again for unsent responses.
    fn on_event(&mut self, at: usize) {
        // a connection that was just closed may still have an event
        let Some(Some(mut peer)) = self.peers.get_mut(at).map(Option::take) else { return };
        match self.serve(&mut peer) {
            Ok(true) => {
                if let Some(slot) = self.peers.get_mut(at) {
                    *slot = Some(peer);
                }
                return;
            }
            Ok(false) => {}
            Err(refused) => eprintln!("bare server: closing connection: {refused}"),
        }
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
        self.responses.clear();
        let taken = handle_requests(&buffer, &mut self.topics, self.port, &mut self.responses)?;
        buffer.drain(..taken);
        if !buffer.is_empty() {
            peer.partial = buffer;
        } else if self.unused.len() < MAX_POOLED_BUFFERS {
            self.unused.push(buffer);
        }
        self.send(peer)
    }

    /// Sends the responses, and queues the bytes that the socket does not accept.
    fn send(&mut self, peer: &mut Peer) -> Result<bool, CloseReason> {
        if self.responses.is_empty() {
            return Ok(true);
        }
        let Some(sent) = sent(&peer.socket, &self.responses)? else { return Ok(false) };
        if let Some(rest) = self.responses.get(sent..).filter(|rest| !rest.is_empty()) {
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
        let data = EventData::new_u64(u64::try_from(peer.socket.as_raw_fd()).unwrap_or(LISTENER));
        Ok(epoll::modify(&self.poll, &peer.socket, data, flags)?)
    }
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
