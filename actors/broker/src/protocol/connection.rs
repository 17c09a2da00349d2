//! One connection: an actor whose one spawned item moves bytes both ways.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::{fmt, io};

use actix::WeakAddr;
use actix::prelude::*;
use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ottla_runtime::{Cores, LITTLE, MemoryPermit, RequestTicket, tell};

use super::frames::FrameError;
use super::intake::Intake;
use super::messages::{Adopt, Begun, Close, Closed, Drain};
use super::outbox::{Lost, Outbox, TurnEnd};
use super::quotas::ConnectionPermit;
use super::socket::wake_behind_others;
use super::transport::Transport;
use super::writer::{Writer, Written};
use super::{
    ConnectionHandles, ConnectionHost, ConnectionInfo, Dispatcher, Hosts, RequestError, Stage,
};

/// Reply bytes in memory above which a connection reads no further request.
const UNSENT_BYTES: usize = 1024 * 1024;
/// Rounds of reading and writing in one turn.
const ROUNDS: usize = 8;
/// Requests after which a connection is more than a visit: those that only look around are not
/// worth waking another core for.
const VISIT: u32 = 8;

/// Why a connection closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer closed it.
    PeerClosed,
    /// The network failed.
    Failed(io::ErrorKind),
    /// A length no frame may have.
    Frame(FrameError),
    /// A request that Kafka answers by closing.
    Request(RequestError),
    /// The handler of a request died without answering it.
    Unanswered(ApiKey),
    /// Others waited for memory that it held, and it did not get on.
    TooSlow,
    /// Nothing was read or written for `connections.max.idle.ms`.
    Idle,
    /// The broker is stopping.
    Stopping,
    /// It lives on, on another core.
    Moved,
}

impl CloseReason {
    /// Whether closing is part of ordinary life and not worth a line in the log.
    fn is_ordinary(&self) -> bool {
        matches!(
            self,
            Self::PeerClosed
                | Self::Idle
                | Self::Stopping
                | Self::Failed(_)
                | Self::Moved
                // its host says so for all of them
                | Self::TooSlow
        )
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => f.write_str("closed by peer"),
            Self::Failed(kind) => write!(f, "network failed: {kind}"),
            Self::Frame(error) => error.fmt(f),
            Self::Request(error) => error.fmt(f),
            Self::Unanswered(key) => write!(f, "handler of {key:?} gave no answer"),
            Self::TooSlow => f.write_str("too slow while others wait for memory"),
            Self::Idle => f.write_str("idle"),
            Self::Stopping => f.write_str("broker is stopping"),
            Self::Moved => f.write_str("moved to another core"),
        }
    }
}

/// One connection.
///
/// Lives on the core that accepted it as long as it may be a short visit, then on the one whose
/// turn it is, or where its answers come from; owned by that core's [`ConnectionHost`]; blocks on
/// nothing; never restarted: the client reconnects.
pub(super) struct Connection {
    /// What its listener serves.
    dispatcher: Box<dyn Dispatcher>,
    info: Arc<ConnectionInfo>,
    handles: Arc<ConnectionHandles>,
    host: WeakAddr<ConnectionHost>,
    hosts: Arc<Hosts>,
    transport: Arc<Transport>,
    intake: Intake,
    outbox: Arc<Outbox>,
    writer: Writer,
    /// Pays for replies that wait for the socket.
    unsent: MemoryPermit,
    /// Bytes were read or written in this turn.
    moved: bool,
    /// A whole request was started or a whole reply has left in this turn.
    done: bool,
    /// The peer sends no more. It may still read, so it gets all its answers.
    ended: bool,
    /// A request whose answer the next one waits for.
    barrier: Option<u64>,
    max_in_flight: usize,
    draining: bool,
    close: Option<CloseReason>,
    /// None once it has moved.
    permit: Option<ConnectionPermit>,
    moves: u32,
    /// Requests of one that has no core for good yet.
    visit: Option<u32>,
    /// The core it leaves for once nothing is in flight.
    leaving: Option<usize>,
}

/// What a host hands to a new connection.
pub(super) struct Parts {
    pub(super) info: Arc<ConnectionInfo>,
    pub(super) handles: Arc<ConnectionHandles>,
    pub(super) host: WeakAddr<ConnectionHost>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) transport: Arc<Transport>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) permit: ConnectionPermit,
    pub(super) moves: u32,
    pub(super) settled: bool,
    pub(super) begun: Option<Begun>,
    pub(super) max_frame: usize,
    pub(super) max_in_flight: usize,
    pub(super) fit_send_buffer: bool,
}

impl Connection {
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            intake: Intake::new(parts.max_frame, &parts.handles.credits, parts.begun),
            unsent: parts.handles.credits.permit(),
            dispatcher: (parts.handles.dispatchers)(&parts.info.listener),
            info: parts.info,
            handles: parts.handles,
            host: parts.host,
            hosts: parts.hosts,
            transport: parts.transport,
            outbox: parts.outbox,
            writer: Writer::new(parts.fit_send_buffer),
            moved: false,
            done: false,
            ended: false,
            barrier: None,
            max_in_flight: parts.max_in_flight,
            draining: false,
            close: None,
            permit: Some(parts.permit),
            moves: parts.moves,
            visit: (!parts.settled).then_some(0),
            leaving: None,
        }
    }

    /// Moves bytes both ways until nothing more can move; an error closes the connection.
    fn poll_io(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        self.outbox.register(cx.waker());
        self.writer.begin_turn();
        for _ in 0..ROUNDS {
            let wrote_all = self.poll_replies(cx)?;
            if wrote_all {
                self.leave_if_due()?;
            }
            let more = self.poll_requests(cx)?;
            if !more {
                if wrote_all && (self.draining || self.ended) && self.in_flight() == 0 {
                    if self.draining {
                        return Err(CloseReason::Stopping);
                    }
                    if !self.intake.has_whole() {
                        return Err(CloseReason::PeerClosed);
                    }
                }
                self.end_turn(cx, false);
                return Ok(());
            }
        }
        // others on this core get their turn first
        self.end_turn(cx, true);
        Ok(())
    }

    /// Lets those who answer write; with `more` to do, or new answers, asks for another turn.
    fn end_turn(&mut self, cx: &mut TaskContext<'_>, more: bool) {
        let awaits = self.draining || self.ended || self.intake.waits() || !self.may_start();
        let unsent = !self.writer.is_empty();
        if unsent || self.unsent.bytes() > 0 {
            self.unsent.hold(self.writer.unpaid_bytes());
        }
        let (holds, owed) = self.held_up();
        let (moved, done) = (self.moved, self.done);
        let (ended, muted) = (self.ended, self.intake.waits());
        let end = TurnEnd { moved, unsent, awaits, done, ended, muted, holds, owed };
        (self.moved, self.done) = (false, false);
        let answered = !self.outbox.release(&end);
        if more {
            wake_behind_others(cx);
        } else if answered {
            cx.waker().wake_by_ref();
        }
    }

    /// The memory that is held until the peer has sent or read more, and how many bytes that are.
    fn held_up(&self) -> (u64, u64) {
        if self.writer.is_empty() {
            return (self.intake.held(), self.intake.owed());
        }
        let unsent = self.writer.unsent_bytes();
        let owed = if unsent > LITTLE { unsent } else { 0 };
        (self.intake.held() + unsent as u64, owed as u64)
    }

    /// Hands the socket to another core, if nothing is under way here and that core is better.
    fn move_if_better(&mut self) -> Result<(), CloseReason> {
        if self.draining || !self.writer.is_empty() || !self.intake.is_between_frames() {
            return Ok(());
        }
        let cores = &self.handles.cores;
        let Some(core) = self.outbox.better_core(|core| cores.busy(core)) else { return Ok(()) };
        self.move_to(core, self.moves + 1)
    }

    /// Counts a request of a visitor; if it has come to stay, it is given a core.
    fn settle_if_due(&mut self) {
        let Some(requests) = &mut self.visit else { return };
        *requests += 1;
        if *requests >= VISIT {
            self.visit = None;
            self.leaving = Some(self.hosts.next_core()).filter(|core| Some(*core) != Cores::here());
        }
    }

    /// Leaves for its core, once nothing is in flight here: until then no further request starts.
    fn leave_if_due(&mut self) -> Result<(), CloseReason> {
        if self.draining || self.leaving.is_none() || self.in_flight() > 0 {
            return Ok(());
        }
        self.leaving.take().map_or(Ok(()), |core| self.move_to(core, self.moves))
    }

    /// Hands the socket to another core, with what has been read and is not worked on; stays if
    /// that core has no host, or the transport cannot move.
    fn move_to(&mut self, core: usize, moves: u32) -> Result<(), CloseReason> {
        let Some(host) = self.hosts.get(core) else { return Ok(()) };
        let Some(incoming) = self.transport.for_another_core() else { return Ok(()) };
        let Some(permit) = self.permit.take() else { return Ok(()) };
        if moves > self.moves {
            permit.note_move();
        }
        let begun = Some(self.intake.take_rest());
        let info = Arc::clone(&self.info);
        tell(&host.addr, Adopt { incoming, info, permit, moves, settled: true, begun });
        Err(CloseReason::Moved)
    }

    /// Writes what is answered. Whether nothing is left to write.
    fn poll_replies(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, CloseReason> {
        let may_move = self.outbox.take(&mut self.writer.queue).map_err(|lost| match lost {
            Lost::Refused(error) => CloseReason::Request(error),
            Lost::Unanswered(api_key) => CloseReason::Unanswered(api_key),
        })?;
        if may_move {
            self.move_if_better()?;
        }
        if self.writer.is_empty() {
            return Ok(true);
        }
        let (before, replies) = (self.writer.sent(), self.writer.queue.len());
        let written = self.writer.poll_write(&self.transport, cx);
        self.moved |= self.writer.sent() > before;
        self.done |= self.writer.queue.len() < replies;
        match written {
            Poll::Ready(Ok(Written::All)) => Ok(true),
            Poll::Ready(Ok(Written::Enough)) => {
                wake_behind_others(cx);
                Ok(false)
            }
            Poll::Pending => Ok(false),
            Poll::Ready(Err(error)) => Err(CloseReason::Failed(error.kind())),
        }
    }

    /// Starts the requests that have arrived. Whether there may be more to do at once.
    fn poll_requests(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, CloseReason> {
        if self.draining {
            self.transport.watch_peer(cx);
            return Ok(false);
        }
        let mut started = self.start_requests()?;
        if !self.ended && self.may_start() {
            let is_idle = || self.outbox.in_flight() + self.writer.queue.len() == 0;
            match self.intake.poll_read(&self.transport, is_idle, cx) {
                Poll::Ready(Ok(0)) => self.ended = true,
                Poll::Ready(Ok(_)) => {
                    self.moved = true;
                    started = true;
                    self.start_requests()?;
                    self.intake.settle();
                }
                Poll::Ready(Err(error)) => return Err(CloseReason::Failed(error.kind())),
                Poll::Pending => {}
            }
        } else {
            self.transport.watch_peer(cx);
        }
        self.intake.count();
        Ok(started)
    }

    /// Starts every whole request that may start now.
    fn start_requests(&mut self) -> Result<bool, CloseReason> {
        let mut started = false;
        while self.may_start() {
            let next = self.intake.next().map_err(CloseReason::Frame)?;
            let Some((frame, memory)) = next else { break };
            self.start(frame, memory)?;
            started = true;
        }
        Ok(started)
    }

    fn start(&mut self, frame: Bytes, memory: MemoryPermit) -> Result<(), CloseReason> {
        self.done = true;
        let request = self.dispatcher.route(frame).map_err(CloseReason::Request)?;
        if request.stage == Stage::One {
            self.barrier = Some(self.outbox.next_number());
        }
        let reply = self.outbox.open(request.header.api_key, RequestTicket::new(memory));
        self.settle_if_due();
        self.dispatcher.handle(request, &self.info, reply);
        if self.info.takes_hold() {
            // of the request that has just begun
            self.barrier = self.outbox.next_number().checked_sub(1);
        }
        Ok(())
    }

    /// Whether the next request may start: its turn has come, there is room in flight, and it is
    /// to be worked on here.
    fn may_start(&mut self) -> bool {
        if self.barrier.is_some_and(|number| self.outbox.is_answered(number)) {
            self.barrier = None;
        }
        self.barrier.is_none()
            && self.leaving.is_none()
            && self.in_flight() < self.max_in_flight
            && (self.writer.is_empty() || self.writer.unsent_bytes() < self.most_unsent())
    }

    /// Where memory is short, a peer reads its answers before it gets more.
    fn most_unsent(&self) -> usize {
        if self.handles.credits.is_tight() { LITTLE } else { UNSENT_BYTES }
    }

    fn in_flight(&self) -> usize {
        self.outbox.in_flight() + self.writer.queue.len()
    }
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(Pump);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.outbox.close();
        if let Some(counts) = &self.handles.requests {
            counts.closed(self.close.as_ref());
        }
        let peer = self.info.peer;
        let listener = &*self.info.listener.name;
        match &self.close {
            Some(reason) if reason.is_ordinary() => {
                tracing::debug!(%peer, listener, %reason, "connection closed");
            }
            Some(reason) => tracing::warn!(%peer, listener, %reason, "connection closed"),
            None => tracing::debug!(%peer, listener, "connection dropped"),
        }
        if let Some(host) = self.host.upgrade() {
            tell(&host, Closed(self.info.id));
        }
    }
}

impl Handler<Close> for Connection {
    type Result = ();

    fn handle(&mut self, Close(reason): Close, ctx: &mut Self::Context) {
        self.close = Some(reason);
        ctx.stop();
    }
}

impl Handler<Drain> for Connection {
    type Result = ();

    /// The wake that brought this message polls the pump next.
    fn handle(&mut self, Drain: Drain, _: &mut Self::Context) {
        self.draining = true;
    }
}

/// The connection's one spawned item: polled at every wake, whoever caused it.
struct Pump;

impl ActorFuture<Connection> for Pump {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        connection: &mut Connection,
        ctx: &mut Context<Connection>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        match connection.poll_io(cx) {
            Ok(()) => Poll::Pending,
            Err(reason) => {
                connection.close = Some(reason);
                ctx.stop();
                Poll::Ready(())
            }
        }
    }
}
