//! Runs a fixed list of benchmarks (the matrix) on Ottla and other brokers, alternating between the
//! brokers.

mod machine;
mod matrix;
mod page;
mod plots;
mod table;

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Parser;
use matrix::{JIT_WARM_UP, ROWS, Row, Scale};
use serde_json::{Value, json};

use crate::clock::{now, seconds};
use crate::error::BenchError;
use crate::floors::{FloorsOptions, floors};
use crate::handshake::Protocol;
use crate::startup::BrokerProcess;
use crate::stop::Stop;
use crate::{Bench, usage};

/// Compare Ottla with other brokers by running the whole benchmark matrix on each.
///
/// Starts the brokers on loopback, along with the bare server, whose cost is the baseline (floor)
/// for each row. Runs each row on one broker after another, and writes a page with tables, the raw
/// results and the plots. Without a COMMAND or --nats, runs only Ottla. `benches/compare` downloads
/// the other brokers and calls this command with them.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct CompareOptions {
    /// Run the short form, which takes under five minutes
    #[arg(long)]
    pub short: bool,
    /// Seconds to measure each row [default: 5, short: 1.5]
    #[arg(long, value_name = "S")]
    pub seconds: Option<f64>,
    /// Number of times to measure each row on each broker; the median is reported
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub rounds: usize,
    /// Maximum number of attempts at a measurement that has CPU steal
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub attempts: usize,
    /// CPU steal, in percent of a core, above which a run counts only if a broker has no other
    #[arg(long, value_name = "PERCENT", default_value_t = 10.0)]
    pub max_steal: f64,
    /// Seconds of further warm-up for the other broker's JIT compiler [default: 120, short: 0]
    #[arg(long, value_name = "S")]
    pub warmup: Option<f64>,
    /// Run only rows whose label contains one of these comma-separated strings
    #[arg(long, value_name = "TEXT")]
    pub only: Option<String>,
    /// Maximum seconds to wait for the machine to become idle before a row [default: 20, short: 3]
    #[arg(long, value_name = "S")]
    pub quiet: Option<f64>,
    /// Output directory for the page, the raw results and the plots
    #[arg(long, value_name = "DIR", default_value = "benches/results")]
    pub out: PathBuf,
    /// Base name of the output files [default: today's date]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Also write the three charts of the manual to the output directory
    #[arg(long)]
    pub readme: bool,
    /// Directory for the data of Ottla and of the baseline measurements [default: a new one in the
    /// system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Port for Ottla
    #[arg(long, value_name = "PORT", default_value_t = 29092)]
    pub port: u16,
    /// The other broker's name
    #[arg(long, value_name = "NAME", default_value = "kafka")]
    pub other: String,
    /// The other broker's address
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:29592")]
    pub other_address: String,
    /// The other broker's version, for the page
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub other_version: String,
    /// Path of a NATS server binary, to run the rows that allow a fair comparison with it
    #[arg(long, value_name = "FILE")]
    pub nats: Option<PathBuf>,
    /// Port for the NATS server
    #[arg(long, value_name = "PORT", default_value_t = 29095)]
    pub nats_port: u16,
    /// File to lock during each measurement, to coordinate with other benchmarks on this machine
    #[arg(long, value_name = "FILE")]
    pub lock: Option<PathBuf>,
    /// Command that starts the other broker, after `--`; it must stay in the foreground
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// A benchmark parsed from command-line arguments.
#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(subcommand)]
    bench: Bench,
}

pub(crate) fn parse(args: &[String]) -> Result<Bench, BenchError> {
    let line = Line::try_parse_from(args);
    line.map(|line| line.bench).map_err(|error| BenchError::options(error.to_string()))
}

/// A broker under test.
struct Broker {
    info: BrokerInfo,
    address: String,
    started: BrokerProcess,
}

/// The broker name in the results of the bare server, the minimal baseline server. The comparison
/// table has no column for it.
const BARE: &str = "bare";
/// The field of a result that says whether its CPU steal exceeded `--max-steal`.
const HAS_STEAL: &str = "has_steal";

/// The name, version and protocol of a broker.
#[derive(Clone, Debug)]
struct BrokerInfo {
    name: String,
    version: String,
    protocol: Protocol,
}

impl Broker {
    fn runs(&self, row: &Row) -> bool {
        self.info.name != BARE || row.is_for_bare()
    }
}

impl CompareOptions {
    fn scale(&self) -> Scale {
        if self.short {
            let seconds = self.seconds.unwrap_or(1.5);
            let (fill, partitions) = (2e8, 200);
            Scale { seconds, warmup: 0.5, jit: 5.0, fill, partitions, connections: 500 }
        } else {
            let seconds = self.seconds.unwrap_or(5.0);
            let (fill, partitions) = (1e9, 1000);
            Scale { seconds, warmup: 2.0, jit: 20.0, fill, partitions, connections: 2000 }
        }
    }

    fn rows(&self) -> impl Iterator<Item = &'static Row> {
        let scale = self.scale();
        let wanted = move |row: &Row| {
            let label = row.label(&scale);
            let names = |only: &str| only.split(',').any(|text| label.contains(text));
            let named = self.only.as_deref().is_none_or(names);
            (row.short || !self.short) && (named || row.is_warm_up())
        };
        ROWS.iter().filter(move |row| wanted(row))
    }
}

/// A temporary directory, removed on drop.
#[derive(Debug)]
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    /// Creates a directory named after its purpose and this process's id.
    pub(crate) fn new(parent: Option<&Path>, what: &str) -> Result<Self, BenchError> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let dir = parent.join(format!("ottla-{what}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).map_err(BenchError::system(dir.display().to_string()))?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // best effort: a leftover directory is identifiable by its name
        _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The outcome of a comparison.
#[derive(Debug)]
pub struct Comparison {
    /// The result table as it appears on the page.
    pub table: String,
    /// The path of the written page.
    pub page: PathBuf,
    /// Whether no record was lost and no benchmark failed. Performance does not affect this.
    pub valid: bool,
    /// Whether Ctrl-C interrupted the comparison before its last benchmark.
    pub interrupted: bool,
}

/// Runs the selected benchmarks on every broker and writes the result page. Must be called inside a
/// running actix system.
///
/// # Errors
/// A broker fails to start, or the page cannot be written.
pub async fn compare(options: &CompareOptions) -> Result<Comparison, BenchError> {
    crate::os::require_linux("bench compare")?;
    ottla_runtime::raise_file_limit();
    let stop = Stop::listen();
    let scratch = Scratch::new(options.data.as_deref(), "compare")?;
    let mut lines = Vec::new();
    lines.push(measure_floors(options, &scratch.0).await?);
    print_progress(&lines[0]);
    let mut brokers = start_all(options, &scratch.0, &stop, &mut lines).await?;
    for (position, row) in options.rows().enumerate() {
        for round in 0..options.rounds.max(1) {
            let mut order: Vec<&Broker> = brokers.iter().filter(|one| one.runs(row)).collect();
            // rotate, so that no broker always runs first
            let turn = (position + round) % order.len().max(1);
            order.rotate_left(turn);
            for broker in order {
                lines.extend(if row.is_warm_up() {
                    warm_up(options, row, broker, &stop).await
                } else {
                    measure_until_undisturbed(options, row, broker, &stop).await
                });
            }
            if row.is_warm_up() {
                break;
            }
        }
        if stop.is_requested() {
            break;
        }
    }
    let infos = brokers.iter().map(|broker| broker.info.clone());
    let infos: Vec<BrokerInfo> = infos.filter(|info| info.name != BARE).collect();
    for broker in &mut brokers {
        broker.started.stop().await;
    }
    page::write(options, &infos, &lines, stop.is_requested())
}

/// Starts Ottla and the servers to compare it with.
async fn start_all(
    options: &CompareOptions,
    scratch: &Path,
    stop: &Stop,
    lines: &mut Vec<Value>,
) -> Result<Vec<Broker>, BenchError> {
    let mut brokers = Vec::new();
    let own = BrokerInfo {
        name: "ottla".to_owned(),
        version: format!("{} ({})", env!("CARGO_PKG_VERSION"), machine::commit()),
        protocol: Protocol::Kafka,
    };
    let address = format!("127.0.0.1:{}", options.port);
    brokers.push(start(own, address, ottla(options.port, scratch)?, stop, lines).await?);
    if let Some((program, arguments)) = options.command.split_first() {
        let mut command = Command::new(program);
        command.args(arguments).stdout(Stdio::null());
        let (name, version) = (options.other.clone(), options.other_version.clone());
        let other = BrokerInfo { name, version, protocol: Protocol::Kafka };
        brokers.push(start(other, options.other_address.clone(), command, stop, lines).await?);
    }
    if let Some(program) = &options.nats {
        let mut command = Command::new(program);
        let port = options.nats_port.to_string();
        command.args(["--addr", "127.0.0.1", "--port", &port, "--jetstream", "--store_dir"]);
        command.arg(scratch.join("nats")).stdout(Stdio::null()).stderr(Stdio::null());
        let version = machine::version_of(program);
        let nats = BrokerInfo { name: "nats".to_owned(), version, protocol: Protocol::Nats };
        let address = format!("127.0.0.1:{}", options.nats_port);
        brokers.push(start(nats, address, command, stop, lines).await?);
    }
    match start_bare(scratch, stop, lines).await {
        Ok(bare) => brokers.push(bare),
        Err(BenchError::Interrupted) => return Err(BenchError::Interrupted),
        // not fatal: without the bare server, each benchmark's minimum CPU cost is computed from
        // the socket and file measurements taken at the start
        Err(error) => eprintln!("cannot start the bare server: {error}"),
    }
    Ok(brokers)
}

/// Starts this executable as the bare server on a free port.
async fn start_bare(
    scratch: &Path,
    stop: &Stop,
    lines: &mut Vec<Value>,
) -> Result<Broker, BenchError> {
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let address = free.map_err(BenchError::system("cannot find a free port"))?;
    let mut command = Command::new(own_program()?);
    command.args(["bench", "bare", "--port", &address.port().to_string(), "--dir"]);
    command.arg(scratch).stdout(Stdio::null()).stderr(Stdio::null());
    let (name, version) = (BARE.to_owned(), String::new());
    let info = BrokerInfo { name, version, protocol: Protocol::Kafka };
    start(info, address.to_string(), command, stop, lines).await
}

fn own_program() -> Result<PathBuf, BenchError> {
    std::env::current_exe().map_err(BenchError::system("cannot locate the current executable"))
}

async fn start(
    info: BrokerInfo,
    address: String,
    command: Command,
    stop: &Stop,
    lines: &mut Vec<Value>,
) -> Result<Broker, BenchError> {
    let started = BrokerProcess::start(command, info.protocol, &address, 120.0, stop).await?;
    let mut line = started.report.json();
    line["label"] = json!("startup");
    line["broker_name"] = json!(info.name);
    print_progress(&line);
    lines.push(line);
    Ok(Broker { info, address, started })
}

/// Returns the command that runs this executable as a broker with Kafka's guarantees.
pub(crate) fn ottla(port: u16, scratch: &Path) -> Result<Command, BenchError> {
    let mut command = Command::new(own_program()?);
    command.arg("start");
    for setting in [
        format!("listeners=PLAINTEXT://127.0.0.1:{port}"),
        format!("log.dirs={}", scratch.join("ottla").display()),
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

async fn measure_floors(options: &CompareOptions, scratch: &Path) -> Result<Value, BenchError> {
    let seconds = if options.short { 0.3 } else { 1.0 };
    let _locked = Locked::take(options.lock.as_deref()).await?;
    let floors_of = FloorsOptions { dir: scratch.to_owned(), seconds, json: true };
    let work = tokio::task::spawn_blocking(move || {
        crate::memory::touch(1_500);
        floors(&floors_of)
    });
    let report = work.await.unwrap_or(Err(BenchError::Interrupted))?;
    Ok(report.json())
}

/// Runs the warm-up `row`, and on the other broker also the loads for its JIT compiler.
async fn warm_up(options: &CompareOptions, row: &Row, broker: &Broker, stop: &Stop) -> Vec<Value> {
    let mut lines = Vec::from_iter(measure(options, options.scale(), row, broker, stop).await);
    let seconds = options.warmup.unwrap_or(if options.short { 0.0 } else { 120.0 });
    if broker.address == options.other_address && seconds > 0.0 {
        let scale = Scale { jit: seconds / JIT_WARM_UP.len() as f64, ..options.scale() };
        for load in JIT_WARM_UP.iter().take_while(|_| !stop.is_requested()) {
            lines.extend(measure(options, scale, load, broker, stop).await);
        }
    }
    lines
}

/// Repeats a measurement while it has CPU steal. Returns every attempt, so that a record lost in
/// any of them fails the comparison.
async fn measure_until_undisturbed(
    options: &CompareOptions,
    row: &Row,
    broker: &Broker,
    stop: &Stop,
) -> Vec<Value> {
    let mut lines = Vec::new();
    while let Some(mut line) = measure(options, options.scale(), row, broker, stop).await {
        let has_steal = line["steal_pct"].as_f64().is_some_and(|it| it > options.max_steal);
        line[HAS_STEAL] = json!(has_steal);
        lines.push(line);
        if !has_steal || lines.len() >= options.attempts || stop.is_requested() {
            break;
        }
    }
    lines
}

/// Runs one benchmark on one broker, and prints and returns its JSON result. `None` if it has no
/// form for the broker's protocol. A failure is returned as a result with an `error` field.
async fn measure(
    options: &CompareOptions,
    scale: Scale,
    row: &Row,
    broker: &Broker,
    stop: &Stop,
) -> Option<Value> {
    let mut args = row.args(broker.info.protocol, &scale)?;
    let (name, label) = (broker.info.name.as_str(), row.label(&scale));
    let pid = broker.started.pid().unwrap_or(0).to_string();
    let fixed = [
        ("--bootstrap-server", broker.address.as_str()),
        ("--pid", &pid),
        ("--label", &label),
        ("--broker", name),
    ];
    args.extend(fixed.iter().flat_map(|(name, value)| [(*name).to_owned(), (*value).to_owned()]));
    let measured = async {
        let bench = parse(&args)?;
        let _locked = Locked::take(options.lock.as_deref()).await?;
        quiet(options.quiet.unwrap_or(if options.short { 3.0 } else { 20.0 })).await;
        if row.floor == matrix::Floor::Append {
            // pre-fault memory right before the benchmark, because every two seconds the VM host
            // takes back some of the free memory
            touch_memory(options.short).await;
        }
        let Some(mut args) = row.background_args(&scale) else {
            return bench.run_until(stop, None).await;
        };
        args.extend(["--bootstrap-server".to_owned(), broker.address.clone()]);
        let beside = parse(&args)?;
        let both = tokio::join!(bench.run_until(stop, None), beside.run_until(stop, None));
        // the result is invalid if the background load failed
        both.1.and(both.0)
    };
    let line = match measured.await {
        Ok(report) => report.json(),
        Err(error) => json!({"label": label, "broker_name": name, "error": error.to_string()}),
    };
    print_progress(&line);
    Some(line)
}

/// Pre-faults memory for the page cache that the appends will use.
async fn touch_memory(short: bool) {
    let megabytes = if short { 1_500 } else { 8_000 };
    // best effort: if this fails, the remaining page faults happen during the benchmark
    _ = tokio::task::spawn_blocking(move || crate::memory::touch(megabytes)).await;
}

/// Waits up to `longest` seconds until the machine is nearly idle and has few dirty pages.
pub(crate) async fn quiet(longest: f64) {
    let begun = now();
    while seconds(now() - begun) < longest {
        let (busy, at) = (usage::machine().0, now());
        tokio::time::sleep(Duration::from_millis(300)).await;
        let share = (usage::machine().0 - busy) / seconds(now() - at).max(1e-9);
        if share < 0.2 && usage::dirty_mb() < 300.0 {
            return;
        }
    }
}

/// A lock on a file, held until it is dropped.
struct Locked(#[expect(dead_code, reason = "closing the file releases the lock")] Option<File>);

impl Locked {
    async fn take(path: Option<&Path>) -> Result<Self, BenchError> {
        let Some(path) = path else { return Ok(Self(None)) };
        let shown = path.display().to_string();
        let path = path.to_owned();
        let taken = tokio::task::spawn_blocking(move || {
            let file = File::options().create(true).append(true).open(path)?;
            file.lock()?;
            Ok(file)
        });
        let file = taken.await.unwrap_or_else(|_| Err(std::io::ErrorKind::Other.into()));
        file.map(|file| Self(Some(file))).map_err(BenchError::system(shown))
    }
}

/// Prints a result to stderr as progress.
fn print_progress(line: &Value) {
    let word = |name: &str| line.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let label = if word("label").is_empty() { word("mode") } else { word("label") };
    eprintln!("{:<6} {label}: {}", word("broker_name"), crate::text::line(line));
}
