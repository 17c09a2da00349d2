//! A byte stream other than a plain socket: simulated, in-process or encrypted.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BufMut;
use ottla_client::ByteStream;
use ottla_runtime::{BASE_ALLOWANCE, watch};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// A stream shared by the components of a connection.
///
/// Only the connection's own task reads and writes, because the stream stores one waker per
/// direction. Other tasks learn from this type when the stream has ended. Only a read can detect
/// the end, so the connection's task reads ahead up to `BASE_ALLOWANCE` bytes while it may not
/// start another request. If more data than that precedes the end, the end is detected later.
pub(super) struct AnyStream {
    inner: Mutex<Inner>,
    /// Whether the peer has closed its sending side or disconnected.
    ended: watch::Sender<bool>,
    /// Whether each write becomes at least one TLS record and one system call.
    pub(super) is_encrypted: bool,
}

struct Inner {
    stream: Box<dyn ByteStream + Send>,
    /// The read-ahead bytes, at most [`BASE_ALLOWANCE`]. They precede the stream's next bytes.
    ahead: Vec<u8>,
}

impl AnyStream {
    pub(super) fn new(stream: Box<dyn ByteStream + Send>) -> Self {
        let inner = Mutex::new(Inner { stream, ahead: Vec::new() });
        Self { inner, ended: watch::Sender::new(false), is_encrypted: false }
    }

    pub(super) fn encrypted(stream: Box<dyn ByteStream + Send>) -> Self {
        Self { is_encrypted: true, ..Self::new(stream) }
    }

    /// Reads ahead and returns the number of bytes buffered. Unless [`BASE_ALLOWANCE`] bytes are
    /// already buffered, the task is woken when more arrive or the stream ends.
    pub(super) fn read_ahead(&self, cx: &mut Context<'_>) -> usize {
        let Inner { stream, ahead } = &mut *self.inner.lock();
        while ahead.len() < BASE_ALLOWANCE && !self.has_ended() {
            let room = BASE_ALLOWANCE - ahead.len();
            match pin!(stream.read_buf(&mut (&mut *ahead).limit(room))).poll(cx) {
                Poll::Ready(Ok(1..)) => {}
                // Treat a read error as end of stream: no data follows it, and the next write hits
                // the error too.
                Poll::Ready(Ok(0) | Err(_)) => self.end(),
                Poll::Pending => break,
            }
        }
        ahead.len()
    }

    /// Writes as much of `slices` as the stream accepts. At least one slice must be non-empty.
    pub(super) fn poll_write(
        &self,
        slices: &[IoSlice<'_>],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let stream = &mut self.inner.lock().stream;
        match ready!(Pin::new(stream).poll_write_vectored(cx, slices))? {
            0 => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => Poll::Ready(Ok(written)),
        }
    }

    /// Flushes the stream's own buffer.
    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.lock().stream).poll_flush(cx)
    }

    /// Marks the stream as ended: nothing more is read.
    pub(super) fn end(&self) {
        self.ended.send_replace(true);
    }

    /// Whether end of stream has been detected.
    pub(super) fn has_ended(&self) -> bool {
        *self.ended.borrow()
    }

    /// Resolves when end of stream has been detected.
    pub(super) async fn ended(&self) {
        // This cannot fail: the sender lives as long as `self`.
        _ = self.ended.subscribe().wait_for(|ended| *ended).await;
    }
}

impl AsyncRead for &AnyStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Inner { stream, ahead } = &mut *self.inner.lock();
        if !ahead.is_empty() {
            let count = ahead.len().min(buf.remaining());
            buf.put_slice(ahead.drain(..count).as_slice());
            ahead.shrink_to_fit();
            return Poll::Ready(Ok(()));
        }
        if self.has_ended() {
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let read = ready!(Pin::new(stream).poll_read(cx, buf));
        if read.is_err() || buf.filled().len() == before {
            self.end();
        }
        Poll::Ready(read)
    }
}
