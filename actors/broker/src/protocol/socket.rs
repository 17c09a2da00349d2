//! Reading from a socket that other threads write to, and fair scheduling between a core's sockets.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustix::net::{RecvFlags, SendAncillaryBuffer, sendmsg};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::os::{NO_SIGNAL, has_hung_up};

/// Reads from a shared socket.
pub(super) struct ReadEnd<'a> {
    pub(super) stream: &'a TcpStream,
    /// Whether unread bytes may remain although readiness was cleared; see [`await_more`].
    pub(super) readiness_cleared: &'a mut bool,
}

impl AsyncRead for ReadEnd<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, readiness_cleared } = &mut *self;
        if **readiness_cleared {
            let capacity = buf.remaining();
            match rustix::net::recv(*stream, buf.initialize_unfilled(), RecvFlags::DONTWAIT) {
                Ok((read, _)) => {
                    buf.advance(read);
                    **readiness_cleared = read == capacity;
                    return Poll::Ready(Ok(()));
                }
                Err(rustix::io::Errno::WOULDBLOCK) => **readiness_cleared = false,
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
        loop {
            ready!(stream.poll_read_ready(cx))?;
            let capacity = buf.remaining();
            match stream.try_read_buf(buf) {
                Ok(read) => {
                    if 0 < read && read < capacity {
                        // A short read drained the socket. Clear readiness so that the next poll
                        // waits instead of making another system call. New data sets it again.
                        let empty = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
                        _ = stream.try_io(Interest::READABLE, empty);
                    }
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

/// A socket as a byte stream that others can still shut down.
pub(super) struct SharedSocket(pub(super) Arc<TcpStream>);

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut ReadEnd { stream: &self.0, readiness_cleared: &mut false }).poll_read(cx, buf)
    }
}

impl AsyncWrite for SharedSocket {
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
        let (socket, flags) = (&*self.0, NO_SIGNAL);
        let send = || Ok(sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?);
        loop {
            ready!(socket.poll_write_ready(cx))?;
            match socket.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.0).shutdown(Shutdown::Write))
    }
}

/// The number of bytes received but not yet read.
pub(super) fn arrived(stream: &TcpStream) -> usize {
    rustix::io::ioctl_fionread(stream).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or(0)
}

/// Wakes the task when new data arrives beyond what is unread, or the peer closes the stream. This
/// clears readiness, so the next read must query the socket directly.
pub(super) fn await_more(stream: &TcpStream, cx: &mut Context<'_>) {
    let forget = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
    _ = stream.try_io(Interest::READABLE, forget);
    if stream.poll_read_ready(cx).is_ready() && !has_hung_up(stream) {
        // More arrived between the two calls.
        cx.waker().wake_by_ref();
    }
}

/// Wakes the task after this core's other sockets have been polled. With a plain wake, tokio would
/// run the task again dozens of times before it polls them.
pub(super) fn wake_behind_others(cx: &mut Context<'_>) {
    let mut turn = pin!(tokio::task::yield_now());
    if turn.as_mut().poll(cx).is_ready() {
        cx.waker().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::io::Write;
    use std::rc::Rc;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn other_sockets_are_polled_between_turns() {
        actix::System::new().block_on(async {
            let (client, server) = std::os::unix::net::UnixStream::pair().unwrap();
            server.set_nonblocking(true).unwrap();
            let mut server = tokio::net::UnixStream::from_std(server).unwrap();
            let (turns, served) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
            let (counted, done) = (Rc::clone(&turns), Rc::clone(&served));
            let busy = ottla_runtime::spawn(poll_fn(move |cx| {
                counted.set(counted.get() + 1);
                if counted.get() == 100 {
                    (&client).write_all(b"x").unwrap();
                }
                wake_behind_others(cx);
                if done.get() { Poll::Ready(()) } else { Poll::Pending }
            }));
            server.read_u8().await.unwrap();
            served.set(true);
            assert!((100..110).contains(&turns.get()), "{} polls", turns.get());
            busy.await.unwrap();
        });
    }
}
