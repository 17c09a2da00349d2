//! End-to-end latency: from a record's scheduled send time until a consumer receives it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::batch;
use crate::clock::{Window, now};
use crate::error::BenchError;
use crate::fleet::{CONSUMER_GRACE, SharedRecorder};
use crate::generator::Generator;
use crate::options::{Common, RecordOptions, TimeOptions, TopicOptions};
use crate::pairs::{self, Pairs};
use crate::produce::{self, Plan, Requests, RunTopic, Share, producer};
use crate::report::Report;
use crate::stop::Stop;
use crate::wire::{self, Api, Client, FetchLimits, FetchStream, Fetched, LATEST};

/// Benchmark end-to-end latency: from a record's scheduled send time until a consumer receives it.
///
/// Runs pairs of a producer, which sends single records at a fixed rate, and a fetcher, which
/// long-polls for them. Each pair has its own partition.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct E2eOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    /// Topic name; the topic is created for the run and deleted afterwards
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Keep the topic after the run
    #[arg(long)]
    pub keep: bool,
    /// Number of producer and fetcher pairs, one partition each
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub pairs: u16,
    /// Records per second, across all pairs
    #[arg(long, visible_alias = "throughput", value_name = "N", default_value_t = 1000.0)]
    pub rate: f64,
    /// Size of each record value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100)]
    pub record_size: usize,
    /// Acknowledgements to wait for: 0, 1 or all
    #[arg(long, value_name = "ACKS", default_value = "1", value_parser = crate::options::acks,
          allow_hyphen_values = true)]
    pub acks: i16,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub time: TimeOptions,
}

/// The maximum number of in-flight requests per producer.
const IN_FLIGHT: usize = 10_000;

/// The actor that fetches the records that one producer sends to its partition, and records their
/// latency.
fn tailer(tail: Tail) -> Generator {
    Generator::new(async move {
        let stream = wire::connect(&tail.share.address).await?;
        Ok(tail.read(FetchStream::new(stream, 65_536, false)))
    })
}

struct Tail {
    version: i16,
    topic: String,
    next: i64,
    base: i64,
    plan: Arc<Plan>,
    share: Arc<Share>,
    recorder: SharedRecorder,
}

impl Tail {
    /// Whether the producer is still sending or has sent records that have not arrived yet. False
    /// after the grace period, so that a lost record cannot block the run.
    fn expects_more(&self) -> bool {
        let window = &self.plan.window;
        let had = u64::try_from(self.next - self.base).unwrap_or(0);
        had < self.share.sent.load(Ordering::Acquire) && now() < window.end() + CONSUMER_GRACE
    }

    async fn read(mut self, mut stream: FetchStream) -> Result<(), BenchError> {
        let limits = FetchLimits {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 52_428_800,
            max_partition_bytes: 1_048_576,
        };
        let partition = i32::try_from(self.share.index).unwrap_or(0);
        let mut request = Vec::new();
        while self.expects_more() {
            let positions = std::iter::once((partition, self.next));
            wire::fetch_request(&mut request, self.version, &self.topic, positions, &limits);
            let written = stream.send(&request).await;
            written.map_err(|source| BenchError::ConnectionLost { what: "Fetch", source })?;
            let before = self.next;
            stream.read_response(self.version, &mut |fetched| self.on_fetched(fetched)).await?;
            self.record_latencies(before, now());
        }
        Ok(())
    }

    fn on_fetched(&mut self, fetched: Fetched) -> Result<(), BenchError> {
        match fetched {
            Fetched::Rejected { partition, code } => {
                Err(BenchError::Rejected { what: format!("Fetch of partition {partition}"), code })
            }
            Fetched::Batch { first, last, .. } if first > self.next || last < self.next => {
                let what = format!("received offset {first}, expected {}", self.next);
                Err(BenchError::DataMismatch { what })
            }
            Fetched::Batch { last, .. } => {
                self.next = last + 1;
                Ok(())
            }
        }
    }

    /// Records the latency of the records from offset `before` up to `self.next`, all received at
    /// time `at`. The producer sends on a fixed schedule, so a record's offset determines its
    /// scheduled send time.
    fn record_latencies(&self, before: i64, at: u64) {
        let mut recorder = self.recorder.lock();
        recorder.counts.completed += 1;
        for offset in before..self.next {
            let k = u64::try_from(offset - self.base).unwrap_or(0);
            let due = self.plan.due(self.share.index, k);
            recorder.counts.messages += 1;
            recorder.recent.record(due, at);
            if self.plan.window.contains(due) {
                recorder.latencies.record(due, at);
            }
        }
    }
}

/// Runs the end-to-end latency benchmark.
pub(crate) async fn run(options: &E2eOptions, stop: &Stop) -> Result<Report, BenchError> {
    options.time.check()?;
    pairs::check(options.pairs, options.rate)?;
    let mut client = Client::connect(&options.common.bootstrap_server).await?;
    let topic = TopicOptions {
        topic: options.topic.clone(),
        partitions: options.pairs,
        replication_factor: 1,
        settings: Vec::new(),
        keep: options.keep,
    };
    let work =
        async |client: &mut Client, topic: &RunTopic| measured(options, stop, client, topic).await;
    RunTopic::during(&mut client, &topic, work).await
}

async fn measured(
    options: &E2eOptions,
    stop: &Stop,
    client: &mut Client,
    topic: &RunTopic,
) -> Result<Report, BenchError> {
    let partitions = topic.partitions();
    let base = client.offsets(&topic.topic.name, &partitions, LATEST).await?;
    let records = RecordOptions {
        record_size: options.record_size,
        batch_records: 1,
        compression_type: ottla_wire::record::Compression::None,
    };
    records.check()?;
    let batch = batch::encode(&records, batch::wall_ms());
    let requests = Requests { batch: &batch, acks: options.acks, per_request: 1, quota: None };
    let shares = produce::pairs(client, &topic.topic, &requests).await?;
    let plan = Arc::new(Plan {
        version: client.versions().pick(Api::PRODUCE)?,
        acks: options.acks,
        in_flight: IN_FLIGHT,
        connections: u64::from(options.pairs),
        interval: 1e9 / options.rate,
        window: Arc::new(Window::new(options.time.warmup, options.time.seconds)),
    });
    let version = client.versions().pick(Api::FETCH)?;
    let window = Arc::clone(&plan.window);
    let mut pairs = Pairs::start(options.common.threads);
    for (share, base) in shares.iter().zip(base) {
        let (to_send, to_read) = ((Arc::clone(&plan), Arc::clone(share)), Arc::clone(&plan));
        let (topic, share) = (topic.topic.name.clone(), Arc::clone(share));
        pairs.add(
            move |recorder| producer(to_send.0, to_send.1, recorder),
            move |recorder| {
                tailer(Tail { version, topic, base, plan: to_read, share, recorder, next: base })
            },
        );
    }
    pairs.run(&window, &options.common, options.record_size, stop).await
}
