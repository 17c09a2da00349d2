//! Third-party producers, run with the same records. Each is a separate process timed from start to
//! exit, so it needs enough records to amortize its startup.

use std::ffi::OsString;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::PathsOptions;
use crate::clock::{now, seconds};
use crate::error::BenchError;
use crate::stop::Stop;
use crate::usage::Cpu;

const TOPIC: &str = "bench-external";
/// The size of each record value in bytes.
const SIZE: usize = 100;

/// Runs kcat, which passes each line of a file to librdkafka. Returns `None` if kcat is not
/// installed.
pub(super) async fn kcat(
    options: &PathsOptions,
    address: &str,
    broker: Option<u32>,
    scratch: &Path,
    stop: &Stop,
) -> Result<Option<Value>, BenchError> {
    let lines = scratch.join("lines");
    write_lines(&lines, options.external_records)
        .map_err(BenchError::system("cannot write kcat input"))?;
    let mut command = Command::new("kcat");
    command.args(["-P", "-b", address, "-t", TOPIC, "-p", "0", "-X", "acks=1"]);
    command.args(["-X", "batch.num.messages=150", "-X", "linger.ms=5", "-X"]);
    command.args(["queue.buffering.max.messages=100000", "-l"]).arg(&lines);
    let timed = timed(command, broker, stop).await;
    // the file may already be gone
    _ = std::fs::remove_file(&lines);
    Ok(timed?.map(|run| line("kcat (librdkafka)", options.external_records, &run, None)))
}

/// Runs Kafka's Java producer through its performance tool. Returns `None` without the jars or
/// without Java.
pub(super) async fn java(
    options: &PathsOptions,
    address: &str,
    broker: Option<u32>,
    stop: &Stop,
) -> Result<Option<Value>, BenchError> {
    let Some(libs) = &options.kafka_libs else {
        eprintln!("--kafka-libs is not set: skipping Kafka's Java producer");
        return Ok(None);
    };
    let mut classes = OsString::from(libs);
    classes.push("/*");
    let mut command = Command::new("java");
    command.args(["-server", "-XX:+UseG1GC", "-Xmx1G", "-cp"]).arg(classes);
    command.args(["org.apache.kafka.tools.ProducerPerformance", "--topic", TOPIC]);
    let records = options.external_records.to_string();
    command.args(["--num-records", &records, "--record-size", "100", "--throughput", "-1"]);
    // the JVM needs a warm-up to compile its hot paths
    command.args(["--warmup-records", &(options.external_records / 4).to_string()]);
    command.args(["--bootstrap-server", address, "--command-property", "acks=1"]);
    command.args(["enable.idempotence=false", "linger.ms=5", "batch.size=16384"]);
    let Some(run) = timed(command, broker, stop).await? else { return Ok(None) };
    // use the tool's own rate, which excludes JVM startup
    let last = run.output.lines().rfind(|line| line.contains(" records/sec")).unwrap_or_default();
    let rate = last.split(", ").find_map(|part| part.split_once(" records/sec"));
    let rate = rate.and_then(|(number, _)| number.trim().parse().ok());
    Ok(Some(line("java", options.external_records, &run, rate)))
}

/// The timing and output of a process.
struct Timed {
    seconds: f64,
    /// The CPU seconds of the process, and of the broker during its run.
    cpu: f64,
    broker_cpu: f64,
    succeeded: bool,
    output: String,
}

/// Runs a program to completion. Returns `None` if it is not installed.
async fn timed(
    mut command: Command,
    broker: Option<u32>,
    stop: &Stop,
) -> Result<Option<Timed>, BenchError> {
    let program = command.get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    crate::usage::quiet(3.0).await;
    let of_broker = || broker.and_then(Cpu::of).map_or(0.0, Cpu::total);
    let (begun, before) = (now(), of_broker());
    let child = match command.spawn() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            eprintln!("{program} is not installed: skipping its row");
            return Ok(None);
        }
        child => child.map_err(BenchError::system(format!("cannot run {program}")))?,
    };
    let mut child = KillOnDrop(child);
    let mut cpu = 0.0;
    let status = loop {
        // sample the CPU time on every poll, because `/proc` has no entry for a reaped process; the
        // time after the last sample is missed
        cpu = Cpu::of(child.0.id()).map_or(cpu, Cpu::total);
        if let Some(status) =
            child.0.try_wait().map_err(BenchError::system("cannot wait for the producer"))?
        {
            break status;
        }
        if stop.is_requested() {
            return Err(BenchError::Interrupted);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let (seconds, broker_cpu) = (seconds(now() - begun), of_broker() - before);
    let mut output = String::new();
    if let Some(mut pipe) = child.0.stdout.take() {
        let read = std::io::Read::read_to_string(&mut pipe, &mut output);
        read.map_err(BenchError::system("cannot read the producer's output"))?;
    }
    Ok(Some(Timed { seconds, cpu, broker_cpu, succeeded: status.success(), output }))
}

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // the process may already have exited
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

fn line(path: &str, records: u64, run: &Timed, rate: Option<f64>) -> Value {
    let mut line = json!({
        "mode": "produce",
        "path": path,
        "work": super::Workload::Batches.label(),
        "secs": crate::report::rounded(run.seconds),
    });
    if !run.succeeded {
        // a failed run has no meaningful rate
        line["failed"] = json!("it ended with an error");
        return line;
    }
    let records = crate::histogram::as_f64(records);
    let seconds = run.seconds.max(1e-9);
    let rate = rate.unwrap_or(records / seconds);
    for (name, figure) in [
        ("msgs_per_s", rate),
        ("mb_per_s", rate * SIZE as f64 / 1e6),
        ("client_cpu_pct", run.cpu / seconds * 100.0),
        ("cpu_ns_per_msg", (run.cpu + run.broker_cpu) * 1e9 / records),
    ] {
        line[name] = json!(crate::report::rounded(figure));
    }
    line
}

fn write_lines(path: &Path, records: u64) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::fs::File::create(path)?);
    let text = [b'x'; SIZE];
    for _ in 0..records {
        out.write_all(&text)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}
