//! The connection actor, whose single spawned future reads requests and writes responses.

mod login;

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;
use std::{fmt, io};

use actix::WeakAddr;
use actix::prelude::*;
use bytes::Bytes;
use ottla_runtime::{BASE_ALLOWANCE, Cores, MemoryPermit, RequestTicket, sleep, tell};
use ottla_wire::codec::ApiKey;

use super::frames::FrameError;
use super::intake::{Intake, TURN_BYTES};
use super::messages::{Adopt, Close, Closed, Drain, PendingInput};
use super::outbox::{Outbox, PollEnd, RequestFailure};
use super::quotas::ConnectionPermit;
use super::reset::reset_on_close;
use super::socket::wake_behind_others;
use super::transport::Transport;
use super::writer::{Writer, Written};
use super::{
    ConnectionHandles, ConnectionHost, ConnectionInfo, Dispatcher, Hosts, RequestError, Stage,
};
use crate::login::ConnectionLogin;
use crate::os::reset;

/// The bytes of unsent responses in memory above which a connection stops reading requests.
const UNSENT_BYTES: usize = 1024 * 1024;
/// The maximum rounds of writing responses and reading requests in one poll, before the connection
/// yields to the core's other tasks.
const ROUNDS: usize = 8;
/// The number of requests after which a connection is assigned a core round-robin. Until then it
/// stays on the core that accepted it: a short-lived connection is not worth waking another core
/// for.
const ASSIGN_CORE_AFTER: u32 = 8;
/// How often a throttled connection checks whether its peer is still there.
const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a connection closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The peer closed it.
    PeerClosed,
    /// A network error occurred.
    Failed(io::ErrorKind),
    /// A frame had an invalid length.
    Frame(FrameError),
    /// A request failed in a way that Kafka handles by closing the connection.
    Request(RequestError),
    /// The peer did not log in, or its login has expired; holds the cause.
    Login(String),
    /// A request handler died without responding.
    Unanswered(ApiKey),
    /// The connection held memory that other connections were waiting for, and its peer sent or
    /// read too slowly.
    TooSlow,
    /// Nothing was read or written for `connections.max.idle.ms`.
    Idle,
    /// The broker may have been replaced, and wants the client to ask another.
    NoLease,
    /// The broker is stopping.
    Stopping,
    /// The connection continues on another core.
    Moved,
}

impl CloseReason {
    /// Whether this reason is routine, and so is logged only at debug level.
    fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::PeerClosed
                | Self::Idle
                | Self::NoLease
                | Self::Stopping
                | Self::Failed(_)
                | Self::Moved
                // `ConnectionHost` logs one warning for all the slow connections that it closes.
                | Self::TooSlow
        )
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => f.write_str("closed by peer"),
            Self::Failed(kind) => write!(f, "network error: {kind}"),
            Self::Frame(error) => error.fmt(f),
            Self::Request(error) => error.fmt(f),
            Self::Login(cause) => f.write_str(cause),
            Self::Unanswered(key) => write!(f, "handler of {key:?} sent no response"),
            Self::TooSlow => f.write_str("too slow while other connections wait for memory"),
            Self::Idle => f.write_str("idle"),
            Self::NoLease => f.write_str("broker is without its lease"),
            Self::Stopping => f.write_str("broker is stopping"),
            Self::Moved => f.write_str("moved to another core"),
        }
    }
}

/// The actor that serves one connection.
///
/// A connection starts on the core that accepted it. After a few requests it moves to a core chosen
/// round-robin, and may move again to the core that produces its responses. It follows its core
/// when that is packed onto another thread, and is owned by the [`ConnectionHost`] of its current
/// thread. It never blocks and is never restarted: the client reconnects.
pub(super) struct Connection {
    /// The APIs served on this connection's listener.
    dispatcher: Box<dyn Dispatcher>,
    info: Arc<ConnectionInfo>,
    handles: Arc<ConnectionHandles>,
    host: WeakAddr<ConnectionHost>,
    hosts: Arc<Hosts>,
    transport: Arc<Transport>,
    /// The SASL state, for as long as a login is or may become due.
    login: Option<Box<ConnectionLogin>>,
    intake: Intake,
    outbox: Arc<Outbox>,
    writer: Writer,
    /// The bytes reserved from the memory budget for responses that wait for the socket to become
    /// writable.
    unsent: MemoryPermit,
    /// Whether bytes were read or written in this poll.
    progressed: bool,
    /// The bytes that were read in this poll.
    read_bytes: usize,
    /// Whether a request was started or a response was fully written in this poll.
    done: bool,
    /// Whether the peer has closed its sending side. It may still read, so all its responses are
    /// sent.
    read_closed: bool,
    /// The sequence number of a request that must have its response before the next request starts.
    barrier: Option<u64>,
    /// The end of the client's throttle time, before which no request starts.
    throttle: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// The number of requests other than ApiVersions, until one has been responded to. For so long,
    /// a broker that stops resets the connection.
    first_requests: Option<usize>,
    max_in_flight: usize,
    draining: bool,
    close: Option<CloseReason>,
    /// This connection's place in the connection limits; `None` once the socket has been handed to
    /// another core, and for an in-process connection.
    permit: Option<ConnectionPermit>,
    moves: u32,
    /// The number of requests so far, while the connection has no assigned core.
    unassigned_requests: u32,
    core: Option<usize>,
    /// The thread that the connection is on, or has last tried to move to.
    thread: usize,
    /// Whether to move to the core's thread once nothing is in flight.
    is_moving: bool,
}

/// The parameters that a `ConnectionHost` passes to a new connection.
pub(super) struct Parts {
    pub(super) info: Arc<ConnectionInfo>,
    pub(super) handles: Arc<ConnectionHandles>,
    pub(super) host: WeakAddr<ConnectionHost>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) transport: Arc<Transport>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) permit: Option<ConnectionPermit>,
    pub(super) moves: u32,
    pub(super) core: Option<usize>,
    pub(super) thread: usize,
    pub(super) pending_input: Option<PendingInput>,
    pub(super) max_frame: usize,
    pub(super) max_in_flight: usize,
    pub(super) fit_send_buffer: bool,
}

impl Connection {
    pub(super) fn new(mut parts: Parts) -> Self {
        let (handles, listener) = (&parts.handles, &parts.info.listener);
        let login = match &mut parts.pending_input {
            Some(moved) if moved.login.is_some() || parts.info.has_authenticated() => {
                moved.login.take()
            }
            _ => handles.logins.begin(&listener.name, listener.protocol, &handles.image),
        };
        let first_requests = parts.pending_input.is_none().then_some(0);
        Self {
            login,
            intake: Intake::new(parts.max_frame, &parts.handles.budget, parts.pending_input),
            unsent: parts.handles.budget.permit(),
            dispatcher: (parts.handles.dispatchers)(&parts.info.listener),
            info: parts.info,
            handles: parts.handles,
            host: parts.host,
            hosts: parts.hosts,
            transport: parts.transport,
            outbox: parts.outbox,
            writer: Writer::new(parts.fit_send_buffer),
            progressed: false,
            read_bytes: 0,
            done: false,
            read_closed: false,
            barrier: None,
            throttle: None,
            first_requests,
            max_in_flight: parts.max_in_flight,
            draining: false,
            close: None,
            permit: parts.permit,
            moves: parts.moves,
            unassigned_requests: 0,
            core: parts.core,
            thread: parts.thread,
            is_moving: false,
        }
    }

    /// Reads and writes until no more progress is possible. An error closes the connection.
    fn poll_io(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        self.outbox.register(cx.waker());
        self.writer.begin_poll();
        self.read_bytes = 0;
        for _ in 0..ROUNDS {
            let wrote_all = self.poll_replies(cx)?;
            self.check_established();
            if wrote_all {
                self.maybe_move()?;
            }
            let more = self.poll_requests(cx)?;
            if !more {
                if wrote_all && (self.draining || self.read_closed) && self.in_flight() == 0 {
                    if self.draining {
                        return Err(CloseReason::Stopping);
                    }
                    if !self.intake.has_complete_frame() {
                        return Err(CloseReason::PeerClosed);
                    }
                }
                if self.info.is_dismissed() && self.has_answered_all() {
                    return Err(CloseReason::NoLease);
                }
                self.end_poll(cx, false);
                return Ok(());
            }
            if self.read_bytes >= TURN_BYTES {
                break;
            }
        }
        // Yield to the other tasks on this core.
        self.end_poll(cx, true);
        Ok(())
    }

    /// Whether no request is in flight or waits to start, after a read that found nothing.
    fn has_answered_all(&mut self) -> bool {
        self.in_flight() == 0 && self.intake.is_between_frames() && self.may_start()
    }

    /// Makes the socket close gracefully once the client has had its first response.
    #[inline]
    fn check_established(&mut self) {
        if self.first_requests.is_some_and(|count| count > self.in_flight()) {
            self.first_requests = None;
            self.with_socket(|socket| reset_on_close(socket, false));
        }
    }

    fn with_socket(&self, action: impl FnOnce(&tokio::net::TcpStream)) {
        let encrypted = self.info.tls_socket.get().and_then(Weak::upgrade);
        if let Some(socket) = self.transport.tcp().or(encrypted.as_deref()) {
            action(socket);
        }
    }

    /// Ends a poll, after which a thread that completes a response may write to the socket itself
    /// again. Schedules another poll if there is `more` to do or new responses have arrived.
    fn end_poll(&mut self, cx: &mut TaskContext<'_>, more: bool) {
        let is_ending = self.draining || self.read_closed || self.info.is_dismissed();
        let awaits = is_ending || self.intake.awaits_memory() || !self.may_start();
        let unsent = !self.writer.is_empty();
        if unsent || self.unsent.bytes() > 0 {
            self.unsent.hold(self.writer.uncharged_bytes());
        }
        let (holds, owed) = self.held_for_peer();
        let (progressed, done) = (self.progressed, self.done);
        let resumes = self.throttle.take_if(|end| end.as_mut().poll(cx).is_ready()).is_some();
        let muted = self.intake.awaits_memory() || self.throttle.is_some();
        let read_closed = self.read_closed;
        let end = PollEnd { progressed, unsent, awaits, done, read_closed, muted, holds, owed };
        (self.progressed, self.done) = (false, false);
        let answered = !self.outbox.release(&end);
        if more {
            wake_behind_others(cx);
        } else if answered || resumes {
            cx.waker().wake_by_ref();
        }
    }

    /// Returns two byte counts: the memory that stays in use until the peer sends or reads more,
    /// and how much the peer has yet to send or read (0 if little memory is held).
    fn held_for_peer(&self) -> (u64, u64) {
        if self.writer.is_empty() {
            return (self.intake.held(), self.intake.owed());
        }
        let unsent = self.writer.unsent_bytes();
        let owed = if unsent > BASE_ALLOWANCE { unsent } else { 0 };
        (self.intake.held() + unsent as u64, owed as u64)
    }

    /// Moves the socket to the core that produces its responses, if nothing is in flight and that
    /// core is idle enough.
    fn move_if_better(&mut self) -> Result<(), CloseReason> {
        if self.draining || !self.writer.is_empty() || !self.intake.is_between_frames() {
            return Ok(());
        }
        let cores = &self.handles.cores;
        let (better, active) = (self.outbox.better_core(|it| cores.busy(it)), cores.active());
        let Some(thread) = better.filter(|thread| *thread < active) else { return Ok(()) };
        // Of that thread's cores, take the nearest, so that connections spread with the cores.
        let core = self.core.unwrap_or(0) / active * active + thread;
        (self.core, self.thread) = (Some(core), thread);
        self.move_to(thread, self.moves + 1)
    }

    /// Counts a request: assigns a core round-robin after `ASSIGN_CORE_AFTER` requests, and from
    /// then on notices when that core runs on another thread.
    fn follow_core(&mut self) {
        self.handles.cores.sample_load();
        if matches!(*self.transport, Transport::Stream(_)) {
            return;
        }
        if self.core.is_none() {
            self.unassigned_requests += 1;
            let is_due = self.unassigned_requests >= ASSIGN_CORE_AFTER;
            self.core = is_due.then(|| self.hosts.next_core());
        }
        self.is_moving = self.thread_of_core() != self.thread;
    }

    fn thread_of_core(&self) -> usize {
        self.core.map_or(self.thread, |core| self.handles.cores.thread_of(core))
    }

    /// Moves the connection to its core's thread once no request is in flight. No new request
    /// starts until then.
    fn maybe_move(&mut self) -> Result<(), CloseReason> {
        if self.draining || !self.is_moving || self.in_flight() > 0 {
            return Ok(());
        }
        (self.is_moving, self.thread) = (false, self.thread_of_core());
        if Some(self.thread) == Cores::here() {
            return Ok(());
        }
        self.move_to(self.thread, self.moves)
    }

    /// Hands the socket and any unprocessed input to another thread. Does nothing if that has no
    /// `ConnectionHost` running or the transport cannot change threads.
    fn move_to(&mut self, thread: usize, moves: u32) -> Result<(), CloseReason> {
        let Some(host) = self.hosts.get(thread) else { return Ok(()) };
        let Some(incoming) = self.transport.for_another_core() else { return Ok(()) };
        let permit = self.permit.take();
        if let Some(permit) = permit.as_ref().filter(|_| moves > self.moves) {
            permit.record_move();
        }
        self.hosts.gate.register_incoming(&incoming);
        let login = self.login.take();
        let pending_input = Some(PendingInput { login, ..self.intake.take_rest() });
        let adopt = Adopt::new(incoming, Arc::clone(&self.info), permit);
        tell(&host.addr, Adopt { moves, pending_input, core: self.core, ..adopt });
        Err(CloseReason::Moved)
    }

    /// Writes the completed responses. Returns whether nothing is left to write.
    fn poll_replies(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, CloseReason> {
        let may_move =
            self.outbox.take(&mut self.writer.queue).map_err(|failure| match failure {
                RequestFailure::Rejected(error) => CloseReason::Request(error),
                RequestFailure::Unanswered(api_key) => CloseReason::Unanswered(api_key),
            })?;
        if may_move {
            self.move_if_better()?;
        }
        if self.writer.is_empty() {
            return Ok(true);
        }
        let (before, replies) = (self.writer.sent(), self.writer.queue.len());
        let written = self.writer.poll_write(&self.transport, cx);
        self.progressed |= self.writer.sent() > before;
        self.done |= self.writer.queue.len() < replies;
        match written {
            Poll::Ready(Ok(Written::All)) => Ok(true),
            Poll::Ready(Ok(Written::Yielded)) => {
                wake_behind_others(cx);
                Ok(false)
            }
            Poll::Pending => Ok(false),
            Poll::Ready(Err(error)) => Err(CloseReason::Failed(error.kind())),
        }
    }

    /// Starts the requests that have arrived. Returns whether more work may be ready at once.
    fn poll_requests(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, CloseReason> {
        if self.draining {
            self.transport.watch_peer(cx);
            return Ok(false);
        }
        let mut started = self.start_requests()?;
        if !self.read_closed && self.may_start() {
            self.intake.use_budget(self.info.budget_or(&self.handles.budget));
            let is_idle = || self.outbox.in_flight() + self.writer.queue.len() == 0;
            match self.intake.poll_read(&self.transport, is_idle, cx) {
                Poll::Ready(Ok(0)) => self.read_closed = true,
                Poll::Ready(Ok(bytes)) => {
                    self.progressed = true;
                    self.read_bytes += bytes;
                    started = true;
                    self.start_requests()?;
                    self.intake.compact();
                }
                Poll::Ready(Err(error)) => return Err(CloseReason::Failed(error.kind())),
                Poll::Pending => {}
            }
        } else {
            self.transport.watch_peer(cx);
        }
        self.intake.update_permit();
        Ok(started)
    }

    /// Starts every complete request that is allowed to start.
    fn start_requests(&mut self) -> Result<bool, CloseReason> {
        let mut started = false;
        while !self.intake.is_between_frames() && self.may_start() {
            let next = self.intake.next().map_err(|error| self.frame_error(error))?;
            let Some((frame, memory)) = next else { break };
            self.start(frame, memory)?;
            started = true;
        }
        Ok(started)
    }

    fn start(&mut self, frame: Bytes, memory: MemoryPermit) -> Result<(), CloseReason> {
        self.done = true;
        let Some(memory) = self.pass_login(&frame, memory) else { return Ok(()) };
        let request = self.dispatcher.route(frame).map_err(CloseReason::Request)?;
        self.info.usage.record(&request);
        if let Some(count) = &mut self.first_requests {
            *count += usize::from(request.header.api_key != ApiKey::ApiVersions);
        }
        if request.stage == Stage::AfterResponse {
            self.barrier = Some(self.outbox.next_number());
        }
        let reply = self.outbox.open(request.header.api_key, RequestTicket::new(memory));
        self.follow_core();
        self.dispatcher.handle(request, &self.info, reply);
        if self.info.take_hold() {
            // The handler called `hold_next`, so the next request must wait for the response to the
            // one that was just started.
            self.barrier = self.outbox.next_number().checked_sub(1);
        }
        Ok(())
    }

    /// Whether the next request may start: it need not wait for an earlier response (`barrier`),
    /// the client is not throttled, the in-flight limits allow it, and the connection is not about
    /// to move to another core.
    #[inline]
    fn may_start(&mut self) -> bool {
        if self.barrier.is_some_and(|number| self.outbox.has_response(number)) {
            self.barrier = None;
        }
        if self.throttle.is_none() && self.info.throttle_time().is_some() {
            self.throttle = Some(pause(&self.info, &self.transport));
        }
        self.barrier.is_none()
            && self.throttle.is_none()
            && !self.is_moving
            && self.in_flight() < self.max_in_flight
            && (self.writer.is_empty() || self.writer.unsent_bytes() < self.max_unsent())
    }

    /// The bytes of unsent responses at which no further request starts. The limit is much lower
    /// under memory pressure, so that a peer must read its responses before it gets more.
    fn max_unsent(&self) -> usize {
        if self.handles.budget.is_tight() { BASE_ALLOWANCE } else { UNSENT_BYTES }
    }

    fn in_flight(&self) -> usize {
        self.outbox.in_flight() + self.writer.queue.len()
    }
}

/// Waits for the end of the throttle time. A peer that hangs up meanwhile stops taking a share of
/// its quotas, but the requests that it has sent still wait.
#[cold]
fn pause(
    info: &Arc<ConnectionInfo>,
    transport: &Arc<Transport>,
) -> Pin<Box<dyn Future<Output = ()>>> {
    let (info, transport) = (Arc::clone(info), Arc::clone(transport));
    Box::pin(async move {
        while let Some(time) = info.throttle_time() {
            sleep(time.min(PEER_CHECK_INTERVAL)).await;
            if time > PEER_CHECK_INTERVAL
                && transport.has_hung_up()
                && let Some(quotas) = &*info.quotas.lock()
            {
                quotas.leave();
            }
        }
    })
}

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.await_login(ctx);
        ctx.spawn(IoFuture);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let is_interrupted = matches!(
            self.close,
            None | Some(CloseReason::Stopping | CloseReason::NoLease | CloseReason::Unanswered(_))
        );
        let on_close = self.info.on_close.lock().take_if(|_| is_interrupted);
        if let Some(port) = on_close {
            port.send(Some(()));
        }
        match self.first_requests {
            None => {}
            _ if is_interrupted => self.with_socket(reset),
            _ => self.with_socket(|socket| reset_on_close(socket, false)),
        }
        self.outbox.close();
        if let Some(counts) = &self.handles.requests {
            counts.closed(self.close.as_ref());
        }
        let peer = self.info.peer;
        let listener = &*self.info.listener.name;
        match &self.close {
            _ if self.log_failed_login() => {}
            Some(CloseReason::Frame(error))
                if error.is_tls() && !self.handles.tls.logs_mismatch(peer.ip()) => {}
            Some(reason) if reason.is_routine() => {
                tracing::debug!(%peer, listener, %reason, "connection closed");
            }
            Some(reason) => {
                let principal = Some(self.info.principal()).filter(|it| !it.is_anonymous());
                let principal = principal.map(tracing::field::display);
                tracing::warn!(%peer, listener, principal, %reason, "connection closed");
            }
            None => tracing::debug!(%peer, listener, "connection dropped"),
        }
        if let Some(host) = self.host.upgrade() {
            tell(&host, Closed { id: self.info.id, outbox: Arc::clone(&self.outbox) });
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

    /// Only sets the flag: the wake-up that delivered this message also polls `IoFuture` next,
    /// which does the draining.
    fn handle(&mut self, Drain: Drain, _: &mut Self::Context) {
        self.draining = true;
    }
}

/// The connection's single spawned future. Polled on every wake-up, whatever caused it.
struct IoFuture;

impl ActorFuture<Connection> for IoFuture {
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
                // After a failed login, the reason is set already.
                connection.close.get_or_insert(reason);
                ctx.stop();
                Poll::Ready(())
            }
        }
    }
}
