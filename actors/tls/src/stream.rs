//! An encrypted byte stream.
//!
//! The cost per byte is that of the cipher and of the system calls, so both directions move many
//! records per call. `rustls` by itself would read 4 KB at a time. Ciphertext is read into one
//! buffer per thread, so a connection holds little more than a partial record between reads.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, BufRead, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use rustls::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::certificate::Certificate;
use crate::error::HandshakeError;

/// The most bytes that one write accepts, and so about the most ciphertext that waits for a peer.
pub const WRITE_BYTES: usize = 128 * 1024;
/// The most bytes read at once. They are decrypted while they are still in the CPU's cache.
const READ_BYTES: usize = 128 * 1024;
const MIN_READ_BYTES: usize = 4 * 1024;
/// The limit for all handshake messages of a peer.
const HANDSHAKE_BYTES: usize = 96 * 1024;
/// The record types with which a peer can begin: an alert and a handshake message.
const FIRST_RECORDS: [u8; 2] = [0x15, 0x16];

thread_local! {
    static CIPHERTEXT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// A stream whose handshake is complete. Written bytes may stay buffered until it is flushed.
///
/// A failure of TLS is an error of kind `InvalidData`. The end of the underlying stream is an
/// ordinary end even without `close_notify`, because Kafka's frames carry their length.
pub struct TlsStream<S: AsyncRead + AsyncWrite + Unpin> {
    io: S,
    session: Box<Connection>,
    /// Ciphertext that was read but not decrypted, because the reader wanted no more.
    backlog: Vec<u8>,
    has_ended: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    pub(crate) async fn handshake(
        io: S,
        mut session: Connection,
        mut pace: impl AsyncFnMut(),
    ) -> Result<Self, HandshakeError> {
        session.set_buffer_limit(Some(WRITE_BYTES));
        let session = Box::new(session);
        let mut stream = Self { io, session, backlog: Vec::new(), has_ended: false };
        let mut received = 0;
        while stream.session.is_handshaking() {
            poll_fn(|cx| Pin::new(&mut stream).poll_flush(cx)).await?;
            if stream.backlog.is_empty() {
                let read = poll_fn(|cx| stream.poll_backlog(cx)).await;
                match (received, stream.backlog.first(), read) {
                    (0, None, _) => return Err(HandshakeError::NoResponse),
                    (_, None, Ok(())) => return Err(HandshakeError::Closed),
                    (_, None, Err(error)) => return Err(error.into()),
                    (0, Some(first), _) if !FIRST_RECORDS.contains(first) => {
                        return Err(HandshakeError::NotTls);
                    }
                    (HANDSHAKE_BYTES.., ..) => return Err(HandshakeError::TooLong),
                    _ => received += stream.backlog.len(),
                }
            }
            pace().await;
            let consumed = stream.session.read_tls(&mut stream.backlog.as_slice())?;
            if consumed == 0 {
                return Err(HandshakeError::Closed);
            }
            stream.backlog = stream.backlog.split_off(consumed);
            if let Err(error) = stream.session.process_new_packets() {
                // Send the alert that tells the peer why. It may have disconnected already.
                _ = poll_fn(|cx| Pin::new(&mut stream).poll_flush(cx)).await;
                return Err(HandshakeError::Rejected(error));
            }
        }
        poll_fn(|cx| Pin::new(&mut stream).poll_flush(cx)).await?;
        Ok(stream)
    }

    /// The verified certificate of the peer, if it presented one.
    pub fn peer_certificate(&self) -> Option<Certificate> {
        Certificate::parse(self.session.peer_certificates()?.first()?)
    }

    /// Reads ciphertext into the empty backlog, which stays empty at the end of the stream.
    fn poll_backlog(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [0; MIN_READ_BYTES];
        let mut space = ReadBuf::new(&mut space);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut space))?;
        self.backlog = space.filled().to_vec();
        Poll::Ready(Ok(()))
    }

    /// Decrypts into `out` until it is full, and keeps the rest of `ciphertext` as the backlog.
    fn decrypt(&mut self, mut ciphertext: &[u8], out: &mut ReadBuf<'_>) -> io::Result<()> {
        loop {
            let mut reader = self.session.reader();
            while out.remaining() > 0 {
                match reader.fill_buf() {
                    Ok([]) => {
                        self.has_ended = true;
                        return Ok(());
                    }
                    Ok(plaintext) => {
                        let part = plaintext.get(..out.remaining()).unwrap_or(plaintext);
                        let count = part.len();
                        out.put_slice(part);
                        reader.consume(count);
                    }
                    Err(_would_block) => break,
                }
            }
            if out.remaining() == 0 || ciphertext.is_empty() {
                self.backlog = ciphertext.to_vec();
                return Ok(());
            }
            self.session.read_tls(&mut ciphertext)?;
            self.session.process_new_packets().map_err(|error| {
                io::Error::new(io::ErrorKind::InvalidData, HandshakeError::Rejected(error))
            })?;
        }
    }

    /// Reads about as much ciphertext as fills `out`, and decrypts it.
    fn poll_receive(
        &mut self,
        space: &mut Vec<u8>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Allow for the records' headers and tags, or they would take a system call of their own.
        let wanted = out.remaining().min(READ_BYTES);
        let wanted = (wanted + wanted / 256 + 64).max(MIN_READ_BYTES);
        if space.len() < wanted {
            space.resize(wanted, 0);
        }
        let mut ciphertext = ReadBuf::new(space.get_mut(..wanted).unwrap_or_default());
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut ciphertext))?;
        self.has_ended = ciphertext.filled().is_empty();
        Poll::Ready(self.decrypt(ciphertext.filled(), out))
    }

    /// Writes the records that are ready.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.wants_write() {
            match self.session.write_tls(&mut Polled { io: &mut self.io, cx }) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (stream, before) = (self.get_mut(), out.filled().len());
        let backlog = std::mem::take(&mut stream.backlog);
        stream.decrypt(&backlog, out)?;
        while out.filled().len() == before && out.remaining() > 0 && !stream.has_ended {
            // Take the buffer out, so that TLS inside TLS gets one of its own.
            let mut space = CIPHERTEXT.take();
            let received = stream.poll_receive(&mut space, cx, out);
            CIPHERTEXT.set(space);
            ready!(received)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        ready!(stream.poll_send(cx))?;
        let accepted = stream.session.writer().write_vectored(slices)?;
        // What cannot be sent now is sent by the next write or flush.
        let _sent = stream.poll_send(cx)?;
        Poll::Ready(Ok(accepted))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        ready!(stream.poll_send(cx))?;
        Pin::new(&mut stream.io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.session.send_close_notify();
        ready!(stream.poll_send(cx))?;
        Pin::new(&mut stream.io).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Drop for TlsStream<S> {
    /// Tries once to send `close_notify`, without which OpenSSL's clients log an error.
    fn drop(&mut self) {
        if !self.session.is_handshaking() && !self.session.wants_write() {
            self.session.send_close_notify();
            _ = self.poll_send(&mut Context::from_waker(Waker::noop()));
        }
    }
}

/// Presents an asynchronous writer as a non-blocking one.
struct Polled<'a, 'b, S> {
    io: &'a mut S,
    cx: &'a mut Context<'b>,
}

impl<S: AsyncWrite + Unpin> Write for Polled<'_, '_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match Pin::new(&mut *self.io).poll_write_vectored(self.cx, slices) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
