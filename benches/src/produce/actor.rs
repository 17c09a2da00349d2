//! The producer actor: one connection that sends pre-encoded requests with vectored writes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::IoSlice;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context as TaskContext, Poll};

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::plan::{Plan, Share};
use crate::clock::{Pacer, now};
use crate::error::BenchError;
use crate::fleet::SharedRecorder;
use crate::generator::Generator;
use crate::wire::{self, Frame};

/// The maximum number of slices per vectored write.
const VECTOR: usize = 64;
/// The size of the receive buffer for responses.
const INBOX: usize = 64 * 1024;
const WHAT: &str = "Produce";

/// The bench actor that sends one connection's share of the requests.
pub(crate) fn producer(plan: Arc<Plan>, share: Arc<Share>, recorder: SharedRecorder) -> Generator {
    Generator::new(async move {
        let stream = wire::connect(&share.address).await?;
        let mut pipe = Pipe::new(stream, plan, share, recorder)?;
        Ok(async move {
            crate::clock::sleep_until(pipe.plan.window.start()).await;
            let outcome = poll_fn(|cx| pipe.poll_run(cx)).await;
            pipe.close();
            outcome
        })
    })
}

/// A request that is being written.
#[derive(Clone, Copy, Debug)]
struct QueuedRequest {
    frame: usize,
    due: u64,
}

/// A connection and its in-flight requests.
struct Pipe {
    stream: wire::Stream,
    plan: Arc<Plan>,
    share: Arc<Share>,
    recorder: SharedRecorder,
    pacer: Option<Pacer>,
    /// The requests that are not completely written yet.
    out: VecDeque<QueuedRequest>,
    /// The number of bytes already written of the first request in `out`.
    written: usize,
    /// The scheduled send time and correlation id of each request that awaits a response.
    in_flight: VecDeque<(u64, i32)>,
    inbox: Box<[u8]>,
    filled: usize,
    next_frame: usize,
    sent: u64,
}

impl Pipe {
    fn new(
        stream: wire::Stream,
        plan: Arc<Plan>,
        share: Arc<Share>,
        recorder: SharedRecorder,
    ) -> Result<Self, BenchError> {
        let pacer = if plan.interval > 0.0 {
            Some(Pacer::new().map_err(BenchError::system("timer"))?)
        } else {
            None
        };
        Ok(Self {
            stream,
            pacer,
            out: VecDeque::new(),
            written: 0,
            in_flight: VecDeque::new(),
            inbox: vec![0; INBOX].into(),
            filled: 0,
            next_frame: share.first_frame,
            sent: 0,
            plan,
            share,
            recorder,
        })
    }

    /// Reads responses and sends the requests that are due. Returns `Ready` when the run is
    /// complete.
    fn poll_run(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), BenchError>> {
        loop {
            self.receive(cx)?;
            self.send(cx)?;
            let flushed = Pin::new(&mut self.stream).poll_flush(cx);
            let flushed =
                flushed.map_err(|source| BenchError::ConnectionLost { what: WHAT, source })?;
            let over = now() >= self.plan.window.end() || self.sent >= self.share.quota;
            if over && flushed.is_ready() && self.out.is_empty() && self.in_flight.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if over || !self.has_capacity() {
                return Poll::Pending;
            }
            let wake = self.due(self.sent).min(self.plan.window.end());
            let Some(pacer) = &mut self.pacer else { return Poll::Pending };
            match pacer.poll_until(cx, wake) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(outcome) => outcome.map_err(BenchError::system("timer"))?,
            }
        }
    }

    /// Returns the scheduled send time of this connection's request number `k`, when sending at a
    /// fixed rate.
    fn due(&self, k: u64) -> u64 {
        self.plan.due(self.share.index, k)
    }

    fn has_capacity(&self) -> bool {
        let in_flight = if self.plan.acks == 0 { self.out.len() } else { self.in_flight.len() };
        in_flight < self.plan.in_flight
    }

    /// Queues the requests that are due, and writes as much as the socket accepts.
    fn send(&mut self, cx: &mut TaskContext<'_>) -> Result<(), BenchError> {
        loop {
            self.enqueue();
            if self.out.is_empty() || !self.write(cx)? || self.plan.acks != 0 {
                return Ok(());
            }
        }
    }

    fn enqueue(&mut self) {
        let (now, to) = (now(), self.plan.window.end());
        while now < to && self.sent < self.share.quota && self.has_capacity() {
            let due = if self.plan.interval > 0.0 { self.due(self.sent) } else { now };
            if due > now {
                break;
            }
            let frame = self.next_frame;
            self.next_frame = (frame + 1) % self.share.frames.len();
            self.out.push_back(QueuedRequest { frame, due });
            if self.plan.acks != 0 {
                self.in_flight.push_back((due, self.share.frames[frame].correlation));
            }
            if self.plan.interval > 0.0 && now >= self.plan.window.warmup_end() {
                self.recorder.lock().lag.record(due, now);
            }
            self.sent += 1;
        }
    }

    /// Writes queued requests. Returns whether the queue is now empty.
    fn write(&mut self, cx: &mut TaskContext<'_>) -> Result<bool, BenchError> {
        while !self.out.is_empty() {
            let mut slices = [IoSlice::new(&[]); VECTOR];
            let filled = gather(&self.out, &self.share.frames, self.written, &mut slices);
            let stream = Pin::new(&mut self.stream);
            match stream.poll_write_vectored(cx, &slices[..filled]) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Err(source)) => {
                    return Err(BenchError::ConnectionLost { what: WHAT, source });
                }
                Poll::Ready(Ok(length)) => self.advance(length),
            }
        }
        Ok(true)
    }

    /// Marks `length` more bytes as written.
    fn advance(&mut self, length: usize) {
        self.written += length;
        while let Some(first) = self.out.front() {
            let whole = self.share.frames[first.frame].length;
            if self.written < whole {
                break;
            }
            self.written -= whole;
            if self.plan.acks == 0 {
                // with acks=0 there is no response, so a request completes once it is written
                self.plan.complete(&self.recorder, first.due, now(), 0);
            }
            self.out.pop_front();
        }
    }

    fn receive(&mut self, cx: &mut TaskContext<'_>) -> Result<(), BenchError> {
        loop {
            let mut room = ReadBuf::new(&mut self.inbox[self.filled..]);
            match Pin::new(&mut self.stream).poll_read(cx, &mut room) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(source)) => {
                    return Err(BenchError::ConnectionLost { what: WHAT, source });
                }
                Poll::Ready(Ok(())) => {}
            }
            match room.filled().len() {
                0 => return Err(BenchError::Closed { what: WHAT }),
                length => self.filled += length,
            }
            self.handle_responses()?;
        }
    }

    /// Consumes the complete responses at the front of the receive buffer.
    fn handle_responses(&mut self) -> Result<(), BenchError> {
        const MALFORMED: BenchError = BenchError::Malformed { api: WHAT };
        let now = now();
        let mut rest = &self.inbox[..self.filled];
        let mut taken = 0;
        while rest.len() >= 4 {
            let mut body = rest;
            let length = usize::try_from(body.get_i32()).map_err(|_| MALFORMED)?;
            if length > INBOX - 4 {
                return Err(MALFORMED);
            }
            let Some(response) = body.get(..length) else { break };
            let (correlation, code) =
                wire::parse_produce_response(self.plan.version, response).map_err(|_| MALFORMED)?;
            let (due, expected) = self.in_flight.pop_front().ok_or(MALFORMED)?;
            if correlation != expected {
                return Err(MALFORMED);
            }
            self.plan.complete(&self.recorder, due, now, code);
            taken += 4 + length;
            rest = &rest[4 + length..];
        }
        self.inbox.copy_within(taken..self.filled, 0);
        self.filled -= taken;
        Ok(())
    }

    /// Records the totals that are known only at the end of the run.
    fn close(&self) {
        self.share.sent.store(self.sent, Ordering::Release);
        let mut recorder = self.recorder.lock();
        recorder.counts.sent += self.sent;
        recorder.counts.behind += self.plan.behind(self.share.index, self.sent);
    }
}

/// Fills `slices` with the bytes to write next, and returns the number of slices used.
fn gather<'a>(
    out: &VecDeque<QueuedRequest>,
    frames: &'a [Frame],
    mut skip: usize,
    slices: &mut [IoSlice<'a>; VECTOR],
) -> usize {
    let mut filled = 0;
    for chunk in out.iter().flat_map(|leaving| &frames[leaving.frame].chunks) {
        if skip >= chunk.len() {
            skip -= chunk.len();
            continue;
        }
        let Some(slice) = slices.get_mut(filled) else { break };
        *slice = IoSlice::new(&chunk[skip..]);
        skip = 0;
        filled += 1;
    }
    filled
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_partial_request_write_resumes() {
        let batch = Bytes::from(vec![9; 10]);
        let frames = wire::frames(7, "t", &[0, 1], 1, 1, &batch);
        let whole: Vec<u8> = [frames[0].chunks.concat(), frames[1].chunks.concat()].concat();
        let out = VecDeque::from([
            QueuedRequest { frame: 0, due: 0 },
            QueuedRequest { frame: 1, due: 0 },
        ]);
        for skip in 0..frames[0].length {
            let mut slices = [IoSlice::new(&[]); VECTOR];
            let filled = gather(&out, &frames, skip, &mut slices);
            let bytes: Vec<u8> = slices[..filled].iter().flat_map(|s| s.to_vec()).collect();
            assert_eq!(bytes, whole[skip..]);
        }
    }
}
