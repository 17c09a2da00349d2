//! The input that a connection has received but not yet passed to a handler, and its memory
//! accounting.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ottla_runtime::{Credits, LITTLE, MemoryPermit, Piece, Purpose};

use super::frames::{FrameError, Frames};
use super::messages::Begun;
use super::socket::ReadEnd;
use super::transport::Transport;

/// The incoming frames of one connection, charged to the memory budget.
///
/// A small amount is always read, so that short requests are served under any memory pressure.
/// Beyond that, a partial frame must fit the budget, or have arrived completely, or wait for a
/// grant that covers all of it. A peer that has sent almost nothing does not join the queue, where
/// it would block others.
#[derive(Debug)]
pub(super) struct Intake {
    frames: Frames,
    credits: Arc<Credits>,
    /// The permit for the bytes in `frames` beyond the small allowance of every connection.
    paid: MemoryPermit,
    /// The memory grant for the rest of the partial frame.
    piece: Option<Piece>,
    /// Whether the peer has sent more data that cannot be read for lack of memory.
    waits: bool,
    /// Whether the event loop's readiness state may miss data that has arrived.
    forgotten: bool,
}

impl Intake {
    /// Creates an intake for frames up to `max_frame` bytes long, continuing after any input that
    /// was already received.
    pub(super) fn new(max_frame: usize, credits: &Arc<Credits>, begun: Option<Begun>) -> Self {
        let (frames, paid) = match begun {
            Some(begun) => (Frames::resume(max_frame, begun.bytes), begun.memory),
            None => (Frames::new(max_frame), credits.permit()),
        };
        Self {
            frames,
            credits: Arc::clone(credits),
            paid,
            piece: None,
            waits: false,
            forgotten: false,
        }
    }

    /// Takes the bytes not yet returned as frames, for another connection actor.
    pub(super) fn take_rest(&mut self) -> Begun {
        self.piece = None;
        let memory = std::mem::replace(&mut self.paid, self.credits.permit());
        Begun { bytes: self.frames.take_rest(), memory }
    }

    /// Returns the next complete frame and its memory permit.
    pub(super) fn next(&mut self) -> Result<Option<(Bytes, MemoryPermit)>, FrameError> {
        let Some(frame) = self.frames.next()? else { return Ok(None) };
        let mut memory = self.credits.permit();
        memory.hold(frame.len());
        if let Some(piece) = self.piece.take().filter(Piece::is_given) {
            // Hold the grant until the response, so that waiters do not outrun request processing.
            memory.attach(piece);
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
        self.waits = false;
        let Some(most) = self.room(transport, is_idle, cx) else { return self.wait(transport, cx) };
        self.frames.tight = self.credits.is_tight();
        if most != usize::MAX && !self.is_between_frames() {
            self.frames.reserve();
        }
        match transport {
            Transport::Tcp(stream) => {
                let mut end = ReadEnd { stream, forgotten: &mut self.forgotten };
                self.frames.poll_read(most, &mut end, cx)
            }
            Transport::Stream(stream) => self.frames.poll_read(most, &mut &*stream, cx),
        }
    }

    /// Waits for memory or for more input, because the frame may arrive completely first, or never.
    fn wait(&mut self, transport: &Transport, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Some(missing) = self.frames.missing() else {
            transport.watch_peer(cx);
            return Poll::Pending;
        };
        self.forgotten = true;
        transport.await_more(cx);
        if transport.has_hung_up() && transport.arrived(cx) < missing {
            return Poll::Ready(Ok(0));
        }
        Poll::Pending
    }

    /// The number of bytes that may be read, or `None` while there is no memory for them.
    fn room(
        &mut self,
        transport: &Transport,
        is_idle: impl Fn() -> bool,
        cx: &mut Context<'_>,
    ) -> Option<usize> {
        let held = self.frames.held_bytes();
        if self.piece.is_none() && self.credits.has_room(held) {
            return Some(usize::MAX);
        }
        let Some(missing) = self.frames.missing() else {
            // A connection with requests in flight is woken when they complete.
            self.waits = !is_idle();
            return (!self.waits).then_some(LITTLE);
        };
        if self.piece.is_none() && held + missing <= LITTLE {
            return Some(missing);
        }
        let arrived = transport.arrived(cx);
        if arrived >= missing && self.credits.used() < self.credits.limit() {
            // The frame has arrived completely, so it is held only while it is processed.
            return Some(missing);
        }
        if self.piece.is_none() && arrived < missing.min(LITTLE) {
            return None;
        }
        let ask = || self.credits.ask(Purpose::Request, missing as u64);
        let piece = self.piece.get_or_insert_with(ask);
        self.waits = piece.poll_given(cx).is_pending();
        (!self.waits).then_some(missing)
    }

    /// Resizes the buffer and updates the memory permit at the end of a poll.
    pub(super) fn settle(&mut self) {
        self.frames.settle();
        self.count();
    }

    /// Updates the memory permit. The small allowance is not charged, so that many connections that
    /// each hold little cannot exhaust the shared budget.
    pub(super) fn count(&mut self) {
        self.paid.hold(self.frames.held_bytes().saturating_sub(LITTLE));
    }

    /// The number of bytes buffered.
    pub(super) fn held(&self) -> u64 {
        self.frames.held_bytes() as u64
    }

    /// The bytes of a frame that the peer has yet to send. Zero unless much memory is held for the
    /// frame and the broker is not throttling the peer.
    pub(super) fn owed(&self) -> u64 {
        let is_owed = !self.waits && self.frames.held_bytes() > LITTLE;
        self.frames.missing().filter(|_| is_owed).unwrap_or(0) as u64
    }

    /// Whether the connection is waiting for memory.
    pub(super) fn waits(&self) -> bool {
        self.waits
    }

    /// Whether nothing is held: the next byte starts a frame.
    pub(super) fn is_between_frames(&self) -> bool {
        self.frames.is_between_frames()
    }

    /// Whether a complete frame is buffered.
    pub(super) fn has_whole(&self) -> bool {
        self.frames.has_whole()
    }
}
