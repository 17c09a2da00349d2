//! The puller actor: one connection with its own consumer, which reads a stream from start to end
//! repeatedly.

use std::collections::VecDeque;
use std::sync::Arc;

use super::client::{self, Client};
use super::link::WHAT;
use super::protocol::{self, Message};
use crate::clock::{SECOND, Window, now};
use crate::error::BenchError;
use crate::fleet::SharedRecorder;
use crate::generator::Generator;

/// The settings shared by all consuming actors.
#[derive(Debug)]
pub(super) struct PullPlan {
    pub(super) address: String,
    /// The number of messages per pull.
    pub(super) batch: u64,
    /// The number of in-flight pulls per connection.
    pub(super) pulls: usize,
    /// Whether to read to the end of the stream once, instead of repeatedly until the measurement
    /// window ends.
    pub(super) once: bool,
    /// The size of the receive buffer in bytes.
    pub(super) buffer: usize,
    pub(super) window: Arc<Window>,
}

/// The sequence range to read from a stream.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) index: usize,
    pub(super) stream: String,
    pub(super) first: u64,
    pub(super) last: u64,
}

/// The bench actor that reads one stream.
pub(super) fn puller(plan: Arc<PullPlan>, span: Span, recorder: SharedRecorder) -> Generator {
    Generator::new(async move {
        let mut client = Client::with_buffer(&plan.address, plan.buffer).await?;
        Ok(async move {
            let reply = client.subscribe().await?;
            crate::clock::sleep_until(plan.window.start()).await;
            let mut round = 0;
            while now() < plan.window.end() {
                let consumer = format!("ottla-{}-{}-{round}", std::process::id(), span.index);
                client.create_consumer(&span.stream, &consumer, span.first).await?;
                let pulls = Pulls::new(&span.stream, span.first, span.last);
                let read = read(&plan, &mut client, pulls, &consumer, &reply, &recorder).await;
                client.delete_consumer(&span.stream, &consumer).await?;
                read?;
                round += 1;
                if plan.once {
                    break;
                }
            }
            Ok(())
        })
    })
}

/// Tracks one consumer's in-flight pulls and its next expected message.
#[derive(Debug)]
pub(super) struct Pulls {
    stream: String,
    /// The next expected sequence number.
    pub(super) next: u64,
    last: u64,
    /// The number of messages not requested yet.
    unrequested: u64,
    /// The outstanding message count and the send time of each in-flight pull.
    in_flight: VecDeque<(u64, u64)>,
}

impl Pulls {
    /// Creates a tracker for the messages `next` to `last`.
    pub(super) fn new(stream: &str, next: u64, last: u64) -> Self {
        let unrequested = (last + 1).saturating_sub(next);
        Self { stream: stream.to_owned(), next, last, unrequested, in_flight: VecDeque::new() }
    }

    /// Whether more messages are expected.
    pub(super) fn expects_more(&self) -> bool {
        self.next <= self.last
    }

    /// Registers a pull request sent at `now` and returns how many messages to ask for, at most
    /// `batch`. Returns `None` if all messages are already requested or `pulls` requests are in
    /// flight.
    pub(super) fn next_pull(&mut self, batch: u64, pulls: usize, now: u64) -> Option<u64> {
        let batch = batch.min(self.unrequested);
        if batch == 0 || self.in_flight.len() >= pulls {
            return None;
        }
        self.unrequested -= batch;
        self.in_flight.push_back((batch, now));
        Some(batch)
    }

    /// Checks that `sequence` is the next expected message and counts it. If it is the last message
    /// of a pull request, returns the time at which that request was sent.
    pub(super) fn take(&mut self, sequence: u64) -> Result<Option<u64>, BenchError> {
        if sequence != self.next {
            let (stream, next) = (&self.stream, self.next);
            let what = format!("{stream}: received message {sequence}, expected {next}");
            return Err(BenchError::DataMismatch { what });
        }
        let (left, begun) =
            self.in_flight.front_mut().ok_or(BenchError::Malformed { api: WHAT })?;
        self.next += 1;
        *left -= 1;
        let begun = *begun;
        if *left > 0 {
            return Ok(None);
        }
        self.in_flight.pop_front();
        Ok(Some(begun))
    }
}

/// Returns the sequence number of a pulled message, or `None` if the message belongs to another
/// subscription.
pub(super) fn sequence(client: &Client, message: &Message) -> Result<Option<u64>, BenchError> {
    let inbox = &client.link.inbox;
    if message.subscription != client::MESSAGES {
        return Ok(None);
    }
    inbox.check_status("pull", message)?;
    let sequence = protocol::delivered(inbox.part(&message.reply));
    sequence.map(Some).ok_or(BenchError::Malformed { api: WHAT })
}

async fn read(
    plan: &PullPlan,
    client: &mut Client,
    mut pulls: Pulls,
    consumer: &str,
    reply: &str,
    recorder: &SharedRecorder,
) -> Result<(), BenchError> {
    let stands = (plan.window.end().saturating_sub(now()) / SECOND).max(1) + 60;
    let mut requests = Vec::new();
    while pulls.expects_more() && now() < plan.window.end() {
        while let Some(batch) = pulls.next_pull(plan.batch, plan.pulls, now()) {
            let stream = &pulls.stream;
            requests.append(&mut client::pull(stream, consumer, reply, batch, stands));
        }
        if !requests.is_empty() {
            client.link.send(&requests).await?;
            requests.clear();
        }
        let (mut messages, mut bytes, mut wire) = (0_u64, 0, 0);
        let mut ended = Vec::new();
        let mut message = Some(client.link.message().await?);
        while let Some(present) = message {
            if let Some(sequence) = sequence(client, &present)? {
                ended.extend(pulls.take(sequence)?);
                messages += 1;
                bytes += present.payload.len() as u64;
                wire += present.payload.end as u64 + 2;
            }
            message = client.link.buffered_message().await?;
        }
        let at = now();
        let mut recorder = recorder.lock();
        for begun in ended {
            recorder.recent.record(begun, at);
            if begun >= plan.window.warmup_end() {
                recorder.latencies.record(begun, at);
            }
            recorder.counts.completed += 1;
        }
        recorder.counts.messages += messages;
        recorder.counts.bytes += bytes;
        recorder.counts.wire += wire;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pulls_do_not_exceed_the_stream_length() {
        let mut pulls = Pulls::new("s", 11, 35);
        assert_eq!(pulls.next_pull(10, 2, 1), Some(10));
        assert_eq!(pulls.next_pull(10, 2, 2), Some(10));
        assert_eq!(pulls.next_pull(10, 2, 3), None, "two pulls are in flight");
        for sequence in 11..20 {
            assert_eq!(pulls.take(sequence).unwrap(), None);
        }
        assert_eq!(pulls.take(20).unwrap(), Some(1), "the first pull is complete");
        assert_eq!(pulls.next_pull(10, 2, 4), Some(5), "only up to the last message");
        for sequence in 21..=35 {
            pulls.take(sequence).unwrap();
        }
        assert!(!pulls.expects_more());
        assert_eq!(pulls.next_pull(10, 2, 5), None);
    }

    #[test]
    fn gaps_duplicates_and_unrequested_messages_are_detected() {
        let mut pulls = Pulls::new("s", 1, 100);
        assert!(pulls.take(1).is_err(), "no pull is in flight");
        pulls.next_pull(100, 1, 0);
        pulls.take(1).unwrap();
        assert!(pulls.take(1).is_err(), "1 is a duplicate");
        assert!(pulls.take(3).is_err(), "2 is missing");
        pulls.take(2).unwrap();
    }
}
