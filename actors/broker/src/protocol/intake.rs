//! The input that a connection has received but not yet passed to a handler, and its memory
//! accounting.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ottla_runtime::{BASE_ALLOWANCE, MemoryBudget, MemoryGrant, MemoryPermit, Purpose};

use super::frames::{FrameError, Frames};
use super::messages::PendingInput;
use super::socket::ReadEnd;
use super::transport::Transport;

/// The bytes that a connection reads before the other connections of its thread get a turn. A small
/// request then waits for a part of a bulk producer's request, instead of all that have arrived.
pub(super) const TURN_BYTES: usize = 256 * 1024;

/// The incoming frames of one connection, counted against the memory budget.
///
/// Up to `BASE_ALLOWANCE` bytes are always read, so that short requests are served under any memory
/// pressure. A longer frame is read only if the memory budget has room, or the frame has arrived
/// completely in the socket, or the connection has queued for and received a `MemoryGrant` for all
/// that is missing. A peer that has sent almost nothing of its frame does not join that queue,
/// where it would block others.
#[derive(Debug)]
pub(super) struct Intake {
    frames: Frames,
    budget: Arc<MemoryBudget>,
    /// The memory reserved from the budget for the bytes in `frames`, beyond the `BASE_ALLOWANCE`
    /// that every connection may hold.
    permit: MemoryPermit,
    /// The reservation, still queued or already granted, of memory for the rest of the partial
    /// frame.
    grant: Option<MemoryGrant>,
    /// Whether the peer has sent more data that cannot be read for lack of memory.
    awaits_memory: bool,
    /// Whether the socket's readiness was cleared while data was still unread, so that the next
    /// read must ask the socket instead of waiting for the event loop.
    readiness_cleared: bool,
    /// Whether the last read from the socket returned bytes, so that the next will likely find
    /// none.
    has_just_read: bool,
    /// The limit for a frame of a peer that has logged in, or need not.
    max_frame: usize,
    /// The limit for one read.
    max_read: usize,
}

impl Intake {
    /// Creates an intake for frames up to `max_frame` bytes long, continuing after any input that
    /// was already received.
    pub(super) fn new(
        max_frame: usize,
        budget: &Arc<MemoryBudget>,
        pending_input: Option<PendingInput>,
    ) -> Self {
        let (frames, permit) = match pending_input {
            Some(pending_input) => {
                (Frames::resume(max_frame, pending_input.bytes), pending_input.memory)
            }
            None => (Frames::new(max_frame), budget.permit()),
        };
        Self {
            frames,
            budget: Arc::clone(budget),
            permit,
            grant: None,
            awaits_memory: false,
            readiness_cleared: false,
            has_just_read: false,
            max_frame,
            max_read: TURN_BYTES,
        }
    }

    /// Limits frames and reads to about `bytes` until a peer has logged in; `None` lifts the limit.
    pub(super) fn restrict(&mut self, bytes: Option<usize>) {
        self.frames.limit = bytes.map_or(self.max_frame, |bytes| bytes.min(self.max_frame));
        self.max_read = bytes.map_or(TURN_BYTES, |bytes| bytes.clamp(1, TURN_BYTES));
    }

    /// Whether `error` is only due to [`Self::restrict`].
    pub(super) fn is_restriction(&self, error: FrameError) -> bool {
        let fits = |length| usize::try_from(length).is_ok_and(|length| length <= self.max_frame);
        matches!(error, FrameError::TooLong { length, .. } if fits(length))
    }

    /// Counts buffered and later input against `budget`.
    pub(super) fn use_budget(&mut self, budget: &Arc<MemoryBudget>) {
        if !Arc::ptr_eq(&self.budget, budget) {
            (self.budget, self.permit, self.grant) = (Arc::clone(budget), budget.permit(), None);
            self.update_permit();
        }
    }

    /// Takes the bytes not yet returned as frames, for another connection actor.
    pub(super) fn take_rest(&mut self) -> PendingInput {
        self.grant = None;
        let memory = std::mem::replace(&mut self.permit, self.budget.permit());
        PendingInput { bytes: self.frames.take_rest(), memory, login: None }
    }

    /// Returns the next complete frame and its memory permit.
    pub(super) fn next(&mut self) -> Result<Option<(Bytes, MemoryPermit)>, FrameError> {
        let Some(frame) = self.frames.next()? else { return Ok(None) };
        let mut memory = self.budget.permit();
        memory.hold(frame.len());
        if let Some(grant) = self.grant.take().filter(MemoryGrant::is_granted) {
            // Keep the frame's memory grant until the response is sent, so that connections that
            // queue for memory are not read faster than their requests are processed.
            memory.attach(grant);
        }
        Ok(Some((frame, memory)))
    }

    /// Reads available bytes as far as the memory budget allows; 0 means end of stream. `is_idle`
    /// tells whether the connection has nothing else in flight.
    pub(super) fn poll_read(
        &mut self,
        transport: &Transport,
        is_idle: impl Fn() -> bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.awaits_memory = false;
        if matches!(transport, Transport::InProcess(_)) && !self.is_between_frames() {
            // The previous frame is still to be started, and the next would replace it.
            return Poll::Ready(Ok(self.frames.held_bytes()));
        }
        let Some(max) = self.read_limit(transport, is_idle, cx) else {
            return self.wait(transport, cx);
        };
        self.frames.low_memory = self.budget.is_tight();
        if max != usize::MAX && !self.is_between_frames() {
            self.frames.reserve();
        }
        let max = max.min(self.max_read);
        match transport {
            Transport::Tcp(stream) => {
                // Do not borrow a buffer only to learn that the socket is empty.
                if std::mem::take(&mut self.has_just_read)
                    && !self.readiness_cleared
                    && stream.poll_read_ready(cx).is_pending()
                {
                    self.frames.compact();
                    return Poll::Pending;
                }
                let mut end = ReadEnd { stream, readiness_cleared: &mut self.readiness_cleared };
                let read = self.frames.poll_read(max, &mut end, cx);
                self.has_just_read = read.is_ready();
                read
            }
            Transport::Stream(stream) => self.frames.poll_read(max, &mut &*stream, cx),
            // The frame is in memory already, so it is taken whole even if `max` is less.
            Transport::InProcess(channel) => channel.poll_request(cx).map(|frame| {
                self.frames = Frames::resume(self.frames.limit, frame.unwrap_or_default());
                Ok(self.frames.held_bytes())
            }),
        }
    }

    /// Waits while there is no memory to read into. More input also wakes the task: the frame may
    /// arrive completely before memory is granted, or the peer may disconnect before sending all of
    /// it.
    fn wait(&mut self, transport: &Transport, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Some(missing) = self.frames.missing() else {
            transport.watch_peer(cx);
            return Poll::Pending;
        };
        self.readiness_cleared = true;
        transport.await_more(cx);
        if transport.has_hung_up() && transport.arrived(cx) < missing {
            return Poll::Ready(Ok(0));
        }
        Poll::Pending
    }

    /// The number of bytes that may be read, or `None` while there is no memory for them.
    fn read_limit(
        &mut self,
        transport: &Transport,
        is_idle: impl Fn() -> bool,
        cx: &mut Context<'_>,
    ) -> Option<usize> {
        let held = self.frames.held_bytes();
        if self.grant.is_none() && self.budget.has_capacity(held) {
            return Some(usize::MAX);
        }
        let Some(missing) = self.frames.missing() else {
            // Memory is short, so read the start of a new frame only if nothing is in flight. A
            // connection with requests in flight is woken when they complete.
            self.awaits_memory = !is_idle();
            return (!self.awaits_memory).then_some(BASE_ALLOWANCE);
        };
        if self.grant.is_none() && held + missing <= BASE_ALLOWANCE {
            return Some(missing);
        }
        let arrived = transport.arrived(cx);
        if arrived >= missing && self.budget.used() < self.budget.limit() {
            // The rest of the frame is already in the socket, so reading it holds memory only while
            // the request is processed, not while a slow peer sends it.
            return Some(missing);
        }
        if self.grant.is_none() && arrived < missing.min(BASE_ALLOWANCE) {
            return None;
        }
        let ask = || self.budget.request_grant(Purpose::Request, missing as u64);
        let grant = self.grant.get_or_insert_with(ask);
        self.awaits_memory = grant.poll_granted(cx).is_pending();
        (!self.awaits_memory).then_some(missing)
    }

    /// Resizes the buffer and updates the memory permit at the end of a poll.
    pub(super) fn compact(&mut self) {
        self.frames.compact();
        self.update_permit();
    }

    /// Updates the bytes reserved from the memory budget. The first `BASE_ALLOWANCE` bytes are not
    /// counted, so that many connections that each hold little cannot exhaust the budget.
    pub(super) fn update_permit(&mut self) {
        self.permit.hold(self.frames.held_bytes().saturating_sub(BASE_ALLOWANCE));
    }

    /// The number of bytes buffered.
    pub(super) fn held(&self) -> u64 {
        self.frames.held_bytes() as u64
    }

    /// The bytes of the partial frame that the peer has yet to send, for detecting slow peers. Zero
    /// if at most `BASE_ALLOWANCE` is buffered, or if the broker itself has paused reading for lack
    /// of memory.
    pub(super) fn owed(&self) -> u64 {
        let is_owed = !self.awaits_memory && self.frames.held_bytes() > BASE_ALLOWANCE;
        self.frames.missing().filter(|_| is_owed).unwrap_or(0) as u64
    }

    /// Whether the connection is waiting for memory.
    pub(super) fn awaits_memory(&self) -> bool {
        self.awaits_memory
    }

    /// Whether nothing is held: the next byte starts a frame.
    pub(super) fn is_between_frames(&self) -> bool {
        self.frames.is_between_frames()
    }

    /// Whether a complete frame is buffered.
    pub(super) fn has_complete_frame(&self) -> bool {
        self.frames.has_complete_frame()
    }
}
