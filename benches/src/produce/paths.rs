//! Produce benchmarks through Ottla's client library or an embedded broker, instead of the
//! benchmarks' own minimal Kafka client.

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::NewRecord;
use ottla_wire::record::RecordIter;

use super::feeder::{Feeder, NativeClient, Sink};
use super::{Plan, ProduceOptions, RunTopic, SendTotals, rates, verify_stored};
use crate::batch;
use crate::clock::Window;
use crate::embed::{AppendPayload, BrokerThreads, Embedded, Embedder};
use crate::error::BenchError;
use crate::fleet::Fleet;
use crate::report::Report;
use crate::run::run_fleet;
use crate::stop::Stop;
use crate::wire::{Client, LATEST};

/// How batches reach the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Path {
    /// The bench actors' own wire client, with pre-encoded batches
    #[default]
    Wire,
    /// The native client, given records one by one
    Client,
    /// In-process messages to an embedded broker; records are encoded into a new batch each time
    Engine,
    /// Like engine, with one batch that is built once and appended repeatedly
    EngineSealed,
    /// Like engine, with an externally encoded batch that is validated on every append
    EngineEncoded,
    /// Like engine, with the broker on the bench actors' arbiter: one thread for both
    EngineHere,
    /// Like engine-sealed, with the broker on the bench actors' arbiter
    EngineHereSealed,
}

impl Path {
    fn name(self) -> &'static str {
        match self {
            Self::Wire => "wire",
            Self::Client => "client",
            Self::Engine => "engine",
            Self::EngineSealed => "engine-sealed",
            Self::EngineEncoded => "engine-encoded",
            Self::EngineHere => "engine-here",
            Self::EngineHereSealed => "engine-here-sealed",
        }
    }

    /// Whether broker and bench actors share a thread.
    pub(super) fn is_here(self) -> bool {
        matches!(self, Self::EngineHere | Self::EngineHereSealed)
    }
}

/// Returns the same record values that the pre-encoded batch of `--path wire` contains.
fn values(options: &ProduceOptions) -> Result<Arc<[Bytes]>, BenchError> {
    let records = crate::RecordOptions {
        compression_type: ottla_wire::record::Compression::None,
        ..options.records
    };
    let bytes = batch::encode(&records, batch::wall_ms());
    let broken = |_| BenchError::Malformed { api: "batch" };
    let view = ottla_wire::record::BatchIter::new(&bytes).next();
    let view = view.ok_or(BenchError::Malformed { api: "batch" })?.map_err(broken)?;
    let records = RecordIter::of_batch(&bytes, &view, usize::MAX).map_err(broken)?;
    let value = |record: Result<ottla_wire::record::Record, _>| {
        record.map(|record| record.value.unwrap_or_default()).map_err(broken)
    };
    records.map(value).collect()
}

fn plan(options: &ProduceOptions) -> Arc<Plan> {
    Arc::new(Plan {
        version: 0,
        acks: options.acks,
        in_flight: options.in_flight,
        connections: u64::try_from(options.connections).unwrap_or(u64::MAX),
        interval: 0.0,
        window: Arc::new(Window::new(options.time.warmup, options.time.seconds)),
    })
}

/// Starts one `Feeder` actor per connection, each sending to the client library producer or
/// embedded broker that `sink` returns, and measures the load.
async fn drive(
    options: &ProduceOptions,
    plan: &Arc<Plan>,
    pid: Option<u32>,
    stop: &Stop,
    sink: impl Fn(usize) -> Sink,
) -> Result<(Report, SendTotals), BenchError> {
    let fleet = match options.path.is_here() {
        true => Fleet::on_current_arbiter(),
        false => Fleet::start(options.common.threads),
    };
    let feeders = (0..options.connections).map(|index| {
        let (plan, sink) = (Arc::clone(plan), sink(index));
        fleet.spawn(index, move |recorder| Feeder::new(plan, sink, recorder))
    });
    let feeders = feeders.collect();
    let run = run_fleet(fleet, feeders, &plan.window, pid, stop, options.unit()).await?;
    let mut report = Report::new("produce");
    rates(options, plan, &run, 1, &mut report)?;
    run.observed.write(&mut report, stop);
    let records = options.records.batch_records as f64;
    Ok((report, SendTotals::of(&run.observed.total, records)))
}

/// Runs the produce benchmark through Ottla's own client library.
pub(super) async fn client(
    options: &ProduceOptions,
    stop: &Stop,
    client: &mut Client,
    topic: &RunTopic,
) -> Result<Report, BenchError> {
    let values = values(options)?;
    let partitions = topic.partitions();
    let before = client.offsets(&topic.topic.name, &partitions, LATEST).await?;
    // use the encoded size as the producer's `batch_size`, so that each batch holds exactly the
    // requested number of records
    let size = batch::encode(&options.records, batch::wall_ms()).len();
    let plan = plan(options);
    let name = topic.topic.name.to_string();
    let sink = |index: usize| {
        let partition = partitions.get(index % partitions.len().max(1)).copied();
        let record = NewRecord {
            topic: name.clone(),
            partition,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        Sink::Client(NativeClient {
            bootstrap: options.common.bootstrap_server.clone(),
            acks: options.acks,
            record,
            values: Arc::clone(&values),
            batch_size: size,
            // single-record batches need no linger
            linger_ms: if options.records.batch_records == 1 { 0 } else { 5 },
            in_flight: options.in_flight,
        })
    };
    let (mut report, totals) = drive(options, &plan, options.common.pid, stop, sink).await?;
    report.set("path", options.path.name());
    verify_stored(client, topic, &before, totals, &mut report).await?;
    Ok(report)
}

/// Runs the benchmark against an embedded broker.
pub(super) async fn engine(
    options: &ProduceOptions,
    stop: &Stop,
    embedder: Option<&dyn Embedder>,
) -> Result<Report, BenchError> {
    let embedder = embedder
        .ok_or_else(|| BenchError::options("--path engine: no embedded broker is available"))?;
    let place = match options.path.is_here() {
        true => BrokerThreads::CurrentArbiter,
        false => BrokerThreads::Threads(options.cores),
    };
    let begun = embedder.start(place, options.data.clone()).await;
    let embedded = begun.map_err(embedded_error)?;
    let outcome = append(options, stop, &*embedded).await;
    embedded.stop().await;
    outcome
}

fn embedded_error(error: String) -> BenchError {
    BenchError::options(format!("embedded broker: {error}"))
}

async fn append(
    options: &ProduceOptions,
    stop: &Stop,
    embedded: &dyn Embedded,
) -> Result<Report, BenchError> {
    const TOPIC: &str = "bench";
    let partitions = i32::from(options.topic.partitions);
    embedded.create(TOPIC, options.topic.partitions).await.map_err(embedded_error)?;
    let load = match options.path {
        Path::EngineEncoded => {
            AppendPayload::Encoded(batch::encode(&options.records, batch::wall_ms()))
        }
        Path::EngineSealed | Path::EngineHereSealed => AppendPayload::Sealed(values(options)?),
        _ => AppendPayload::Values(values(options)?),
    };
    let plan = plan(options);
    let sink = |index: usize| {
        let partition = i32::try_from(index).unwrap_or(0) % partitions.max(1);
        Sink::Engine(embedded.appender(TOPIC, partition, options.acks, &load))
    };
    let (mut report, totals) = drive(options, &plan, None, stop, sink).await?;
    report.set("path", options.path.name());
    let mut there = 0;
    for partition in 0..partitions {
        there += embedded.record_count(TOPIC, partition).await.map_err(embedded_error)?;
    }
    report.set("acked_msgs", totals.acked);
    report.set("stored_msgs", there);
    report.set("stored_ok", (totals.succeeded..=totals.sent).contains(&there));
    Ok(report)
}
