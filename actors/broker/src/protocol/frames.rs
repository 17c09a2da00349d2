//! Splits the byte stream of one connection into frames.
//!
//! An idle connection holds no buffer: it borrows one from its core's pool for each read, and keeps
//! it only while it contains a partial frame. Long frames are passed on as slices of the receive
//! buffer, which returns to the pool when the last slice is dropped. A buffer grows as bytes
//! arrive: the length that a peer declares reserves no memory.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::buffers::{self, Buffer, LARGEST};

/// The size in bytes of one read.
const SCRATCH: usize = buffers::SMALLEST;
/// Frames at least this long are passed on as slices of the receive buffer, without a copy. Shorter
/// ones are copied, because a small slice would keep the whole buffer allocated.
const SHARE_FROM: usize = SCRATCH / 8;
/// A partial frame up to this long is kept in a buffer of its own length.
const SMALL: usize = 4 * 1024;
/// The maximum ratio of a buffer's size to the bytes received so far.
const GROWTH: usize = 16;
const LENGTH: usize = 4;

/// Why the next frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// The length is negative.
    NegativeLength(i32),
    /// The length exceeds `socket.request.max.bytes`.
    TooLong {
        /// The length that the peer declared.
        length: i32,
        /// The value of `socket.request.max.bytes`.
        limit: usize,
    },
}

impl FrameError {
    /// Whether the peer has started a TLS handshake.
    pub(super) fn is_tls(self) -> bool {
        // A TLS record starts with 0x16 (handshake) and 0x03 (the protocol's major version).
        matches!(self, Self::TooLong { length, .. } if length >> 16 == 0x1603)
    }
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NegativeLength(length) => write!(f, "request length {length} is negative"),
            // A length that reads as text is the first four bytes of another protocol.
            Self::TooLong { length, .. } if is_http_method(*length) => {
                write!(f, "received an HTTP request on a Kafka protocol port")
            }
            _ if self.is_tls() => f.write_str(
                "received a TLS handshake on a listener without TLS: check the client's \
                     security.protocol and port",
            ),
            Self::TooLong { length, limit } => {
                write!(f, "request length {length} exceeds socket.request.max.bytes ({limit})")
            }
        }
    }
}

impl std::error::Error for FrameError {}

/// Whether the bytes of a length are the start of an HTTP request such as `GET /`.
fn is_http_method(length: i32) -> bool {
    const METHODS: [&[u8; 4]; 6] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI"];
    METHODS.contains(&&length.to_be_bytes())
}

/// The received bytes of one connection that have not been split into frames yet.
///
/// At most one of `shared` and `filling` holds bytes.
#[derive(Debug)]
pub(super) struct Frames {
    /// The remainder of a buffer that frames are being split from.
    shared: Bytes,
    /// The buffer being read into, which may end in a partial frame.
    filling: Buffer,
    /// Where in `filling` the next frame starts.
    start: usize,
    /// The size of the last frame that did not fit one read, including its length prefix. The next
    /// frame is likely to be as long, so its buffer gets this size.
    last_long: usize,
    /// The length of the longest frame that is accepted.
    pub(super) limit: usize,
    /// Whether the memory budget is tight. If so, longer partial frames are also copied to a buffer
    /// of their own length, so that less spare capacity is held.
    pub(super) low_memory: bool,
    /// Whether `filling` is sized exactly for the partial frame.
    reserved: bool,
}

impl Frames {
    /// Creates a reader of frames up to `limit` bytes long.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            shared: Bytes::new(),
            filling: Buffer::default(),
            start: 0,
            last_long: 0,
            limit,
            low_memory: false,
            reserved: false,
        }
    }

    /// Creates a reader that continues after `bytes`, which another reader received.
    pub(super) fn resume(limit: usize, bytes: Bytes) -> Self {
        Self { shared: bytes, ..Self::new(limit) }
    }

    /// Allocates exactly the capacity that the partial frame needs.
    pub(super) fn reserve(&mut self) {
        let Some(missing) = self.missing() else { return };
        let whole = self.rest().len() + missing;
        // The frame's length may have become known since the last call.
        if !self.reserved || self.filling.capacity() < whole {
            self.move_to(Buffer::exact(whole));
            self.reserved = true;
        }
    }

    /// Takes the bytes not yet returned as frames, so that another `Frames` can `resume` with them.
    pub(super) fn take_rest(&mut self) -> Bytes {
        self.reserved = false;
        if self.is_between_frames() {
            return Bytes::new();
        }
        if !self.shared.is_empty() {
            return std::mem::take(&mut self.shared);
        }
        let start = std::mem::take(&mut self.start);
        let mut rest = Bytes::from_owner(std::mem::take(&mut self.filling));
        rest.advance(start);
        rest
    }

    /// The memory held for bytes not yet returned as frames. A long frame's buffer counts only as
    /// far as it is filled, because its remaining pages have not been touched.
    pub(super) fn held_bytes(&self) -> usize {
        match self.rest().len() {
            0 => 0,
            rest if self.filling.capacity() > 2 * SCRATCH => rest,
            rest => rest.max(self.filling.capacity()),
        }
    }

    /// Whether nothing is held: the next byte starts a frame.
    pub(super) fn is_between_frames(&self) -> bool {
        self.rest().is_empty()
    }

    /// The number of bytes that the partial frame still needs, as far as its length is known.
    /// `None` between frames.
    pub(super) fn missing(&self) -> Option<usize> {
        let rest = self.rest();
        if rest.is_empty() {
            return None;
        }
        let frame = length(rest).and_then(|size| usize::try_from(size).ok());
        let end = frame.map_or(LENGTH, |size| LENGTH + size.min(self.limit));
        Some(end.saturating_sub(rest.len()).max(1))
    }

    /// Whether a complete frame, or an invalid length, is buffered.
    pub(super) fn has_complete_frame(&self) -> bool {
        !matches!(complete_frame(self.rest(), self.limit), Ok(None))
    }

    fn rest(&self) -> &[u8] {
        if self.shared.is_empty() {
            self.filling.as_ref().get(self.start..).unwrap_or_default()
        } else {
            &self.shared
        }
    }

    /// Returns the next complete buffered frame, without its length prefix.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(size) = complete_frame(self.rest(), self.limit)? else { return Ok(None) };
        self.reserved = false;
        let rest = self.rest();
        let end = LENGTH + size;
        if size < SHARE_FROM {
            let frame = rest.get(LENGTH..end).map(Bytes::copy_from_slice);
            if self.shared.is_empty() {
                self.start += end;
            } else {
                self.shared.advance(end);
            }
            return Ok(frame);
        }
        if self.shared.is_empty() {
            self.shared = Bytes::from_owner(std::mem::take(&mut self.filling));
            self.shared.advance(self.start);
            self.start = 0;
        }
        self.last_long = if end > SCRATCH { end } else { 0 };
        let mut frame = self.shared.split_to(end);
        frame.advance(LENGTH);
        Ok(Some(frame))
    }

    /// Reads up to `max` available bytes. Returns the number read; 0 means end of stream.
    pub(super) fn poll_read(
        &mut self,
        max: usize,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.reserved {
            let limit = self.filling.capacity() - self.filling.as_ref().len();
            if limit > 0 {
                return poll_read_into(&mut self.filling, limit.min(max), stream, cx);
            }
            self.reserved = false;
        }
        self.compact();
        if self.has_read_buffer() {
            let limit = self.read_limit(self.filling.as_ref(), self.filling.capacity());
            return poll_read_into(&mut self.filling, limit.min(max), stream, cx);
        }
        // Little or nothing is buffered: keep the pooled buffer only if the read returns bytes.
        let held = self.filling.as_ref();
        let long = if held.is_empty() { self.last_long.min(LARGEST) } else { 0 };
        let mut buffer = Buffer::with_capacity(long.max(SCRATCH));
        buffer.bytes_mut().extend_from_slice(held);
        let limit = if long > 0 { long } else { self.read_limit(held, buffer.capacity()) };
        let read = poll_read_into(&mut buffer, limit.min(max), stream, cx);
        if matches!(read, Poll::Ready(Ok(1..))) {
            self.filling = buffer;
        }
        read
    }

    /// Releases the buffer if it is fully consumed, or moves a partial frame to a buffer of
    /// suitable size. That size follows the bytes received, not the declared length.
    pub(super) fn compact(&mut self) {
        if self.reserved {
            return;
        }
        let rest = self.rest();
        let held = rest.len();
        if held == 0 {
            if self.start > 0 || self.has_read_buffer() {
                self.filling = Buffer::default();
                self.start = 0;
            }
            self.shared = Bytes::new();
            return;
        }
        let frame = length(rest).map_or(LENGTH, |size| LENGTH + usize::try_from(size).unwrap_or(0));
        let is_alone = self.shared.is_empty() && self.start == 0;
        if held >= frame {
            // The buffer holds at least one complete request, which the connection may not start
            // yet.
            if held >= SCRATCH / 2 || is_alone && !self.has_read_buffer() {
                return;
            }
            return self.move_to(Buffer::exact(held));
        }
        if held < if self.low_memory { SCRATCH / 2 } else { SMALL } {
            if !is_alone || self.has_read_buffer() {
                self.move_to(Buffer::exact(held.max(512)));
            }
            return;
        }
        let wanted = frame.min(self.limit.saturating_add(LENGTH)).min(held * GROWTH).max(SCRATCH);
        let fits = if held < self.filling.capacity() { held } else { frame };
        let is_right = is_alone && self.has_read_buffer() && fits <= self.filling.capacity();
        if !is_right || self.filling.capacity() > 2 * wanted {
            self.move_to(Buffer::with_capacity(wanted));
        }
    }

    /// Whether `filling` is a full-size read buffer rather than a small one for leftover bytes.
    fn has_read_buffer(&self) -> bool {
        self.filling.capacity() >= SCRATCH
    }

    fn move_to(&mut self, mut buffer: Buffer) {
        buffer.bytes_mut().extend_from_slice(self.rest());
        self.filling = buffer;
        self.start = 0;
        self.shared = Bytes::new();
    }

    /// The number of bytes to read after `held`. Reads stop at the end of a long frame, so that the
    /// next frame starts in its own buffer and need not be copied.
    fn read_limit(&self, held: &[u8], capacity: usize) -> usize {
        let free = capacity.saturating_sub(held.len());
        let Some(size) = length(held).and_then(|size| usize::try_from(size).ok()) else {
            return free;
        };
        let frame = LENGTH + size.min(self.limit);
        if frame > SCRATCH { free.min(frame.saturating_sub(held.len()).max(1)) } else { free }
    }
}

fn poll_read_into(
    buffer: &mut Buffer,
    limit: usize,
    stream: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut target = buffer.bytes_mut().limit(limit);
    pin!(stream.read_buf(&mut target)).poll(cx)
}

fn length(bytes: &[u8]) -> Option<i32> {
    bytes.first_chunk::<LENGTH>().map(|length| i32::from_be_bytes(*length))
}

/// Returns the length of the first frame if it is complete.
fn complete_frame(bytes: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let Some(length) = length(bytes) else { return Ok(None) };
    let Ok(size) = usize::try_from(length) else {
        return Err(FrameError::NegativeLength(length));
    };
    if size > limit {
        return Err(FrameError::TooLong { length, limit });
    }
    Ok((bytes.len() - LENGTH >= size).then_some(size))
}

#[cfg(test)]
#[path = "frames_tests.rs"]
mod tests;
