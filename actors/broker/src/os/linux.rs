//! Linux's socket calls.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use futures_util::FutureExt;
use ottla_log::storage::LogSlice;
use rustix::net::{SendFlags, Shutdown, SocketFlags};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::pipe::Pipe;
pub(crate) use super::pipe::close_idle_pipes;

/// Keeps a send to a closed connection from raising SIGPIPE.
pub(crate) const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
/// Holds a partial packet back for the next send.
pub(crate) const MORE: SendFlags = SendFlags::MORE;

/// Accepts a connection without registering it with this core's event loop, because it may be
/// served elsewhere.
pub(crate) fn accept(
    socket: &std::net::TcpListener,
) -> io::Result<(std::net::TcpStream, SocketAddr)> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let (stream, peer) = rustix::net::acceptfrom_with(socket, flags)?;
    let peer = peer.and_then(|peer| SocketAddr::try_from(peer).ok());
    // A peer that has already disconnected has no address.
    let peer = peer.ok_or(io::ErrorKind::ConnectionAborted)?;
    Ok((stream.into(), peer))
}

/// Resets a connection that is about to be closed, and wakes the tasks that wait for it.
pub(crate) fn reset(socket: &impl AsFd) {
    disconnect(socket);
}

/// Resets the connection at once, from any thread, even if its own core has stalled.
pub(crate) fn disconnect(socket: &impl AsFd) {
    _ = rustix::net::connect_unspec(socket);
    shut_down(socket);
}

/// Wakes the tasks that wait for a connection that is about to be closed.
pub(crate) fn shut_down(socket: &impl AsFd) {
    // If this fails, the connection has ended already.
    _ = rustix::net::shutdown(socket, Shutdown::Both);
}

/// Resolves when the peer has closed its sending side or disconnected.
pub(crate) async fn hung_up(stream: &TcpStream) {
    // Wait with `PRIORITY` interest, which ordinary data does not wake: of the events that it
    // covers, only end of stream ever occurs.
    while let Ok(ready) = stream.ready(Interest::PRIORITY).await {
        if ready.is_read_closed() {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// Whether the peer has closed its sending side or disconnected.
pub(crate) fn has_hung_up(stream: &TcpStream) -> bool {
    hung_up(stream).now_or_never().is_some()
}

/// Sends file ranges to one socket without copying them.
#[derive(Debug, Default)]
pub(crate) struct ZeroCopy {
    /// Holds the next bytes of the file that is being sent.
    pipe: Option<Pipe>,
}

impl ZeroCopy {
    /// Sends the start of `slice`: through a pipe if it `is_long`, or else at most `limit` bytes
    /// with `sendfile`. Returns the bytes sent, or `None` if the caller has to copy them.
    #[inline]
    pub(crate) fn send(
        &mut self,
        stream: &TcpStream,
        slice: &LogSlice,
        is_long: bool,
        limit: usize,
    ) -> io::Result<Option<usize>> {
        // A file on a simulated test disk has no file descriptor.
        let Some(file) = slice.fd() else { return Ok(None) };
        let length = usize::try_from(slice.length).unwrap_or(limit);
        if self.pipe.is_none() && is_long {
            self.pipe = Pipe::borrow();
        }
        let mut position = slice.position;
        let Some(pipe) = &mut self.pipe else {
            let sent = rustix::fs::sendfile(stream, file, Some(&mut position), length.min(limit))?;
            return check_not_truncated(sent).map(Some);
        };
        if pipe.held() == 0 {
            check_not_truncated(pipe.fill(file, position, length)?)?;
        }
        let more = pipe.held() < length;
        let sent = pipe.drain(stream, more)?;
        if pipe.held() == 0 {
            self.pipe = None;
        }
        Ok(Some(sent))
    }
}

/// Fails if a transfer from a file range moved 0 bytes: the file was truncated, so the bytes that
/// the response has declared cannot be sent.
fn check_not_truncated(bytes: usize) -> io::Result<usize> {
    if bytes == 0 { Err(io::Error::from(io::ErrorKind::UnexpectedEof)) } else { Ok(bytes) }
}
