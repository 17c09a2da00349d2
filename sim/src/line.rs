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

use crate::net::{Cuts, Place};
use crate::trace::{Trace, moment};
use crate::wire::Wire;

/// The maximum bytes in flight in one direction. Beyond that, the writer blocks.
const WINDOW: usize = 256 * 1024;

/// The range of network latency, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    pub(crate) least: u64,
    pub(crate) most: u64,
}

impl Delay {
    pub(crate) fn draw(self) -> Duration {
        let span = (self.most - self.least).max(1);
        Duration::from_micros(self.least + random() % span)
    }
}

/// Collects violations in a broker's handling of connections.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Whether the broker is shutting down or down, and so need not respond.
    pub(crate) is_down: AtomicBool,
    pub(crate) complaints: Mutex<Vec<String>>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Lane {
    /// The chunks in flight, each with its arrival time.
    pieces: VecDeque<(Instant, Bytes)>,
    held: usize,
    last: Option<Instant>,
    /// The arrival time of EOF, if the writer has shut down.
    ends: Option<Instant>,
    /// Whether writes are silently dropped.
    silent: bool,
    /// Whether the reading end has been dropped.
    deserted: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A connection between two ends.
#[derive(Debug)]
struct Line {
    lanes: [Lane; 2],
    /// The connecting host and the accepting host.
    places: [Place; 2],
    delay: Delay,
    cuts: Arc<Cuts>,
    broken: bool,
    trace: Trace,
    wire: Wire,
    watch: Arc<Watch>,
}

impl Line {
    /// Checks the bytes written by one side, which arrive at `at`.
    fn look(&mut self, side: usize, bytes: &[u8], at: Instant) {
        if side == 0 {
            self.wire.asked(bytes, at);
        } else if let Some(wrong) = self.wire.answered(bytes) {
            self.watch.complaints.lock().push(format!("{}: {wrong}", moment()));
        }
    }

    /// Reports a violation if the broker closes the connection while a client awaits responses.
    fn look_at_end(&self) {
        let client_is_there = self.lanes[0].ends.is_none() && !self.lanes[1].deserted;
        let is_down = self.broken || self.watch.is_down.load(Ordering::Relaxed);
        let open = self.wire.open();
        if open > 0 && client_is_there && !is_down {
            let [from, to] = self.places;
            let complaint = format!(
                "{}: node {to} closed a connection with {open} pending requests from host {from}",
                moment()
            );
            self.watch.complaints.lock().push(complaint);
        }
    }

    fn wake(&mut self) {
        for lane in &mut self.lanes {
            lane.reader.take().into_iter().chain(lane.writer.take()).for_each(Waker::wake);
        }
    }
}

/// One end of a connection.
pub(crate) struct End {
    line: Arc<Mutex<Line>>,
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
pub(crate) struct Handle(Arc<Mutex<Line>>);

impl Handle {
    /// Resets the connection for both ends.
    pub(crate) fn reset(&self) {
        let mut line = self.0.lock();
        line.broken = true;
        line.wake();
    }

    /// Silently drops all further data from the broker, or at random from both sides.
    pub(crate) fn silence(&self) {
        let first = usize::from(random().is_multiple_of(2));
        self.0.lock().lanes.iter_mut().skip(first).for_each(|lane| lane.silent = true);
    }

    /// Silently drops all further data in both directions, as when one machine loses power.
    pub(crate) fn forsake(&self) {
        self.0.lock().lanes.iter_mut().for_each(|lane| lane.silent = true);
    }

    /// Whether the given host is one of the connection's ends.
    pub(crate) fn touches(&self, place: Place) -> bool {
        self.0.lock().places.contains(&place)
    }

    pub(crate) fn is_over(&self) -> bool {
        let line = self.0.lock();
        line.broken || Arc::strong_count(&self.0) == 1
    }
}

/// The parameters of a new connection.
pub(crate) struct Parts {
    /// The connecting host and the accepting host.
    pub(crate) places: [Place; 2],
    pub(crate) delay: Delay,
    pub(crate) cuts: Arc<Cuts>,
    pub(crate) watch: Arc<Watch>,
    pub(crate) trace: Trace,
}

/// Creates a connection. Returns the client end, the server end and a fault handle.
pub(crate) fn connection(parts: Parts) -> (End, End, Handle) {
    let Parts { places, delay, cuts, watch, trace } = parts;
    let (lanes, wire) = ([Lane::default(), Lane::default()], Wire::default());
    let line = Line { lanes, places, delay, cuts, broken: false, trace, wire, watch };
    let line = Arc::new(Mutex::new(line));
    let end = |side| End { line: Arc::clone(&line), side, sleep: None };
    (end(0), end(1), Handle(Arc::clone(&line)))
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
            let mut line = this.line.lock();
            if line.broken {
                return Poll::Ready(Err(reset()));
            }
            let lane = &mut line.lanes[1 - this.side];
            let now = Instant::now();
            let due = lane.pieces.front().map(|(at, _)| *at).or(lane.ends);
            match due {
                Some(at) if at <= now => {
                    let Some((_, piece)) = lane.pieces.front_mut() else {
                        return Poll::Ready(Ok(()));
                    };
                    let count = piece.len().min(buf.remaining());
                    buf.put_slice(&piece[..count]);
                    piece.advance(count);
                    if piece.is_empty() {
                        lane.pieces.pop_front();
                    }
                    lane.held -= count;
                    if let Some(writer) = lane.writer.take() {
                        writer.wake();
                    }
                    return Poll::Ready(Ok(()));
                }
                _ => {}
            }
            lane.reader = Some(cx.waker().clone());
            drop(line);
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
        let mut line = self.line.lock();
        if line.broken || line.lanes[self.side].deserted {
            return Poll::Ready(Err(reset()));
        }
        let delay = line.delay.draw();
        let [from, to] = [line.places[self.side], line.places[1 - self.side]];
        let passes = line.cuts.until(from, to);
        line.trace.note("send", self.side as u64, bytes);
        let lane = &mut line.lanes[self.side];
        let room = WINDOW.saturating_sub(lane.held);
        if room == 0 && !lane.silent {
            lane.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if lane.silent {
            return Poll::Ready(Ok(bytes.len()));
        }
        let count = room.min(bytes.len());
        // preserve the order of writes
        let at = (Instant::now() + delay).max(lane.last.unwrap_or_else(Instant::now)).max(passes);
        lane.last = Some(at);
        lane.held += count;
        lane.pieces.push_back((at, Bytes::copy_from_slice(&bytes[..count])));
        if let Some(reader) = lane.reader.take() {
            reader.wake();
        }
        line.look(self.side, &bytes[..count], at);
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
    /// Shuts down the writing side.
    fn end(&self) {
        let mut line = self.line.lock();
        let delay = line.delay.draw();
        if line.lanes[self.side].ends.is_some() || line.lanes[self.side].silent {
            return;
        }
        if self.side == 1 {
            line.look_at_end();
        }
        let lane = &mut line.lanes[self.side];
        lane.ends = Some((Instant::now() + delay).max(lane.last.unwrap_or_else(Instant::now)));
        if let Some(reader) = lane.reader.take() {
            reader.wake();
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.end();
        let mut line = self.line.lock();
        // the reader is gone, so wake a writer that is blocked on the window
        let lane = &mut line.lanes[1 - self.side];
        lane.deserted = true;
        if let Some(writer) = lane.writer.take() {
            writer.wake();
        }
    }
}
