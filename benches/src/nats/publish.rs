//! Publish benchmark: each message is a separate publish, acknowledged with its stream sequence
//! number.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::client::Client;
use super::publisher::{Task, publisher};
use super::streams::{RunStreams, StreamOptions};
use crate::batch;
use crate::clock::Window;
use crate::error::BenchError;
use crate::fleet::Fleet;
use crate::histogram::as_f64;
use crate::live::Unit;
use crate::options::{Common, TimeOptions};
use crate::produce::Plan;
use crate::report::Report;
use crate::run::{Observed, Run, run_fleet};
use crate::stop::Stop;
use crate::usage::Work;

/// Benchmark publishing to JetStream: throughput, latency and the server's cost per message.
///
/// Each message is one publish, acknowledged once it is written to the stream's file (without
/// fsync, like Kafka's acks=1). Latency is per publish, from when an in-flight slot was free or,
/// with --rate, from the scheduled send time. At the end, the streams' message counts are checked
/// against the acknowledgements.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct PublishOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub streams: StreamOptions,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub time: TimeOptions,
    /// Message size in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100)]
    pub record_size: usize,
    /// Number of connections, one bench actor each
    #[arg(long, value_name = "N", default_value_t = 4)]
    pub connections: usize,
    /// Maximum unacknowledged messages per connection
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub in_flight: usize,
    /// Messages per second, sent on a fixed schedule (open loop); 0 sends as fast as possible
    /// (closed loop)
    #[arg(long, visible_alias = "throughput", value_name = "N", default_value_t = 0.0)]
    pub rate: f64,
    /// Header to add to each message; can be repeated
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = header)]
    pub headers: Vec<(String, String)>,
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected key=value")?;
    if key.is_empty() || key.contains([':', '\r', '\n']) || value.contains(['\r', '\n']) {
        return Err("a header must be a single line, with a non-empty key that has no colon");
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// The maximum message size: no server accepts more than 64 MB.
const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024 - 1024;

/// Rejects message sizes that no server accepts.
pub(super) fn check_size(record_size: usize) -> Result<(), BenchError> {
    if record_size <= MAX_MESSAGE_BYTES {
        return Ok(());
    }
    Err(BenchError::options("message too large: NATS servers accept at most 64 MB"))
}

impl PublishOptions {
    fn check(&self) -> Result<(), BenchError> {
        self.time.check()?;
        check_size(self.record_size)?;
        if self.connections == 0 || self.in_flight == 0 {
            return Err(BenchError::options("--connections and --in-flight must be at least 1"));
        }
        if !(0.0..1e12).contains(&self.rate) {
            return Err(BenchError::options("--rate must not be negative"));
        }
        Ok(())
    }
}

/// Builds the load settings that all publishers share. The Kafka-specific fields `version` and
/// `acks` are unused.
pub(super) fn plan(in_flight: usize, connections: usize, rate: f64, window: Window) -> Arc<Plan> {
    Arc::new(Plan {
        version: 0,
        acks: 1,
        in_flight,
        connections: u64::try_from(connections).unwrap_or(u64::MAX),
        interval: if rate > 0.0 { 1e9 / rate } else { 0.0 },
        window: Arc::new(window),
    })
}

/// Creates the workload of each connection, assigning the streams round-robin.
pub(super) fn tasks(
    address: &str,
    streams: &[String],
    connections: usize,
    size: usize,
    headers: &[(String, String)],
    quota: Option<u64>,
) -> Vec<Arc<Task>> {
    let payload = batch::random_bytes(size);
    let count = u64::try_from(connections).unwrap_or(u64::MAX);
    let turns = streams.iter().cycle().take(connections).zip(0_u64..);
    let task = |(stream, index): (&String, u64)| {
        Arc::new(Task {
            address: address.to_owned(),
            index,
            stream: stream.clone(),
            payload: payload.clone(),
            headers: headers.to_vec(),
            quota: quota.map_or(u64::MAX, |all| all / count + u64::from(index < all % count)),
            sent: AtomicU64::new(u64::MAX),
        })
    };
    turns.map(task).collect()
}

/// Starts one publisher actor per entry of `tasks`, and measures the load that they send at the
/// rate and for the duration in `plan`.
pub(super) async fn drive(
    plan: &Arc<Plan>,
    tasks: &[Arc<Task>],
    common: &Common,
    stop: &Stop,
) -> Result<Run, BenchError> {
    let fleet = Fleet::start(common.threads);
    let mut publishers = Vec::with_capacity(tasks.len());
    for (index, task) in tasks.iter().enumerate() {
        let (plan, task) = (Arc::clone(plan), Arc::clone(task));
        publishers.push(fleet.spawn(index, move |recorder| publisher(plan, task, recorder)));
    }
    let bytes = tasks.first().map_or(0.0, |task| task.payload.len() as f64);
    let unit = Unit::Requests { messages: 1.0, bytes };
    run_fleet(fleet, publishers, &plan.window, common.pid, stop, unit).await
}

/// Runs the publish benchmark.
pub(super) async fn run(options: &PublishOptions, stop: &Stop) -> Result<Report, BenchError> {
    options.check()?;
    let mut client = Client::connect(&options.common.bootstrap_server).await?;
    let streams = RunStreams::open(&mut client, &options.streams).await?;
    let result = measured(options, stop, &mut client, &streams).await;
    let closed = streams.close(&mut client).await;
    let report = result?;
    closed.map(|()| report)
}

async fn measured(
    options: &PublishOptions,
    stop: &Stop,
    client: &mut Client,
    streams: &RunStreams,
) -> Result<Report, BenchError> {
    let before = streams.messages(client).await?;
    let (common, connections) = (&options.common, options.connections);
    let tasks = tasks(
        &common.bootstrap_server,
        &streams.names,
        connections,
        options.record_size,
        &options.headers,
        None,
    );
    let window = Window::new(options.time.warmup, options.time.seconds);
    let plan = plan(options.in_flight, connections, options.rate, window);
    let run = drive(&plan, &tasks, common, stop).await?;
    let Observed { used: Some(used), .. } = run.observed else {
        return Err(run.observed.failed.unwrap_or(BenchError::Interrupted));
    };
    let counts = &run.observed.total;
    let (seconds, messages) = (plan.window.seconds().max(1e-9), as_f64(counts.counted));
    let megabytes = messages * options.record_size as f64 / 1e6;
    let mut report = Report::new("produce");
    report.set("protocol", "nats");
    report.number("secs", seconds);
    report.number("msgs_per_s", messages / seconds);
    report.number("mb_per_s", megabytes / seconds);
    report.set("req_bytes", tasks.first().map_or(0, |task| task.frame("").len()));
    report.latencies("lat_us", &run.latencies.0);
    if options.rate > 0.0 {
        report.set("send_lag_us", run.latencies.1.to_json());
        report.set("behind_reqs", counts.behind);
    }
    used.write(report.fields(), Work { messages, megabytes, requests: messages });
    run.observed.write(&mut report, stop);
    streams.verify_stored(client, before, counts, &mut report).await?;
    Ok(report)
}
