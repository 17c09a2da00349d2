//! The portable counterpart of `linux.rs` and `procfs.rs`.

use std::net::{Shutdown, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::time::Duration;
use std::{fs, io};

use futures_util::FutureExt;
use ottla_log::storage::LogSlice;
use rustix::net::SendFlags;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::Process;

#[cfg(not(target_vendor = "apple"))]
pub(crate) const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
/// [`accept`] sets `SO_NOSIGPIPE` instead.
#[cfg(target_vendor = "apple")]
pub(crate) const NO_SIGNAL: SendFlags = SendFlags::empty();
pub(crate) const MORE: SendFlags = SendFlags::empty();

/// How often a socket with unread data is checked for the end of its stream.
const HANG_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn accept(socket: &TcpListener) -> io::Result<(std::net::TcpStream, SocketAddr)> {
    // A peer that has already disconnected has no address, and its socket takes no options.
    let aborted = |_: io::Error| io::Error::from(io::ErrorKind::ConnectionAborted);
    let (stream, peer) = socket.accept().map_err(|error| match error.raw_os_error() {
        Some(_) => error,
        None => aborted(error),
    })?;
    stream.set_nonblocking(true).and_then(|()| stream.set_nodelay(true)).map_err(aborted)?;
    #[cfg(target_vendor = "apple")]
    rustix::net::sockopt::set_socket_nosigpipe(&stream, true).map_err(|it| aborted(it.into()))?;
    Ok((stream, peer))
}

/// POSIX resets a connection only when its socket is closed.
pub(crate) fn reset(socket: &impl AsFd) {
    _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
    shut_down(socket);
}

/// The peer sees the end of the stream instead of a reset, which a stalled core would delay.
pub(crate) fn disconnect(socket: &impl AsFd) {
    _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
    _ = SockRef::from(socket).shutdown(Shutdown::Both);
}

pub(crate) fn shut_down(socket: &impl AsFd) {
    let socket = SockRef::from(socket);
    // The end of the stream must not overtake the reset that closing the socket will send.
    let resets = socket.linger().is_ok_and(|linger| linger.is_some());
    _ = socket.shutdown(if resets { Shutdown::Read } else { Shutdown::Both });
}

pub(crate) async fn hung_up(stream: &TcpStream) {
    // Unread data also makes the socket ready, and only its reader may clear that.
    while stream.ready(Interest::READABLE).await.is_ok_and(|ready| !ready.is_read_closed()) {
        tokio::time::sleep(HANG_UP_POLL_INTERVAL).await;
    }
}

pub(crate) fn has_hung_up(stream: &TcpStream) -> bool {
    let ready = stream.ready(Interest::READABLE).now_or_never();
    ready.is_some_and(|ready| ready.ok().is_none_or(|ready| ready.is_read_closed()))
}

/// POSIX has no `sendfile`, so the caller copies every range.
#[derive(Debug, Default)]
pub(crate) struct ZeroCopy;

impl ZeroCopy {
    pub(crate) fn send(
        &mut self,
        _stream: &TcpStream,
        _slice: &LogSlice,
        _is_long: bool,
        _limit: usize,
    ) -> io::Result<Option<usize>> {
        Ok(None)
    }
}

pub(crate) fn close_idle_pipes() {}

impl Process {
    #[expect(clippy::disallowed_methods, reason = "CPU time is only reported")]
    pub(crate) fn sample() -> Self {
        let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok();
        let files = fs::read_dir("/dev/fd").ok();
        Self {
            cpu: cpu.map(|time| time.as_secs_f64()),
            // Subtract the descriptor of the directory being read.
            open_files: files.map(|files| (files.count() as u64).saturating_sub(1)),
            max_files: getrlimit(Resource::Nofile).current,
            ..Self::default()
        }
    }
}
