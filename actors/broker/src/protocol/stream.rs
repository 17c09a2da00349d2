//! A byte stream that is no socket: simulated, in this process, or encrypted.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BufMut;
use ottla_client::ByteStream;
use ottla_runtime::LITTLE;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// A stream that the parts of a connection share.
///
/// Only the connection's own task reads and writes: the stream knows one waker for each. Others
/// learn from here when it has ended. As nothing but reading tells that, the task reads a little
/// ahead while it may not start another request; an end behind more than that is seen later.
pub(super) struct AnyStream {
    inner: Mutex<Inner>,
    /// The peer sends no more, or is gone.
    ended: watch::Sender<bool>,
}

struct Inner {
    stream: Box<dyn ByteStream + Send>,
    /// What was read ahead, [`LITTLE`] at most. It comes before what the stream gives next.
    ahead: Vec<u8>,
}

impl AnyStream {
    pub(super) fn new(stream: Box<dyn ByteStream + Send>) -> Self {
        let inner = Mutex::new(Inner { stream, ahead: Vec::new() });
        Self { inner, ended: watch::Sender::new(false) }
    }

    /// Reads ahead what has arrived. Returns how many bytes lie here; the task is woken when there
    /// are more, or the stream ends, unless they are [`LITTLE`].
    pub(super) fn look_ahead(&self, cx: &mut Context<'_>) -> usize {
        let Inner { stream, ahead } = &mut *self.inner.lock();
        while ahead.len() < LITTLE && !self.has_ended() {
            let room = LITTLE - ahead.len();
            match pin!(stream.read_buf(&mut (&mut *ahead).limit(room))).poll(cx) {
                Poll::Ready(Ok(1..)) => {}
                // after an error nothing comes either, and who writes meets it as well
                Poll::Ready(Ok(0) | Err(_)) => self.end(),
                Poll::Pending => break,
            }
        }
        ahead.len()
    }

    /// Writes what the stream takes of `slices`, of which at least one holds bytes.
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

    /// Sends on what the stream itself holds back.
    pub(super) fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner.lock().stream).poll_flush(cx)
    }

    /// Says that no more is read.
    pub(super) fn end(&self) {
        self.ended.send_replace(true);
    }

    /// Whether the peer was seen to send no more.
    pub(super) fn has_ended(&self) -> bool {
        *self.ended.borrow()
    }

    /// Resolves when the peer was seen to send no more.
    pub(super) async fn ended(&self) {
        // it cannot fail: the sender lives as long as this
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
