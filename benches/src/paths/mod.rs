//! Compares in one table the ways in which records can reach the broker ("paths"): the benchmarks'
//! minimal Kafka client, third-party clients, Ottla's own client library, and actor messages to an
//! embedded broker.

mod external;
mod floor;
mod table;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::Bench;
use crate::embed::Embedder;
use crate::error::BenchError;
use crate::scratch::Scratch;
use crate::startup::BrokerProcess;
use crate::stop::Stop;

/// Compare the produce paths side by side in one table.
///
/// Starts this program as a broker on loopback and appends 100-byte records with acks=1 through
/// each path: 150 per batch, one per batch with many in flight, and one at a time. Alternates with
/// the same load on an embedded broker, both on its own thread and on the bench actors' arbiter
/// ("here": one thread for both). The cost of a plain file is shown as a baseline. librdkafka's
/// producer (through kcat) and Kafka's Java producer run against the same broker if they are
/// available.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct PathsOptions {
    /// Seconds to measure each row
    #[arg(long, value_name = "S", default_value_t = 2.0)]
    pub seconds: f64,
    /// Seconds of unmeasured warm-up load
    #[arg(long, value_name = "S", default_value_t = 0.3)]
    pub warmup: f64,
    /// Number of rounds over all rows; the table shows the medians
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub rounds: u32,
    /// Number of concurrent bench actors; the one-record-at-a-time workload always uses one
    #[arg(long, value_name = "N", default_value_t = 4)]
    pub connections: usize,
    /// Number of partitions of the topic
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub partitions: u16,
    /// Number of threads for the bench actors, unless they share the broker's thread
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub threads: usize,
    /// Number of cores for the broker, standalone or embedded; 0 uses all
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub cores: usize,
    /// Directory for the brokers' data [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Port for the broker
    #[arg(long, value_name = "PORT", default_value_t = 29292)]
    pub port: u16,
    /// Directory with Kafka's jars, for its Java producer
    #[arg(long, value_name = "DIR")]
    pub kafka_libs: Option<PathBuf>,
    /// Number of records that kcat and the Java producer send
    #[arg(long, value_name = "N", default_value = "5e6", value_parser = crate::options::large)]
    pub external_records: u64,
    /// Print the results as lines of JSON
    #[arg(long)]
    pub json: bool,
}

/// A workload that is run over each way of reaching the broker: sockets, client library or
/// in-process messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    /// Records of 100 bytes, 150 per batch, with five batches in flight per bench actor.
    Batches,
    /// One record of 100 bytes per batch, with 32 batches in flight per bench actor.
    Many,
    /// One record of 100 bytes at a time.
    Single,
}

impl Workload {
    const ALL: [Self; 3] = [Self::Batches, Self::Many, Self::Single];

    fn label(self) -> &'static str {
        match self {
            Self::Batches => "batches",
            Self::Many => "many",
            Self::Single => "single",
        }
    }

    /// Returns the records per batch and the in-flight batches per bench actor.
    fn shape(self) -> (usize, usize) {
        match self {
            Self::Batches => (150, 5),
            Self::Many => (1, 32),
            Self::Single => (1, 1),
        }
    }

    /// Returns the number of bench actors for this workload.
    fn actors(self, options: &PathsOptions) -> usize {
        if self == Self::Single { 1 } else { options.connections }
    }
}

/// The outcome of comparing the ways in which records can reach the broker.
#[derive(Debug)]
pub struct Paths {
    /// The JSON results, one per produce path (the way records reach the broker), workload and
    /// round.
    pub lines: Vec<Value>,
    /// The result table.
    pub table: String,
    /// Whether no record was lost and no measurement failed. Performance does not affect this.
    pub valid: bool,
}

/// Benchmarks every way in which records can reach the broker. Must be called inside a running
/// actix system.
///
/// # Errors
/// The broker fails to start, or a measurement ends without a result.
pub async fn paths(options: &PathsOptions, embedder: &dyn Embedder) -> Result<Paths, BenchError> {
    crate::os::require_linux("bench paths")?;
    ottla_runtime::raise_file_limit();
    let stop = Stop::listen();
    let scratch = Scratch::new(options.data.as_deref(), "paths")?;
    let mut lines = Vec::new();
    let address = format!("127.0.0.1:{}", options.port);
    let command = broker_command(options, &scratch.0)?;
    let mut started = BrokerProcess::start(command, &address, 30.0, &stop).await?;
    let pid = started.pid();
    for round in 1..=options.rounds.max(1) {
        let turn = Round { options, round, address: &address, pid, scratch: &scratch.0 };
        turn.all(&stop, embedder, &mut lines).await?;
        if round == 1 {
            lines.extend(external::kcat(options, &address, pid, &scratch.0, &stop).await?);
            lines.extend(external::java(options, &address, pid, &stop).await?);
        }
    }
    started.stop().await;
    let valid = lines.iter().all(crate::report::is_valid);
    Ok(Paths { table: table::of(&lines), lines, valid })
}

/// The `--path` values (ways for records to reach the broker) to measure for each workload, in
/// order.
const PATHS: [&str; 7] = [
    "wire",
    "engine-sealed",
    "engine-encoded",
    "engine-here-sealed",
    "client",
    "engine",
    "engine-here",
];

/// One pass that measures every workload over every way of reaching the broker.
struct Round<'a> {
    options: &'a PathsOptions,
    round: u32,
    address: &'a str,
    pid: Option<u32>,
    scratch: &'a Path,
}

impl Round<'_> {
    async fn all(
        &self,
        stop: &Stop,
        embedder: &dyn Embedder,
        lines: &mut Vec<Value>,
    ) -> Result<(), BenchError> {
        let (cores, data) = (self.options.cores.to_string(), self.scratch.display().to_string());
        let threads = self.options.threads.to_string();
        let alone = ["--data", &data];
        let inside = ["--cores", &cores, "--data", &data, "--threads", &threads];
        let pid = self.pid.unwrap_or(0).to_string();
        let outside = ["--bootstrap-server", self.address, "--pid", &pid, "--threads", &threads];
        for work in Workload::ALL {
            lines.push(floor::measure(self.options, work, self.scratch, stop).await?);
            for path in PATHS {
                let more = match path {
                    "wire" | "client" => outside.as_slice(),
                    "engine-here" | "engine-here-sealed" => alone.as_slice(),
                    _ => inside.as_slice(),
                };
                let mut line = measure(self.options, path, work, more, stop, embedder).await?;
                line["round"] = json!(self.round);
                lines.push(line);
            }
        }
        Ok(())
    }
}

/// Waits for the previous measurement's dirty pages to be written back, and pre-faults memory for
/// the next one. Otherwise write-back and page faults would slow down whichever measurement they
/// happen to hit.
async fn settle(work: Workload) {
    /// The memory to pre-fault: more than one measurement appends at the default duration.
    const MEGABYTES: u64 = 3_000;
    /// The pause before a measurement. The previous measurement's topic has its files removed a
    /// second after its deletion, and that I/O must not overlap the next measurement.
    const DELETED: std::time::Duration = std::time::Duration::from_millis(2_500);
    tokio::time::sleep(DELETED).await;
    crate::usage::quiet(3.0).await;
    if work == Workload::Batches {
        // best effort: if this fails, the remaining page faults happen during the benchmark
        _ = tokio::task::spawn_blocking(|| crate::memory::touch(MEGABYTES)).await;
    }
}

/// Runs one workload as a produce benchmark with `--path` set to `path`, and returns its JSON
/// result.
async fn measure(
    options: &PathsOptions,
    path: &str,
    work: Workload,
    more: &[&str],
    stop: &Stop,
    embedder: &dyn Embedder,
) -> Result<Value, BenchError> {
    let connections = work.actors(options);
    let (records, in_flight) = work.shape();
    let numbers = [
        ("--seconds", options.seconds.to_string()),
        ("--warmup", options.warmup.to_string()),
        ("--connections", connections.to_string()),
        ("--in-flight", in_flight.to_string()),
        ("--batch-records", records.to_string()),
        ("--partitions", options.partitions.to_string()),
        ("--path", path.to_owned()),
    ];
    let mut words = vec!["produce".to_owned()];
    words.extend(numbers.into_iter().flat_map(|(name, value)| [name.to_owned(), value]));
    words.extend(more.iter().map(|word| (*word).to_owned()));
    if stop.is_requested() {
        return Err(BenchError::Interrupted);
    }
    settle(work).await;
    let report = Bench::parse(&words)?.run_until(stop, Some(embedder)).await?;
    let mut line = report.json();
    line["path"] = json!(path);
    line["work"] = json!(work.label());
    let part = |name| line.pointer(name).and_then(Value::as_f64).unwrap_or(0.0);
    let rate = part("/msgs_per_s").max(1e-9);
    let percent = part("/client_cpu_pct") + part("/broker/cpu_pct");
    line["cpu_ns_per_msg"] = json!(crate::report::rounded(percent * 1e7 / rate));
    eprintln!("{path} {}: {}", work.label(), crate::text::line(&line));
    Ok(line)
}

/// Returns the command that runs this executable as a broker with Kafka's guarantees.
fn broker_command(options: &PathsOptions, scratch: &Path) -> Result<Command, BenchError> {
    let program = std::env::current_exe();
    let mut command =
        Command::new(program.map_err(BenchError::system("cannot locate the current executable"))?);
    command.arg("start");
    for setting in [
        format!("listeners=PLAINTEXT://127.0.0.1:{}", options.port),
        format!("log.dirs={}", scratch.join("ottla").display()),
        format!("ottla.cores={}", options.cores),
        "offsets.topic.num.partitions=8".to_owned(),
        "ottla.fsync.enable=false".to_owned(),
        // reclaim a deleted topic's disk space before the next benchmark
        "log.segment.delete.delay.ms=1000".to_owned(),
    ] {
        command.arg("--override").arg(setting);
    }
    command.stdout(Stdio::null()).stderr(Stdio::null()).env("RUST_LOG", "warn");
    Ok(command)
}
