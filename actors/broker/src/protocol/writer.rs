//! Writes responses: consecutive memory segments with one vectored send, and file ranges with
//! `sendfile` or, if they are long, through a pipe.
//!
//! On Linux, nothing is copied here on the way to a socket. A response stays queued until it is
//! written, and the memory reserved for its request is released after its last byte. A peer that
//! never reads therefore keeps that memory reserved, and its connection stops reading requests.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ottla_log::storage::LogSlice;
use rustix::net::{SendAncillaryBuffer, SendFlags};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::Segment;
use super::in_process::FrameChannel;
use super::outbox::Finished;
use super::stream::AnyStream;
use super::transport::Transport;
use crate::os::{self, ZeroCopy};

/// The maximum segments per vectored send.
const VECTOR: usize = 64;
/// The maximum bytes written per system call and per poll, so that one client cannot monopolize a
/// core. Copying this much takes 0.1 ms. File data that was spliced into a pipe is still sent in
/// one call.
const CALL_BYTES: usize = 512 * 1024;
/// File ranges up to this size are sent without a pipe, because one call suffices.
const SMALL_FILE: usize = 64 * 1024;
/// The chunk size for file data that cannot be sent zero-copy.
const COPIED: u32 = 64 * 1024;
/// The send buffer size for a peer on the same machine. Such a peer acknowledges at once, so a
/// larger buffer gains nothing, and unread data stays in the CPU cache.
const LOCAL_BUFFER: usize = 256 * 1024;
/// The maximum system calls per poll.
const CALLS: usize = 16;

/// The largest response that the thread that produces it writes to the socket itself.
const SMALL: usize = 16 * 1024;

thread_local! {
    /// The bytes that are about to be encrypted; empty on a core that serves no TLS.
    static PLAINTEXT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Whether a response is small enough for the thread that produces it to write it to the socket
/// itself.
pub(super) fn is_small(segments: &[Segment]) -> bool {
    match segments {
        [] => true,
        [Segment::Bytes(bytes)] => bytes.len() <= SMALL,
        _ => false,
    }
}

/// Sends a small response in one call. Returns false if some of it is unsent; `segments` then holds
/// the rest.
pub(super) fn send_whole(stream: &TcpStream, segments: &mut [Segment]) -> bool {
    segments.iter_mut().all(|segment| {
        let Segment::Bytes(bytes) = segment else { return false };
        // An error can be ignored here: the connection's I/O future gets the unsent bytes, hits the
        // error again and closes the connection.
        let sent = rustix::net::send(stream, bytes, os::NO_SIGNAL | SendFlags::DONTWAIT);
        bytes.advance(sent.unwrap_or(0));
        bytes.is_empty()
    })
}

/// The outcome of one poll of the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// All responses were written.
    All,
    /// The limit on bytes or system calls per poll is reached, although the socket would accept
    /// more.
    Yielded,
}

/// The responses to be written next, in order.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// The responses that are not completely written.
    pub(super) queue: VecDeque<Finished>,
    /// The index of the first unsent segment of the first response.
    segment: usize,
    sent: u64,
    zero_copy: ZeroCopy,
    /// The next chunk of the file being sent, if it cannot be sent zero-copy.
    copied: Bytes,
    /// Whether the stream may still buffer some of the written data.
    unflushed: bool,
    /// Whether the socket's send buffer may be tuned to its peer and has not been yet.
    fit_buffer: Cell<bool>,
    /// The value of `sent` at which the current poll ends.
    poll_ends_at: u64,
}

impl Writer {
    /// Creates an empty writer. With `fit_buffer`, it tunes the socket's send buffer on the first
    /// large write.
    pub(super) fn new(fit_buffer: bool) -> Self {
        Self { fit_buffer: Cell::new(fit_buffer), ..Self::default() }
    }

    /// Resets the byte limit at the start of a poll.
    pub(super) fn begin_poll(&mut self) {
        self.poll_ends_at = self.sent + CALL_BYTES as u64;
    }

    /// Bytes written since the connection opened.
    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    /// Bytes in memory that wait to be written.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.copied.len() + self.queue.iter().map(Finished::bytes_in_memory).sum::<usize>()
    }

    /// The unsent bytes in memory, except those of responses that have their own reservation from
    /// the memory budget.
    pub(super) fn uncharged_bytes(&self) -> usize {
        let unpaid = self.queue.iter().filter(|reply| !reply.ticket.has_response_permit());
        self.copied.len() + unpaid.map(Finished::bytes_in_memory).sum::<usize>()
    }

    /// Whether nothing waits to be written.
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.unflushed
    }

    /// Writes until the socket would block or this poll's limit is reached.
    pub(super) fn poll_write(
        &mut self,
        transport: &Transport,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Written>> {
        for _ in 0..CALLS {
            let Some(is_file) = self.front_is_file() else { break };
            if self.sent >= self.poll_ends_at {
                break;
            }
            let sent = match transport {
                Transport::Tcp(stream) => {
                    ready!(stream.poll_write_ready(cx))?;
                    stream.try_io(Interest::WRITABLE, || {
                        if is_file { self.send_file(stream) } else { self.send_bytes(stream) }
                    })
                }
                Transport::Stream(stream) => ready!(self.poll_copy(stream, is_file, cx)),
                Transport::InProcess(channel) => {
                    self.hand_over(channel)?;
                    continue;
                }
            };
            match sent {
                Ok(sent) => self.advance(sent),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        if self.front_is_file().is_some() {
            return Poll::Ready(Ok(Written::Yielded));
        }
        if let Transport::Stream(stream) = transport {
            ready!(stream.poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(Written::All))
    }

    /// Drops completely written responses. Returns whether the next segment is a file range, or
    /// `None` if there is no segment.
    fn front_is_file(&mut self) -> Option<bool> {
        loop {
            let reply = self.queue.front()?;
            match reply.segments.get(self.segment) {
                Some(segment) if segment.is_empty() => self.segment += 1,
                Some(Segment::File(_)) => return Some(true),
                Some(Segment::Bytes(_)) => return Some(false),
                None => {
                    self.queue.pop_front();
                    self.segment = 0;
                }
            }
        }
    }

    fn unsent(&self) -> impl Iterator<Item = &Segment> {
        let segments = self.queue.iter().flat_map(|reply| &reply.segments);
        segments.skip(self.segment).filter(|segment| !segment.is_empty())
    }

    /// Gathers the next in-memory segments, up to a file range. Returns their slices, their total
    /// length, and whether a file range follows.
    fn gather<'a, 'b>(
        &'a self,
        slots: &'b mut [IoSlice<'a>; VECTOR],
    ) -> (&'b [IoSlice<'a>], usize, bool) {
        let (mut count, mut remaining, mut is_before_file) = (0, CALL_BYTES, false);
        for (slot, segment) in slots.iter_mut().zip(self.unsent()) {
            let Segment::Bytes(bytes) = segment else {
                is_before_file = true;
                break;
            };
            let chunk = bytes.get(..remaining).unwrap_or(bytes);
            *slot = IoSlice::new(chunk);
            count += 1;
            remaining -= chunk.len();
            if remaining == 0 {
                break;
            }
        }
        (slots.get(..count).unwrap_or_default(), CALL_BYTES - remaining, is_before_file)
    }

    fn send_bytes(&self, stream: &TcpStream) -> io::Result<usize> {
        let mut slots = [IoSlice::new(&[]); VECTOR];
        let (slices, bytes, is_before_file) = self.gather(&mut slots);
        let mut flags = os::NO_SIGNAL;
        // Send a fetch response's header in the same packet as the records after it.
        flags.set(os::MORE, is_before_file);
        if bytes > SMALL_FILE {
            fit_buffer(&self.fit_buffer, stream);
        }
        if let [one] = slices {
            return Ok(rustix::net::send(stream, one, flags)?);
        }
        let mut space: [MaybeUninit<u8>; 0] = [];
        let mut control = SendAncillaryBuffer::new(&mut space);
        Ok(rustix::net::sendmsg(stream, slices, &mut control, flags)?)
    }

    fn send_file(&mut self, stream: &TcpStream) -> io::Result<usize> {
        let segment = self.queue.front().and_then(|reply| reply.segments.get(self.segment));
        let Some(Segment::File(slice)) = segment else { return Ok(0) };
        let is_long = slice.length as usize > SMALL_FILE;
        if is_long {
            fit_buffer(&self.fit_buffer, stream);
        }
        slice.check_not_truncated()?;
        if let Some(sent) = self.zero_copy.send(stream, slice, is_long, CALL_BYTES)? {
            // The log's thread may have truncated it during the call.
            slice.check_not_truncated()?;
            return Ok(sent);
        }
        copy_next(&mut self.copied, slice)?;
        let sent = rustix::net::send(stream, &self.copied, os::NO_SIGNAL)?;
        self.copied.advance(sent);
        Ok(sent)
    }

    /// Passes the first response to a client in this process as it is.
    fn hand_over(&mut self, channel: &FrameChannel) -> io::Result<()> {
        let Some(response) = self.queue.pop_front() else { return Ok(()) };
        self.segment = 0;
        self.sent += response.bytes_in_memory() as u64;
        channel.respond(response.segments)
    }

    /// Writes to a stream that accepts only in-memory bytes.
    fn poll_copy(
        &mut self,
        stream: &AnyStream,
        is_file: bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.unflushed = true;
        if stream.is_encrypted {
            return self.poll_encrypt(stream, cx);
        }
        if !is_file {
            let mut slots = [IoSlice::new(&[]); VECTOR];
            return stream.poll_write(self.gather(&mut slots).0, cx);
        }
        let segment = self.queue.front().and_then(|reply| reply.segments.get(self.segment));
        let Some(Segment::File(slice)) = segment else { return Poll::Ready(Ok(0)) };
        copy_next(&mut self.copied, slice)?;
        let sent = ready!(stream.poll_write(&[IoSlice::new(&self.copied)], cx))?;
        self.copied.advance(sent);
        Poll::Ready(Ok(sent))
    }

    /// Writes to a TLS stream. Memory segments and file ranges are first joined in one buffer, so
    /// that a response with many partitions still takes few records and system calls.
    fn poll_encrypt(&self, stream: &AnyStream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // An empty stream accepts the whole buffer, so no file data is read twice.
        ready!(stream.poll_flush(cx))?;
        PLAINTEXT.with_borrow_mut(|buffer| {
            buffer.resize(ottla_tls::WRITE_BYTES, 0);
            let mut room = buffer.as_mut_slice();
            for segment in self.unsent() {
                let count = segment.len().min(room.len());
                let Some(target) = room.split_off_mut(..count).filter(|it| !it.is_empty()) else {
                    break;
                };
                match segment {
                    Segment::Bytes(bytes) => bytes.as_ref().copy_to_slice(target),
                    Segment::File(slice) => slice.read_into(target)?,
                }
            }
            let filled = ottla_tls::WRITE_BYTES - room.len();
            stream.poll_write(&[IoSlice::new(buffer.get(..filled).unwrap_or_default())], cx)
        })
    }

    /// Advances past `sent` bytes of the unsent data.
    fn advance(&mut self, mut sent: usize) {
        self.sent += sent as u64;
        while sent > 0 {
            let Some(reply) = self.queue.front_mut() else { return };
            let Some(segment) = reply.segments.get_mut(self.segment) else {
                self.queue.pop_front();
                self.segment = 0;
                continue;
            };
            let taken = sent.min(segment.len());
            match segment {
                Segment::Bytes(bytes) => bytes.advance(taken),
                Segment::File(slice) => {
                    slice.position += taken as u64;
                    slice.length -= u32::try_from(taken).unwrap_or(slice.length);
                }
            }
            sent -= taken;
            if segment.is_empty() {
                self.segment += 1;
            }
        }
    }
}

/// Limits the send buffer, once, if the peer is on the same machine.
fn fit_buffer(to_do: &Cell<bool>, stream: &TcpStream) {
    if to_do.take() {
        fit_to_peer(stream);
    }
}

/// Limits the send buffer if the peer is on the same machine.
pub(super) fn fit_to_peer(stream: &TcpStream) {
    let (Ok(own), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else { return };
    if own.ip() == peer.ip() {
        // On failure, the OS default size works too.
        _ = SockRef::from(stream).set_send_buffer_size(LOCAL_BUFFER);
    }
}

/// Reads the next chunk of `slice`, unless `copied` still holds bytes.
fn copy_next(copied: &mut Bytes, slice: &LogSlice) -> io::Result<()> {
    if copied.is_empty() {
        let next = LogSlice { length: slice.length.min(COPIED), ..slice.clone() };
        *copied = next.read_to_vec()?.into();
    }
    Ok(())
}

#[cfg(test)]
#[path = "writer_tests.rs"]
mod tests;
