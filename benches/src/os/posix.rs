//! The portable counterpart of `linux.rs`.

use std::fs::File;
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::clock::now;
use crate::{BareOptions, BenchError};

/// Refuses to run the bare server, which is built on epoll.
///
/// # Errors
/// Always.
pub async fn bare(_options: &BareOptions) -> Result<(), BenchError> {
    super::require_linux("bench bare")
}

/// The runtime's timer, which has millisecond resolution.
#[derive(Debug)]
pub(crate) struct Pacer(Pin<Box<Sleep>>);

impl Pacer {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(Box::pin(sleep(Duration::ZERO))))
    }

    pub(crate) fn poll_until(&mut self, cx: &mut Context<'_>, at: u64) -> Poll<io::Result<()>> {
        while let left @ 1.. = at.saturating_sub(now()) {
            self.0.as_mut().reset(Instant::now() + Duration::from_nanos(left));
            ready!(self.0.as_mut().poll(cx));
        }
        Poll::Ready(Ok(()))
    }
}

pub(crate) fn allowed_cores() -> Vec<usize> {
    (0..std::thread::available_parallelism().map_or(1, usize::from)).collect()
}

pub(crate) fn claim_core(_core: usize) -> bool {
    false
}

pub(crate) fn evict(_file: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn is_cached(_file: &File, _position: u64) -> io::Result<Option<bool>> {
    Ok(None)
}

pub(crate) fn send_file(
    mut socket: &TcpStream,
    file: &File,
    offset: &mut u64,
    count: usize,
) -> io::Result<usize> {
    let mut chunk = vec![0; count.min(64 * 1024)];
    let read = file.read_at(&mut chunk, *offset)?;
    socket.write_all(&chunk[..read])?;
    *offset += read as u64;
    Ok(read)
}
