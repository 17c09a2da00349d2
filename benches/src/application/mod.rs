//! The load of a typical application: a producer library and a consumer group, both at work.

mod actor;

use std::sync::Arc;

use actor::{Application, Role, Shared};
use bytes::Bytes;
use ottla_wire::record::Compression;

use crate::clock::Window;
use crate::error::BenchError;
use crate::fleet::Fleet;
use crate::histogram::as_f64;
use crate::live::Unit;
use crate::options::{Common, TimeOptions, TopicOptions, codec};
use crate::produce::RunTopic;
use crate::report::Report;
use crate::run::run_fleet;
use crate::stop::Stop;
use crate::wire::Client;

/// The number of distinct keys and values.
const EVENTS: usize = 20_000;

/// Benchmark an application: idempotent, keyed JSON events while a consumer group reads them.
///
/// Ottla's client library writes events of about 300 bytes with acks=all, and reads them on a
/// second thread. Reports the producer's latency, including its linger time, and the CPU time per
/// record of the brokers, the producer and the consumer, including the warm-up.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct ApplicationOptions {
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub common: Common,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub topic: TopicOptions,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would show it")]
    pub time: TimeOptions,
    /// Records per second; 0 sends as fast as possible
    #[arg(long, visible_alias = "throughput", value_name = "N", default_value_t = 30_000)]
    pub rate: u32,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    pub compression_type: Compression,
    /// Same as `linger.ms`
    #[arg(long, value_name = "MS", default_value_t = 5)]
    pub linger_ms: u64,
    /// Process ids of the cluster's other local brokers, whose CPU time is added to that of --pid
    #[arg(long, value_name = "PID,PID,…", value_delimiter = ',', requires = "pid")]
    pub other_pids: Vec<u32>,
}

/// Returns keys and values that are the same in every run.
fn events() -> Vec<(Bytes, Bytes)> {
    let mut random = fastrand::Rng::with_seed(1);
    let word = |_| (0..random.usize(3..10)).map(|_| random.lowercase()).collect::<String>();
    let words: Vec<String> = (0..400).map(word).collect();
    let event = |index: usize| {
        let (id, user) = (random.u64(..1 << 60), random.u32(..1_000_000));
        let mut text = |count, separator| {
            let chosen = (0..count).map(|_| words[random.usize(..words.len())].as_str());
            chosen.collect::<Vec<_>>().join(separator)
        };
        let (path, text) = (text(3, "/"), text(28, " "));
        let value = format!(
            r#"{{"id": {id}, "user": {user}, "path": "/{path}", "status": 200, "text": "{text}"}}"#
        );
        (index.to_string().into(), value.into())
    };
    (0..EVENTS).map(event).collect()
}

/// Runs the application benchmark.
pub(crate) async fn run(options: &ApplicationOptions, stop: &Stop) -> Result<Report, BenchError> {
    options.time.check()?;
    let mut client = Client::connect(&options.common.bootstrap_server).await?;
    let work = async |_: &mut Client, topic: &RunTopic| measure(options, topic, stop).await;
    RunTopic::during(&mut client, &options.topic, work).await
}

async fn measure(
    options: &ApplicationOptions,
    topic: &RunTopic,
    stop: &Stop,
) -> Result<Report, BenchError> {
    let window = Arc::new(Window::new(options.time.warmup, options.time.seconds));
    let shared = Arc::new(Shared {
        options: options.clone(),
        topic: topic.topic.clone(),
        events: events(),
        window: Arc::clone(&window),
        totals: Default::default(),
    });
    let fleet = Fleet::start(2);
    let actors = [Role::Producer, Role::Consumer].into_iter().enumerate().map(|(thread, role)| {
        let shared = Arc::clone(&shared);
        fleet.spawn(thread, move |recorder| Application::new(role, shared, recorder))
    });
    let actors = actors.collect();
    let run = run_fleet(fleet, actors, &window, options.common.pid, stop, Unit::Counted).await?;
    let (mut report, counts) = (Report::new("application"), &run.observed.in_window);
    if let Some(used) = &run.observed.used {
        let (messages, megabytes) = (as_f64(counts.messages), as_f64(counts.bytes) / 1e6);
        report.number("msgs_per_s", messages / used.seconds);
        report.number("mb_per_s", megabytes / used.seconds);
    }
    report.latencies("lat_us", &run.latencies.0);
    let totals = *shared.totals.lock();
    let per_record = |seconds: f64| seconds * 1e6 / as_f64(totals.sent);
    report.number("producer_cpu_us", per_record(totals.producer_cpu.as_secs_f64()));
    report.number("consumer_cpu_us", per_record(totals.consumer_cpu.as_secs_f64()));
    if options.common.pid.is_some() {
        report.number("brokers_cpu_us", per_record(totals.brokers_cpu_seconds));
    }
    report.set("sent", totals.sent);
    report.set("delivered", run.observed.total.messages);
    report.set("delivered_ok", run.observed.total.messages == totals.sent);
    run.observed.write(&mut report, stop);
    Ok(report)
}
