//! The publisher actor: one connection that repeatedly sends the same message and counts the
//! acknowledgements, which arrive in send order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context as TaskContext, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::client::Client;
use super::link::{Inbox, WHAT, server_error};
use super::protocol::{self, Message, Operation};
use crate::clock::{Pacer, now};
use crate::error::BenchError;
use crate::fleet::SharedRecorder;
use crate::generator::Generator;
use crate::produce::Plan;

/// The approximate number of bytes per socket write.
const BLOCK: usize = 64 * 1024;
/// The size of the receive buffer for acknowledgements.
const INBOX: usize = 64 * 1024;

/// The workload of one connection.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) address: String,
    pub(super) index: u64,
    pub(super) stream: String,
    pub(super) payload: Bytes,
    pub(super) headers: Vec<(String, String)>,
    /// The maximum number of messages to send.
    pub(super) quota: u64,
    /// The number of messages sent; `u64::MAX` until the publisher has finished.
    pub(super) sent: AtomicU64,
}

impl Task {
    /// Encodes the publish operation, to be acknowledged on the subject `reply`.
    pub(super) fn frame(&self, reply: &str) -> Vec<u8> {
        protocol::publish(&self.stream, reply, &self.headers, &self.payload)
    }
}

/// The actor that publishes messages to one stream over one connection.
pub(super) fn publisher(plan: Arc<Plan>, task: Arc<Task>, recorder: SharedRecorder) -> Generator {
    Generator::new(async move {
        let mut client = Client::with_buffer(&task.address, INBOX).await?;
        let reply = client.subscribe().await?;
        // The ping makes the server register the subscription before the first acknowledgement.
        client.ping().await?;
        let (stream, inbox) = client.link.into_parts();
        let mut pipe = Pipe::new(stream, inbox, plan, task, &reply, recorder)?;
        Ok(async move {
            crate::clock::sleep_until(pipe.plan.window.start()).await;
            let outcome = poll_fn(|cx| pipe.poll_run(cx)).await;
            pipe.close();
            outcome
        })
    })
}

/// The send buffer: copies of one message, with PONG responses inserted between messages.
#[derive(Debug)]
struct SendBuffer {
    /// As many copies of the message as fit in one write.
    block: Vec<u8>,
    frame: usize,
    /// The number of message bytes not sent yet.
    unsent: usize,
    /// The number of bytes of the current message already sent.
    phase: usize,
    /// The PONG responses to send before the next message.
    pongs: Vec<u8>,
}

impl SendBuffer {
    fn new(frame: &[u8]) -> Self {
        let copies = (BLOCK / frame.len().max(1)).max(1);
        let block = frame.repeat(copies);
        Self { block, frame: frame.len(), unsent: 0, phase: 0, pongs: Vec::new() }
    }

    /// Returns the bytes to send next; empty if there are none.
    fn next(&self) -> &[u8] {
        if self.pongs.is_empty() {
            let end = (self.phase + self.unsent).min(self.block.len());
            return self.block.get(self.phase..end).unwrap_or_default();
        }
        if self.phase == 0 {
            return &self.pongs;
        }
        // finish only the current message, so that the PONG responses can follow
        self.block.get(self.phase..self.frame).unwrap_or_default()
    }

    /// Marks `length` bytes as sent.
    fn advance(&mut self, length: usize) {
        if self.phase == 0 && !self.pongs.is_empty() {
            self.pongs.drain(..length.min(self.pongs.len()));
        } else {
            self.unsent = self.unsent.saturating_sub(length);
            self.phase = (self.phase + length) % self.frame.max(1);
        }
    }
}

/// A connection and its in-flight messages.
struct Pipe {
    stream: TcpStream,
    inbox: Inbox,
    plan: Arc<Plan>,
    task: Arc<Task>,
    recorder: SharedRecorder,
    pacer: Option<Pacer>,
    out: SendBuffer,
    /// The scheduled send time of each unacknowledged message.
    in_flight: VecDeque<u64>,
    /// The most recently acknowledged sequence number.
    last: u64,
    sent: u64,
}

impl Pipe {
    fn new(
        stream: TcpStream,
        inbox: Inbox,
        plan: Arc<Plan>,
        task: Arc<Task>,
        reply: &str,
        recorder: SharedRecorder,
    ) -> Result<Self, BenchError> {
        let pacer = if plan.interval > 0.0 {
            Some(Pacer::new().map_err(BenchError::system("timer"))?)
        } else {
            None
        };
        let out = SendBuffer::new(&task.frame(reply));
        let in_flight = VecDeque::new();
        Ok(Self { stream, inbox, plan, task, recorder, pacer, out, in_flight, last: 0, sent: 0 })
    }

    /// Reads acknowledgements and sends the messages that are due. Returns `Ready` when the run is
    /// complete.
    fn poll_run(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), BenchError>> {
        loop {
            self.receive(cx)?;
            self.enqueue();
            self.write(cx)?;
            let over = now() >= self.plan.window.end() || self.sent >= self.task.quota;
            if over && self.in_flight.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if over || !self.has_capacity() {
                return Poll::Pending;
            }
            let due = self.plan.due(self.task.index, self.sent);
            let wake = due.min(self.plan.window.end());
            let Some(pacer) = &mut self.pacer else { return Poll::Pending };
            match pacer.poll_until(cx, wake) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(outcome) => outcome.map_err(BenchError::system("timer"))?,
            }
        }
    }

    fn has_capacity(&self) -> bool {
        self.in_flight.len() < self.plan.in_flight
    }

    fn enqueue(&mut self) {
        let (now, to) = (now(), self.plan.window.end());
        let open = self.plan.interval > 0.0;
        while now < to && self.sent < self.task.quota && self.has_capacity() {
            let due = if open { self.plan.due(self.task.index, self.sent) } else { now };
            if due > now {
                break;
            }
            if open && now >= self.plan.window.warmup_end() {
                self.recorder.lock().lag.record(due, now);
            }
            self.in_flight.push_back(due);
            self.out.unsent += self.out.frame;
            self.sent += 1;
        }
    }

    fn write(&mut self, cx: &mut TaskContext<'_>) -> Result<(), BenchError> {
        loop {
            let next = self.out.next();
            if next.is_empty() {
                return Ok(());
            }
            match Pin::new(&mut self.stream).poll_write(cx, next) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(source)) => {
                    return Err(BenchError::ConnectionLost { what: WHAT, source });
                }
                Poll::Ready(Ok(length)) => self.out.advance(length),
            }
        }
    }

    fn receive(&mut self, cx: &mut TaskContext<'_>) -> Result<(), BenchError> {
        loop {
            let mut room = ReadBuf::new(self.inbox.free_space());
            match Pin::new(&mut self.stream).poll_read(cx, &mut room) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(source)) => {
                    return Err(BenchError::ConnectionLost { what: WHAT, source });
                }
                Poll::Ready(Ok(())) => {}
            }
            match room.filled().len() {
                0 => return Err(BenchError::Closed { what: WHAT }),
                length => self.inbox.filled(length),
            }
            let now = now();
            while let Some(operation) = self.inbox.take()? {
                match operation {
                    Operation::Message(message) => self.acknowledged(&message, now)?,
                    Operation::Ping => self.out.pongs.extend_from_slice(b"PONG\r\n"),
                    Operation::Error(reason) => {
                        return Err(server_error(WHAT, &self.inbox.text(&reason)));
                    }
                    Operation::Info(_) | Operation::Pong | Operation::Ok => {}
                }
            }
        }
    }

    /// Handles the acknowledgement of the oldest in-flight message.
    fn acknowledged(&mut self, message: &Message, now: u64) -> Result<(), BenchError> {
        let stream = &self.task.stream;
        let what = || format!("publish to {stream}");
        self.inbox.check_status(&what(), message)?;
        let payload = self.inbox.part(&message.payload);
        let Some(sequence) = protocol::acknowledged(payload) else {
            return Err(server_error(&what(), &String::from_utf8_lossy(payload)));
        };
        if sequence <= self.last {
            let what =
                format!("{stream}: out-of-order ack: message {sequence} after {}", self.last);
            return Err(BenchError::DataMismatch { what });
        }
        self.last = sequence;
        let due = self.in_flight.pop_front().ok_or(BenchError::Malformed { api: WHAT })?;
        self.plan.complete(&self.recorder, due, now, 0);
        Ok(())
    }

    /// Records the totals that are known only at the end of the run.
    fn close(&self) {
        self.task.sent.store(self.sent, Ordering::Release);
        let mut recorder = self.recorder.lock();
        recorder.counts.sent += self.sent;
        recorder.counts.behind += self.plan.behind(self.task.index, self.sent);
    }
}

#[cfg(test)]
#[path = "publisher_tests.rs"]
mod tests;
