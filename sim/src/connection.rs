//! An in-memory connection that has latency, and can be reset or silently drop data.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, Bytes};
use ottla_runtime::random;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::check::wire::Wire;
use crate::links::Links;
use crate::net::HostId;
use crate::topology::ZOOKEEPER;
use crate::trace::{Trace, elapsed_text};

/// The range of network latency, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    pub(crate) min: u64,
    pub(crate) max: u64,
}

impl Delay {
    pub(crate) fn draw(self) -> Duration {
        let span = (self.max - self.min).max(1);
        Duration::from_micros(self.min + random() % span)
    }
}

/// Collects violations in a broker's handling of connections.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    /// Whether the broker is shutting down or down, and so need not respond.
    pub(crate) is_down: AtomicBool,
    /// Whether a disk fails, so that the broker may be unable to complete a response from a file.
    pub(crate) has_broken_disk: AtomicBool,
    pub(crate) violations: Mutex<Vec<String>>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Direction {
    /// The chunks in flight, each with its arrival time.
    chunks: VecDeque<(Instant, Bytes)>,
    held: usize,
    last: Option<Instant>,
    /// The arrival time of EOF, if the writer has shut down.
    ends: Option<Instant>,
    /// Whether writes are silently dropped.
    silent: bool,
    /// Whether the reading end has been dropped.
    reader_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A connection between two ends.
#[derive(Debug)]
struct Connection {
    directions: [Direction; 2],
    /// The connecting host and the accepting host.
    hosts: [HostId; 2],
    /// Whether one broker fetches from another through it.
    is_for_replication: bool,
    delay: Delay,
    links: Arc<Links>,
    broken: bool,
    trace: Trace,
    /// `None` for ZooKeeper, whose protocol is not Kafka's.
    wire: Option<Wire>,
    monitor: Arc<Monitor>,
}

impl Connection {
    /// Passes the bytes that the client (side 0) or the broker wrote to the check that each request
    /// gets one response, in order. `at` is their arrival time.
    fn check_bytes(&mut self, side: usize, bytes: &[u8], at: Instant) {
        let Some(wire) = &mut self.wire else { return };
        if side == 0 {
            wire.on_request_bytes(bytes, at);
        } else if let Some(wrong) = wire.on_response_bytes(bytes) {
            self.monitor.violations.lock().push(format!("{}: {wrong}", elapsed_text()));
        }
    }

    /// Reports a violation if the broker closes the connection while a client awaits responses.
    fn check_close(&self) {
        let client_is_there =
            self.directions[0].ends.is_none() && !self.directions[1].reader_closed;
        let is_down = self.broken || self.monitor.is_down.load(Ordering::Relaxed);
        let open = self.wire.as_ref().map_or(0, Wire::pending);
        let has_failed_read = self.monitor.has_broken_disk.load(Ordering::Relaxed)
            && self.wire.as_ref().is_some_and(Wire::is_within_response);
        if open > 0 && client_is_there && !is_down && !has_failed_read {
            let [from, to] = self.hosts;
            let violation = format!(
                "{}: node {to} closed a connection with {open} pending requests from host {from}",
                elapsed_text()
            );
            self.monitor.violations.lock().push(violation);
        }
    }

    fn wake(&mut self) {
        for direction in &mut self.directions {
            direction
                .reader
                .take()
                .into_iter()
                .chain(direction.writer.take())
                .for_each(Waker::wake);
        }
    }
}

/// One end of a connection.
pub(crate) struct End {
    connection: Arc<Mutex<Connection>>,
    /// The index of the direction that this end writes to. It reads from the other.
    side: usize,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "End({})", self.side)
    }
}

/// A handle for injecting faults into a connection.
#[derive(Clone, Debug)]
pub(crate) struct Handle(Arc<Mutex<Connection>>);

impl Handle {
    /// Resets the connection for both ends.
    pub(crate) fn reset(&self) {
        let mut conn = self.0.lock();
        conn.broken = true;
        conn.wake();
    }

    /// Silently drops all further data that the broker sends. With probability one half, also drops
    /// what the client sends.
    pub(crate) fn silence(&self) {
        let first = usize::from(random().is_multiple_of(2));
        self.0
            .lock()
            .directions
            .iter_mut()
            .skip(first)
            .for_each(|direction| direction.silent = true);
    }

    /// Silently drops all further data in both directions, as when one machine loses power.
    pub(crate) fn blackhole(&self) {
        self.0.lock().directions.iter_mut().for_each(|direction| direction.silent = true);
    }

    /// Whether the given host is one of the connection's ends.
    pub(crate) fn involves(&self, host_id: HostId) -> bool {
        self.0.lock().hosts.contains(&host_id)
    }

    pub(crate) fn is_closed(&self) -> bool {
        let conn = self.0.lock();
        conn.broken || conn.directions.iter().all(|direction| direction.reader_closed)
    }
}

/// The parameters of a new connection.
pub(crate) struct Parts {
    /// The connecting host and the accepting host.
    pub(crate) hosts: [HostId; 2],
    pub(crate) is_for_replication: bool,
    pub(crate) delay: Delay,
    pub(crate) links: Arc<Links>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) trace: Trace,
}

/// Creates a connection. Returns the client end, the server end and a fault handle.
pub(crate) fn connection(parts: Parts) -> (End, End, Handle) {
    let Parts { hosts, is_for_replication, delay, links, monitor, trace } = parts;
    let directions = [Direction::default(), Direction::default()];
    let wire = (hosts[1] != ZOOKEEPER).then(Wire::default);
    let conn = Connection {
        directions,
        hosts,
        is_for_replication,
        delay,
        links,
        broken: false,
        trace,
        wire,
        monitor,
    };
    let conn = Arc::new(Mutex::new(conn));
    let end = |side| End { connection: Arc::clone(&conn), side, sleep: None };
    (end(0), end(1), Handle(Arc::clone(&conn)))
}

fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            let mut conn = this.connection.lock();
            if conn.broken {
                return Poll::Ready(Err(reset()));
            }
            let direction = &mut conn.directions[1 - this.side];
            let now = Instant::now();
            let due = direction.chunks.front().map(|(at, _)| *at).or(direction.ends);
            match due {
                Some(at) if at <= now => {
                    let Some((_, chunk)) = direction.chunks.front_mut() else {
                        return Poll::Ready(Ok(()));
                    };
                    let count = chunk.len().min(buf.remaining());
                    buf.put_slice(&chunk[..count]);
                    chunk.advance(count);
                    if chunk.is_empty() {
                        direction.chunks.pop_front();
                    }
                    direction.held -= count;
                    if let Some(writer) = direction.writer.take() {
                        writer.wake();
                    }
                    return Poll::Ready(Ok(()));
                }
                _ => {}
            }
            direction.reader = Some(cx.waker().clone());
            drop(conn);
            let Some(at) = due else { return Poll::Pending };
            let sleep = this.sleep.insert(Box::pin(sleep_until(at)));
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for End {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut conn = self.connection.lock();
        if conn.broken || conn.directions[self.side].reader_closed {
            return Poll::Ready(Err(reset()));
        }
        let delay = conn.delay.draw();
        let [from, to] = [conn.hosts[self.side], conn.hosts[1 - self.side]];
        let links = Arc::clone(&conn.links);
        let stalled_until = links.replication_resumes_at(from).filter(|_| conn.is_for_replication);
        conn.trace.note("send", self.side as u64, bytes);
        let direction = &mut conn.directions[self.side];
        let capacity = links.window().saturating_sub(direction.held);
        if capacity == 0 && !direction.silent {
            direction.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if direction.silent {
            return Poll::Ready(Ok(bytes.len()));
        }
        let count = capacity.min(bytes.len());
        // preserve the order of writes
        let at = links.transmit(from, to, count, delay);
        let at = stalled_until.map_or(at, |until| at.max(until));
        let at = at.max(direction.last.unwrap_or_else(Instant::now));
        direction.last = Some(at);
        direction.held += count;
        direction.chunks.push_back((at, Bytes::copy_from_slice(&bytes[..count])));
        if let Some(reader) = direction.reader.take() {
            reader.wake();
        }
        conn.check_bytes(self.side, &bytes[..count], at);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl End {
    /// Returns a handle for injecting faults into this end's connection.
    pub(crate) fn handle(&self) -> Handle {
        Handle(Arc::clone(&self.connection))
    }

    /// Shuts down the writing side.
    fn end(&self) {
        let mut conn = self.connection.lock();
        let delay = conn.delay.draw() + conn.links.latency(conn.hosts[0], conn.hosts[1]);
        if conn.directions[self.side].ends.is_some() || conn.directions[self.side].silent {
            return;
        }
        if self.side == 1 {
            conn.check_close();
        }
        let direction = &mut conn.directions[self.side];
        direction.ends =
            Some((Instant::now() + delay).max(direction.last.unwrap_or_else(Instant::now)));
        if let Some(reader) = direction.reader.take() {
            reader.wake();
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.end();
        let mut conn = self.connection.lock();
        // this end stops reading, so wake the peer's writer if it is blocked by a full window
        let direction = &mut conn.directions[1 - self.side];
        direction.reader_closed = true;
        if let Some(writer) = direction.writer.take() {
            writer.wake();
        }
    }
}
