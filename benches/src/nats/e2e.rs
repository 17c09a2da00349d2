//! End-to-end latency: from a message's scheduled send time until a consumer receives it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::client::{self, Client};
use super::publish;
use super::publisher::{Task, publisher};
use super::puller::{Pulls, sequence};
use super::streams::{RunStreams, StreamOptions};
use crate::clock::{SECOND, Window, now};
use crate::error::BenchError;
use crate::fleet::{CONSUMER_GRACE, SharedRecorder};
use crate::generator::Generator;
use crate::options::{Common, TimeOptions};
use crate::pairs::{self, Pairs};
use crate::produce::Plan;
use crate::report::Report;
use crate::stop::Stop;

/// Benchmark end-to-end latency on JetStream: from a message's scheduled send time until a consumer
/// receives it.
///
/// Runs pairs of a publisher, which sends messages at a fixed rate, and a pull consumer, which
/// long-polls for them. Each pair has its own stream.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct NatsE2eOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    /// Number of publisher and consumer pairs, one stream each
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub pairs: u16,
    /// Messages per second, across all pairs
    #[arg(long, visible_alias = "throughput", value_name = "N", default_value_t = 1000.0)]
    pub rate: f64,
    /// Message size in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100)]
    pub record_size: usize,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub time: TimeOptions,
}

/// The maximum number of unacknowledged messages per publisher.
const IN_FLIGHT: usize = 10_000;
/// The number of messages requested per pull.
const BATCH: u64 = 500;

/// The actor that consumes the messages that one publisher sends to its stream, and records their
/// latency.
fn tailer(tail: Tail) -> Generator {
    Generator::new(async move {
        let buffer = tail.task.payload.len().saturating_add(65_536);
        let mut client = Client::with_buffer(&tail.task.address, buffer).await?;
        client.create_consumer(&tail.task.stream, CONSUMER, tail.first).await?;
        Ok(tail.read(client))
    })
}

/// The name of the consumer; each stream has one.
const CONSUMER: &str = "ottla-tail";

struct Tail {
    plan: Arc<Plan>,
    task: Arc<Task>,
    /// The sequence number of the publisher's first message.
    first: u64,
    recorder: SharedRecorder,
}

impl Tail {
    /// Whether the publisher is still sending or has sent messages that have not arrived yet. False
    /// after the deadline, so that a lost message cannot block the run.
    fn expects_more(&self, next: u64) -> bool {
        next - self.first < self.task.sent.load(Ordering::Acquire) && now() < self.deadline()
    }

    fn deadline(&self) -> u64 {
        self.plan.window.end() + CONSUMER_GRACE
    }

    async fn read(self, mut client: Client) -> Result<(), BenchError> {
        let reply = client.subscribe().await?;
        let stands = self.deadline().saturating_sub(now()) / SECOND + 60;
        let mut pulls = Pulls::new(&self.task.stream, self.first, u64::MAX - 1);
        while self.expects_more(pulls.next) {
            // keep two pulls outstanding, so that the server always has one to serve
            while let Some(batch) = pulls.next_pull(BATCH, 2, now()) {
                let request = client::pull(&self.task.stream, CONSUMER, &reply, batch, stands);
                client.link.send(&request).await?;
            }
            let before = pulls.next;
            // wait only briefly and then recheck `expects_more`: the measurement may have ended
            // early, or the awaited message may be lost
            let waited = tokio::time::timeout(TICK, client.link.message());
            let Ok(message) = waited.await else { continue };
            let mut message = Some(message?);
            while let Some(present) = message {
                if let Some(sequence) = sequence(&client, &present)? {
                    pulls.take(sequence)?;
                }
                message = client.link.buffered_message().await?;
            }
            self.record_latencies(before, pulls.next, now());
        }
        Ok(())
    }

    /// Records the latency of the messages with sequence numbers `before..next`, all received at
    /// time `at`. The publisher sends on a fixed schedule, so a sequence number determines the
    /// scheduled send time.
    fn record_latencies(&self, before: u64, next: u64, at: u64) {
        let mut recorder = self.recorder.lock();
        recorder.counts.completed += 1;
        for sequence in before..next {
            let due = self.plan.due(self.task.index, sequence - self.first);
            recorder.counts.messages += 1;
            recorder.recent.record(due, at);
            if self.plan.window.contains(due) {
                recorder.latencies.record(due, at);
            }
        }
    }
}

/// How often an idle consumer checks whether more messages are expected.
const TICK: std::time::Duration = std::time::Duration::from_millis(100);

/// Runs the end-to-end latency benchmark.
pub(super) async fn run(options: &NatsE2eOptions, stop: &Stop) -> Result<Report, BenchError> {
    options.time.check()?;
    publish::check_size(options.record_size)?;
    pairs::check(options.pairs, options.rate)?;
    let mut client = Client::connect(&options.common.bootstrap_server).await?;
    let own = StreamOptions { stream: None, streams: options.pairs, keep: false };
    let streams = RunStreams::open(&mut client, &own).await?;
    let result = measured(options, stop, &streams).await;
    let closed = streams.close(&mut client).await;
    let report = result?;
    closed.map(|()| report)
}

async fn measured(
    options: &NatsE2eOptions,
    stop: &Stop,
    streams: &RunStreams,
) -> Result<Report, BenchError> {
    let pairs = streams.names.len();
    let address = &options.common.bootstrap_server;
    let tasks = publish::tasks(address, &streams.names, pairs, options.record_size, &[], None);
    let window = Window::new(options.time.warmup, options.time.seconds);
    let plan = publish::plan(IN_FLIGHT, pairs, options.rate, window);
    let mut pairs = Pairs::start(options.common.threads);
    for task in &tasks {
        let (of, to_send) = (Arc::clone(&plan), Arc::clone(task));
        let (to_read, task) = (Arc::clone(&plan), Arc::clone(task));
        pairs.add(
            move |recorder| publisher(of, to_send, recorder),
            // the streams are new, so the publisher's first message has sequence number 1
            move |recorder| tailer(Tail { plan: to_read, task, first: 1, recorder }),
        );
    }
    let mut report = pairs.run(&plan.window, &options.common, options.record_size, stop).await?;
    report.set("protocol", "nats");
    Ok(report)
}
