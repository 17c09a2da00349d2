//! Outgoing responses: completed in any order and on any thread, written in request order.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use ottla_log::storage::LogSlice;
use ottla_runtime::{Cores, MemoryPermit, RequestTicket, monotonic_ms};
use ottla_wire::base::TransferProgress;
use ottla_wire::codec::ApiKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::affinity::CoreAffinity;
use super::short::copy_short;
use super::transport::Transport;
use super::writer::{is_small, send_whole};
use super::{RequestCounts, RequestError};

/// A part of a response.
#[derive(Clone, Debug)]
pub(crate) enum Segment {
    /// Bytes in memory.
    Bytes(Bytes),
    /// A range of a log file. Sent zero-copy unless the response is short.
    File(LogSlice),
}

impl Segment {
    /// Bytes this segment puts on the wire.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(slice) => usize::try_from(slice.length).unwrap_or(usize::MAX),
        }
    }

    /// Whether the segment is empty.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Why a request will never get a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestFailure {
    /// The request cannot be parsed.
    Rejected(RequestError),
    /// The request's handler died.
    Unanswered(ApiKey),
}

/// A completed response, with the memory reserved for its request (`ticket`), which is released
/// once the response's last byte is written.
#[derive(Debug)]
pub(super) struct Finished {
    /// The response with its 4-byte length prefix; empty if the request has no response.
    pub(super) segments: Vec<Segment>,
    /// The resources that the request holds.
    pub(super) ticket: RequestTicket,
}

impl Finished {
    /// The bytes held in memory until the response is written.
    pub(super) fn bytes_in_memory(&self) -> usize {
        bytes_in_memory(&self.segments)
    }
}

fn bytes_in_memory(segments: &[Segment]) -> usize {
    let in_memory = |segment: &Segment| match segment {
        Segment::Bytes(bytes) => bytes.len(),
        Segment::File(_) => 0,
    };
    segments.iter().map(in_memory).sum()
}

/// The number of consecutive requests with no other in flight after which a client counts as not
/// pipelining. Its responses are then sent directly by the thread that produces them.
const DIRECT_SEND_AFTER: u8 = 16;

/// The state of a connection at the end of a poll of its I/O future.
#[derive(Clone, Copy, Debug)]
pub(super) struct PollEnd {
    /// Whether bytes were read or written.
    pub(super) progressed: bool,
    /// Whether responses are waiting for the socket.
    pub(super) unsent: bool,
    /// Whether the connection cannot go on until another response completes, so that the next
    /// response must wake it.
    pub(super) awaits: bool,
    /// Whether a request was started or a response was fully written.
    pub(super) done: bool,
    /// Whether the peer has closed its sending side.
    pub(super) read_closed: bool,
    /// Whether reading is paused for lack of memory, or by a quota.
    pub(super) muted: bool,
    /// `holds` is the memory that stays in use until the peer has sent or read `owed` more bytes.
    /// `owed` is 0 if little memory is held.
    pub(super) holds: u64,
    pub(super) owed: u64,
}

/// The party that may write to the socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum WriteOwner {
    /// No owner: if only one request is in flight, the thread that produces its response may write
    /// it to the socket.
    #[default]
    Free,
    /// The I/O future is being polled, and checks for new responses before it returns.
    Polling,
    /// The I/O future is waiting for the socket to become writable.
    AwaitingWritable,
}

#[derive(Default)]
struct State {
    /// The sequence number of the request at the front of `responses`.
    front: u64,
    /// One slot per in-flight request; `None` while it is processed or its response is being sent.
    responses: VecDeque<Option<Finished>>,
    /// The failure of a request that will never get a response.
    failure: Option<RequestFailure>,
    owner: WriteOwner,
    /// How many more requests must arrive with no other in flight before responses are written to
    /// the socket by the thread that produces them.
    direct_send_countdown: u8,
    /// Whether a response was stored since the I/O future last collected them.
    has_new: bool,
    /// Whether the I/O future must be woken by the next response, whichever thread sends it.
    awaited: bool,
    /// When bytes were last read or written, in monotonic milliseconds.
    progress_ms: u64,
    /// Whether the peer has closed its sending side.
    read_closed: bool,
    /// Whether reading is paused for lack of memory, or by a quota.
    muted: bool,
    /// `holds` is the memory that stays in use until the peer sends or reads more; `pace` tracks
    /// how fast the peer does so.
    holds: u64,
    pace: Option<TransferProgress>,
    affinity: CoreAffinity,
    /// `None` once the connection is closed.
    transport: Option<Arc<Transport>>,
}

/// The pending responses of one connection, bounded by its limit on in-flight requests.
///
/// If the client waits for each response, the thread that produces a response also writes it to the
/// socket. That saves waking the connection's I/O future, which matters most when the future runs
/// on another core. With many requests in flight, responses wait for the I/O future, which writes
/// them in one system call.
pub(super) struct Outbox {
    state: Mutex<State>,
    /// The length of `State::responses`, which the connection reads too often to take the lock.
    in_flight: AtomicUsize,
    waker: AtomicWaker,
    counts: Option<Arc<RequestCounts>>,
}

impl Outbox {
    /// Creates the outbox of a connection that responds on `transport`.
    pub(super) fn new(transport: Arc<Transport>, affinity: CoreAffinity) -> Self {
        let state = State {
            transport: Some(transport),
            affinity,
            progress_ms: monotonic_ms(),
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
            in_flight: AtomicUsize::new(0),
            waker: AtomicWaker::new(),
            counts: None,
        }
    }

    /// Records responses in `counts`.
    pub(super) fn with_counts(self, counts: Option<Arc<RequestCounts>>) -> Self {
        Self { counts, ..self }
    }

    /// Opens the response slot of the next request.
    pub(super) fn open(self: &Arc<Self>, api_key: ApiKey, ticket: RequestTicket) -> ReplySlot {
        let mut state = self.state.lock();
        let ahead = state.responses.len();
        state.direct_send_countdown = if ahead > 0 {
            DIRECT_SEND_AFTER
        } else {
            state.direct_send_countdown.saturating_sub(1)
        };
        let number = state.front + ahead as u64;
        state.responses.push_back(None);
        self.publish_in_flight(&state);
        drop(state);
        let arrived = self.counts.is_some().then(Instant::now);
        ReplySlot { number, api_key, arrived, core: None, open: Some((Arc::clone(self), ticket)) }
    }

    /// The sequence number that the connection's next request will get.
    pub(super) fn next_number(&self) -> u64 {
        let state = self.state.lock();
        state.front + state.responses.len() as u64
    }

    /// Whether request `number` has its response.
    pub(super) fn has_response(&self, number: u64) -> bool {
        let state = self.state.lock();
        let Some(index) = number.checked_sub(state.front) else { return true };
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        state.responses.get(index).is_some_and(Option::is_some)
    }

    /// Moves the responses that are next in request order to `out`, and keeps other threads from
    /// writing to the socket during this poll. Returns whether the connection may want to move to
    /// another core.
    ///
    /// # Errors
    /// Returns the failure of a request that will never get a response. The connection must then be
    /// closed.
    pub(super) fn take(&self, out: &mut VecDeque<Finished>) -> Result<bool, RequestFailure> {
        let mut state = self.state.lock();
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        state.owner = WriteOwner::Polling;
        state.has_new = false;
        while let Some(Some(_)) = state.responses.front() {
            out.extend(state.responses.pop_front().flatten());
            state.front += 1;
        }
        self.publish_in_flight(&state);
        Ok(state.affinity.wants_to_move())
    }

    /// Ends a poll of the connection's I/O future. Returns false if a response or a failure arrived
    /// during the poll. The future must then be polled again, but after the core's other tasks, so
    /// that more responses may be ready to write.
    pub(super) fn release(&self, end: &PollEnd) -> bool {
        let mut state = self.state.lock();
        state.owner = if end.unsent { WriteOwner::AwaitingWritable } else { WriteOwner::Free };
        state.awaited = end.awaits;
        if end.progressed {
            state.progress_ms = monotonic_ms();
        }
        (state.read_closed, state.muted, state.holds) = (end.read_closed, end.muted, end.holds);
        if end.owed == 0 {
            state.pace = None;
        } else {
            let now = monotonic_ms();
            let goes_on = |pace: &mut TransferProgress| !end.done && pace.update(now, end.owed);
            if !state.pace.as_mut().is_some_and(goes_on) {
                state.pace = Some(TransferProgress::new(now, end.owed));
            }
        }
        state.failure.is_none() && !state.has_new
    }

    /// The number of requests that are being processed or are queued behind one that is.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    /// Must follow every change of the number of slots, under the same lock.
    fn publish_in_flight(&self, state: &State) {
        self.in_flight.store(state.responses.len(), Ordering::Release);
    }

    /// Whether there was no I/O for `limit_ms` and the peer is the cause. A peer is not idle while
    /// it stays connected and waits for the broker, either for a response or for memory to read its
    /// request into.
    pub(super) fn is_idle(&self, now_ms: u64, limit_ms: u64) -> bool {
        let state = self.state.lock();
        if now_ms.saturating_sub(state.progress_ms) < limit_ms {
            return false;
        }
        let is_busy = state.muted
            || state.owner != WriteOwner::AwaitingWritable && !state.responses.is_empty();
        !is_busy
            || state.read_closed
            || state.transport.as_ref().is_none_or(|transport| transport.has_hung_up())
    }

    /// When bytes were last read or written, in monotonic milliseconds.
    pub(super) fn progress_ms(&self) -> u64 {
        self.state.lock().progress_ms
    }

    /// Returns the memory that stays in use until the peer sends or reads more, and whether the
    /// peer is too slow to wait for.
    pub(super) fn held_for_peer(&self, now_ms: u64) -> (u64, bool) {
        let state = self.state.lock();
        (state.holds, state.pace.is_some_and(|pace| pace.is_too_slow(now_ms)))
    }

    /// Returns the core that this connection should move to, if any.
    pub(super) fn better_core(&self, busy: impl Fn(usize) -> Duration) -> Option<usize> {
        let mut state = self.state.lock();
        if state.responses.is_empty() { state.affinity.decide(busy) } else { None }
    }

    /// Registers `waker` to be woken by the next response.
    pub(super) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    /// Drops all pending responses and any that arrive later.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        let transport = state.transport.take();
        let responses = std::mem::take(&mut state.responses);
        self.publish_in_flight(&state);
        // Dropping the responses releases their memory, which wakes other connections, so do it
        // outside the lock.
        drop(state);
        if let Some(transport) = transport.as_ref().filter(|_| !responses.is_empty()) {
            // Let handlers that are still waiting for data see that the client is gone.
            transport.shut_down();
        }
        drop((responses, transport));
    }

    fn respond(&self, number: u64, core: Option<usize>, finished: Finished) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        // Only a plain TCP socket can be written from this thread or move to another core. Any
        // other stream is written by the connection's I/O future.
        let tcp = state.transport.as_ref().and_then(|transport| transport.tcp());
        let alone = state.responses.len() == 1 && state.direct_send_countdown == 0 && tcp.is_some();
        state.affinity.record(core.filter(|_| alone));
        let index = number.checked_sub(state.front).and_then(|i| usize::try_from(i).ok());
        let slot = index.and_then(|i| state.responses.get_mut(i));
        let (Some(slot), Some(transport)) = (slot, &state.transport) else {
            drop(guard);
            return;
        };
        if alone && state.owner == WriteOwner::Free && is_small(&finished.segments) {
            let transport = Arc::clone(transport);
            drop(guard);
            return self.send_now(&transport, finished);
        }
        *slot = Some(finished);
        state.has_new = true;
        let wake = state.owner != WriteOwner::Polling;
        drop(guard);
        if wake {
            self.waker.wake();
        }
    }

    /// Writes the only outstanding response to the socket from the calling thread. Nothing else
    /// writes meanwhile: the connection's I/O future takes responses in order, and this one has not
    /// been stored for it to take.
    fn send_now(&self, transport: &Transport, mut finished: Finished) {
        // Anything left unsent goes to the connection's I/O future. So a send error can be ignored
        // here: the future hits it again.
        let sent = transport.tcp().is_some_and(|tcp| send_whole(tcp, &mut finished.segments));
        let mut state = self.state.lock();
        let mut wake = state.awaited || state.affinity.wants_to_move();
        if sent {
            state.front += u64::from(state.responses.pop_front().is_some());
            self.publish_in_flight(&state);
            state.progress_ms = monotonic_ms();
            wake |= matches!(state.responses.front(), Some(Some(_)));
            drop(state);
            // Releasing memory wakes other connections, so do it outside the lock.
            drop(finished);
        } else {
            if let Some(slot) = state.responses.front_mut() {
                *slot = Some(finished);
            }
            state.has_new = true;
            wake = true;
            drop(state);
        }
        if wake {
            self.waker.wake();
        }
    }

    fn fail(&self, failure: RequestFailure) {
        self.state.lock().failure.get_or_insert(failure);
        self.waker.wake();
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Outbox")
    }
}

/// The slot for one request's response. Dropping it without responding closes the connection.
#[derive(Debug)]
pub(crate) struct ReplySlot {
    number: u64,
    api_key: ApiKey,
    /// When the last byte of the request arrived; measured only for metrics.
    arrived: Option<Instant>,
    /// The core that processes the request, if the response is sent from another.
    core: Option<usize>,
    open: Option<(Arc<Outbox>, RequestTicket)>,
}

impl ReplySlot {
    /// Sends a complete response, including its 4-byte length prefix. Callable from any thread and
    /// in any order: the connection writes in request order.
    pub(crate) fn send(mut self, mut segments: Vec<Segment>) {
        if let Some((outbox, mut ticket)) = self.open.take() {
            if let (Some(counts), Some(arrived)) = (&outbox.counts, self.arrived) {
                counts.record_response(self.api_key, arrived.elapsed());
            }
            copy_short(&mut segments);
            if let Some(memory) = ticket.response_permit_mut() {
                // The memory reserved for the response was an estimate: resize it to the actual
                // size.
                memory.hold(bytes_in_memory(&segments));
            }
            let core = self.core.or_else(Cores::here);
            outbox.respond(self.number, core, Finished { segments, ticket });
        }
    }

    /// Resolves when the client has closed its sending side or disconnected. It may still read
    /// responses.
    pub(crate) async fn hung_up(&self) {
        let Some((outbox, _)) = &self.open else { return };
        let transport = outbox.state.lock().transport.clone();
        if let Some(transport) = transport {
            transport.hung_up().await;
        }
    }

    /// Whether this response's memory was granted while memory was short, so that other requests
    /// may be queued for it.
    pub(crate) fn is_rationed(&mut self) -> bool {
        let ticket = self.open.as_mut().map(|(_, ticket)| ticket);
        ticket.and_then(RequestTicket::response_permit_mut).is_some_and(|memory| memory.has_grant())
    }

    /// Whether the request may wait for a long time with the memory that it holds for its response.
    pub(crate) fn may_idle(&mut self) -> bool {
        let ticket = self.open.as_mut().map(|(_, ticket)| ticket);
        ticket.and_then(RequestTicket::response_permit_mut).is_none_or(|memory| memory.may_idle())
    }

    /// Keeps `memory` reserved from the budget until the response's last byte is written.
    pub(crate) fn charge(&mut self, memory: MemoryPermit) {
        if let Some((_, ticket)) = &mut self.open {
            ticket.set_response_permit(memory);
        }
    }

    /// Ends a request that has no response: a produce with `acks=0`.
    pub(crate) fn none(self) {
        self.send(Vec::new());
    }

    /// Records that `core` processes the request, although the response is sent from elsewhere. The
    /// connection uses this to decide which core to move to.
    pub(crate) fn served_by(&mut self, core: usize) {
        self.core = Some(core);
    }

    /// Closes the connection because the request is invalid.
    pub(crate) fn reject(&mut self, error: RequestError) {
        if let Some((outbox, _)) = self.open.take() {
            outbox.fail(RequestFailure::Rejected(error));
        }
    }
}

impl Drop for ReplySlot {
    fn drop(&mut self) {
        if let Some((outbox, _)) = self.open.take() {
            outbox.fail(RequestFailure::Unanswered(self.api_key));
        }
    }
}

#[cfg(test)]
#[path = "outbox_tests.rs"]
mod tests;
