//! One connection in memory: it takes its time, breaks, or goes silent.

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

/// Bytes on their way in one direction; who writes more waits.
const WINDOW: usize = 256 * 1024;

/// How long bytes are on their way, in microseconds.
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

/// What is wrong with how the broker treats connections.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// The broker is on its way out, or gone: it owes nobody an answer.
    pub(crate) is_down: AtomicBool,
    pub(crate) complaints: Mutex<Vec<String>>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Lane {
    /// What is on its way, and when each piece is there.
    pieces: VecDeque<(Instant, Bytes)>,
    held: usize,
    last: Option<Instant>,
    /// When the end of the stream is there, if who writes has said so.
    ends: Option<Instant>,
    /// What is written gets lost from now on.
    silent: bool,
    /// Nobody reads any more.
    deserted: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// A connection between two ends.
#[derive(Debug)]
struct Line {
    lanes: [Lane; 2],
    /// Who connected, and to whom.
    places: [Place; 2],
    delay: Delay,
    cuts: Arc<Cuts>,
    broken: bool,
    trace: Trace,
    wire: Wire,
    watch: Arc<Watch>,
}

impl Line {
    /// Looks at what one side has written, which is there at `at`.
    fn look(&mut self, side: usize, bytes: &[u8], at: Instant) {
        if side == 0 {
            self.wire.asked(bytes, at);
        } else if let Some(wrong) = self.wire.answered(bytes) {
            self.watch.complaints.lock().push(format!("{}: {wrong}", moment()));
        }
    }

    /// The broker says that it writes no more, though a client waits.
    fn look_at_end(&self) {
        let client_is_there = self.lanes[0].ends.is_none() && !self.lanes[1].deserted;
        let is_down = self.broken || self.watch.is_down.load(Ordering::Relaxed);
        let open = self.wire.open();
        if open > 0 && client_is_there && !is_down {
            let [from, to] = self.places;
            let complaint = format!(
                "{}: {to} closes a connection on which {open} requests of {from} wait",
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
    /// The lane it writes to; it reads the other.
    side: usize,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "End({})", self.side)
    }
}

/// What can be done to a connection from outside.
#[derive(Clone, Debug)]
pub(crate) struct Handle(Arc<Mutex<Line>>);

impl Handle {
    /// Both ends are told that the other has gone away.
    pub(crate) fn reset(&self) {
        let mut line = self.0.lock();
        line.broken = true;
        line.wake();
    }

    /// Nothing that the broker writes arrives any more, or that either side does; nobody is told.
    pub(crate) fn silence(&self) {
        let first = usize::from(random().is_multiple_of(2));
        self.0.lock().lanes.iter_mut().skip(first).for_each(|lane| lane.silent = true);
    }

    /// One of the two machines has no power any more: nobody tells the other.
    pub(crate) fn forsake(&self) {
        self.0.lock().lanes.iter_mut().for_each(|lane| lane.silent = true);
    }

    /// Whether a machine is at one of its ends.
    pub(crate) fn touches(&self, place: Place) -> bool {
        self.0.lock().places.contains(&place)
    }

    pub(crate) fn is_over(&self) -> bool {
        let line = self.0.lock();
        line.broken || Arc::strong_count(&self.0) == 1
    }
}

/// What a connection is made of.
pub(crate) struct Parts {
    /// Who connects, and to whom.
    pub(crate) places: [Place; 2],
    pub(crate) delay: Delay,
    pub(crate) cuts: Arc<Cuts>,
    pub(crate) watch: Arc<Watch>,
    pub(crate) trace: Trace,
}

/// Makes a connection: the end of who connects, the other one, and a handle.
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
        // what was written first arrives first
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
    /// Says that nothing more is written.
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
        // nobody reads any more: who writes must not wait for room
        let lane = &mut line.lanes[1 - self.side];
        lane.deserted = true;
        if let Some(writer) = lane.writer.take() {
            writer.wake();
        }
    }
}
