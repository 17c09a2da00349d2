//! What a connection has received and not yet handed to a handler, and the memory that it takes.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ottla_runtime::{Credits, LITTLE, MemoryPermit, Piece, Purpose};

use super::frames::{FrameError, Frames};
use super::messages::Begun;
use super::socket::ReadEnd;
use super::transport::Transport;

/// The frames of one connection, paid for.
///
/// A little is always read, so that short requests are served however short memory is. For more, a
/// frame that has begun must find room, or lie there whole, or wait for a piece that holds all of
/// it. A peer that sends next to nothing does not even wait: others would wait for it.
#[derive(Debug)]
pub(super) struct Intake {
    frames: Frames,
    credits: Arc<Credits>,
    /// Pays for the bytes in `frames` beyond the little that every connection may hold.
    paid: MemoryPermit,
    /// Memory for the rest of the frame that has begun.
    piece: Option<Piece>,
    /// The peer has sent more, which would be read if there were memory.
    waits: bool,
    /// The event loop may not know of all that has arrived.
    forgotten: bool,
}

impl Intake {
    /// An intake of frames up to `max_frame` bytes long, behind what another has received.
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

    /// Takes out what is not yet whole frames, for another connection.
    pub(super) fn take_rest(&mut self) -> Begun {
        self.piece = None;
        let memory = std::mem::replace(&mut self.paid, self.credits.permit());
        Begun { bytes: self.frames.take_rest(), memory }
    }

    /// The next whole frame, and what pays for it.
    pub(super) fn next(&mut self) -> Result<Option<(Bytes, MemoryPermit)>, FrameError> {
        let Some(frame) = self.frames.next()? else { return Ok(None) };
        let mut memory = self.credits.permit();
        memory.hold(frame.len());
        if let Some(piece) = self.piece.take().filter(Piece::is_given) {
            // until it is answered: who waits must not get ahead of what is worked on
            memory.attach(piece);
        }
        Ok(Some((frame, memory)))
    }

    /// Reads what has arrived, as far as there is memory for it; 0 is the end of the stream.
    /// `is_idle` says whether nothing else of the connection is under way.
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

    /// Waits for memory, or for more to come: a frame may also be there whole before, or never.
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

    /// How many bytes may be read; none while there is no memory for them.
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
            // who has something under way is woken when it is done
            self.waits = !is_idle();
            return (!self.waits).then_some(LITTLE);
        };
        if self.piece.is_none() && held + missing <= LITTLE {
            return Some(missing);
        }
        let arrived = transport.arrived(cx);
        if arrived >= missing && self.credits.used() < self.credits.limit() {
            // it is held no longer than the work on it takes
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

    /// Counts what is held at the end of a turn.
    pub(super) fn settle(&mut self) {
        self.frames.settle();
        self.count();
    }

    /// Counts what is held now. A crowd that holds a little each must not use up what is common.
    pub(super) fn count(&mut self) {
        self.paid.hold(self.frames.held_bytes().saturating_sub(LITTLE));
    }

    /// Bytes held.
    pub(super) fn held(&self) -> u64 {
        self.frames.held_bytes() as u64
    }

    /// Bytes of a frame that the peer still has to send, if much is held until then and nothing
    /// here keeps it from sending them.
    pub(super) fn owed(&self) -> u64 {
        let is_owed = !self.waits && self.frames.held_bytes() > LITTLE;
        self.frames.missing().filter(|_| is_owed).unwrap_or(0) as u64
    }

    /// Whether it waits for memory.
    pub(super) fn waits(&self) -> bool {
        self.waits
    }

    /// Whether nothing is held: the next byte starts a frame.
    pub(super) fn is_between_frames(&self) -> bool {
        self.frames.is_between_frames()
    }

    /// Whether a whole frame is here.
    pub(super) fn has_whole(&self) -> bool {
        self.frames.has_whole()
    }
}
