//! Machine baselines ("floors"): the minimum cost of a request or a megabyte, without any broker.
//!
//! The measurements use blocking threads on plain sockets and files. Only the CPU time of the
//! thread that does the broker's side of the work is counted.

use std::fs::File;
use std::hint::black_box;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_wire::record::{Compression, crc32c};
use rustix::time::{ClockId, clock_gettime};

use crate::batch;
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::{Latencies, as_f64};
use crate::options::RecordOptions;
use crate::report::Report;

/// Benchmark this machine without a broker: the baseline cost of sockets, files and checksums.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct FloorsOptions {
    /// Directory for a temporary file of at most 2 GB
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
    /// Duration of each measurement, in seconds
    #[arg(long, value_name = "S", default_value_t = 1.0)]
    pub seconds: f64,
    /// Print the result as one line of JSON
    #[arg(long)]
    pub json: bool,
}

/// The maximum size of the temporary file.
const FILE_LIMIT: u64 = 2_000_000_000;
/// The message size of a round trip, in bytes.
const PING: usize = 64;

/// Returns the CPU time of the current thread.
pub(crate) fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

fn microseconds_per_mb(cpu: Duration, bytes: u64) -> f64 {
    cpu.as_secs_f64() * 1e12 / as_f64(bytes.max(1))
}

/// Returns both ends of a loopback connection.
fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Measures all baselines. Blocks for several seconds.
///
/// # Errors
/// A socket or file operation fails.
pub fn floors(options: &FloorsOptions) -> Result<Report, BenchError> {
    let records = RecordOptions {
        record_size: 1000,
        batch_records: 1000,
        compression_type: Compression::None,
    };
    let data = batch::encode(&records, batch::wall_ms());
    let seconds = Duration::try_from_secs_f64(options.seconds)
        .map_err(|_| BenchError::options("--seconds must not be negative"))?;
    let path = options.dir.join(format!("ottla-floors-{}", std::process::id()));
    let result = all(&data, seconds, &path);
    // the file may not have been created
    _ = std::fs::remove_file(&path);
    result.map_err(BenchError::system(format!(
        "cannot run the benchmark in {}",
        options.dir.display()
    )))
}

fn all(data: &[u8], seconds: Duration, path: &Path) -> io::Result<Report> {
    let mut report = Report::new("floors");
    let (latencies, cpu) = round_trips(seconds)?;
    report.latencies("round_trip_us", &latencies);
    report.number("round_trip_cpu_us", cpu);
    let small = &data[..data.len().min(16_384)];
    report.number("receive_us_per_mb", receive(data, seconds)?);
    report.number("append_16kb_us_per_mb", append(small, seconds, path)?);
    report.number("append_us_per_mb", append(data, seconds, path)?);
    report.number("crc_us_per_mb", checksum(data, seconds));
    report.number("crc_16kb_us_per_mb", checksum(small, seconds));
    report.number("sendfile_us_per_mb", send_file(seconds, path)?);
    report.number("fsync_us", fsync(small, seconds, path)?);
    Ok(report)
}

/// Returns the latencies of 64-byte round trips, and the server's CPU µs per round trip.
fn round_trips(span: Duration) -> io::Result<(Latencies, f64)> {
    let (mut client, mut server) = pair()?;
    let answering: JoinHandle<(Duration, u64)> = std::thread::spawn(move || {
        let mut buffer = [0; PING];
        let (begun, mut count) = (thread_cpu(), 0);
        while server.read_exact(&mut buffer).is_ok() && server.write_all(&buffer).is_ok() {
            count += 1;
        }
        (thread_cpu() - begun, count)
    });
    let mut latencies = Latencies::new();
    let mut buffer = [7; PING];
    let begun = Instant::now();
    while begun.elapsed() < span {
        let sent = now();
        client.write_all(&buffer)?;
        client.read_exact(&mut buffer)?;
        latencies.record(sent, now());
    }
    drop(client);
    let (cpu, count) = answering.join().unwrap_or_default();
    Ok((latencies, cpu.as_secs_f64() * 1e6 / as_f64(count.max(1))))
}

/// Returns the CPU µs to receive a megabyte.
fn receive(data: &[u8], span: Duration) -> io::Result<f64> {
    let (mut client, mut server) = pair()?;
    let receiving = std::thread::spawn(move || {
        let mut buffer = vec![0; 256 * 1024];
        let (begun, mut bytes) = (thread_cpu(), 0_u64);
        while let Ok(length) = server.read(&mut buffer) {
            if length == 0 {
                break;
            }
            bytes += length as u64;
        }
        microseconds_per_mb(thread_cpu() - begun, bytes)
    });
    let begun = Instant::now();
    while begun.elapsed() < span {
        client.write_all(data)?;
    }
    drop(client);
    Ok(receiving.join().unwrap_or_default())
}

/// Returns the CPU µs to append a megabyte to the page cache.
fn append(data: &[u8], span: Duration, path: &Path) -> io::Result<f64> {
    let mut file = File::create(path)?;
    let (begun, cpu, mut bytes) = (Instant::now(), thread_cpu(), 0);
    while begun.elapsed() < span && bytes < FILE_LIMIT {
        file.write_all(data)?;
        bytes += data.len() as u64;
    }
    Ok(microseconds_per_mb(thread_cpu() - cpu, bytes))
}

/// Returns the elapsed µs to append `data` and fsync it.
fn fsync(data: &[u8], span: Duration, path: &Path) -> io::Result<f64> {
    let mut file = File::create(path)?;
    // this one also waits for the deletion of the file's earlier content
    file.sync_all()?;
    let (begun, mut count) = (Instant::now(), 0);
    while count == 0 || begun.elapsed() < span && count * (data.len() as u64) < FILE_LIMIT {
        file.write_all(data)?;
        file.sync_data()?;
        count += 1;
    }
    Ok(begun.elapsed().as_secs_f64() * 1e6 / as_f64(count))
}

/// Returns the CPU µs to checksum a megabyte.
fn checksum(data: &[u8], span: Duration) -> f64 {
    let (begun, cpu, mut bytes) = (Instant::now(), thread_cpu(), 0);
    while begun.elapsed() < span / 4 {
        black_box(crc32c(black_box(data)));
        bytes += data.len() as u64;
    }
    microseconds_per_mb(thread_cpu() - cpu, bytes)
}

/// Returns the CPU µs to send a megabyte of a cached file.
fn send_file(span: Duration, path: &Path) -> io::Result<f64> {
    let (mut client, server) = pair()?;
    let reading = std::thread::spawn(move || {
        let mut buffer = vec![0; 256 * 1024];
        while client.read(&mut buffer).is_ok_and(|length| length > 0) {}
    });
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    // read the file once to make sure that it is in the page cache
    io::copy(&mut File::open(path)?, &mut io::sink())?;
    let (begun, cpu, mut bytes, mut offset) = (Instant::now(), thread_cpu(), 0, 0);
    while begun.elapsed() < span {
        bytes += crate::os::send_file(&server, &file, &mut offset, 1 << 20)? as u64;
        if offset >= length {
            offset = 0;
        }
    }
    let cost = microseconds_per_mb(thread_cpu() - cpu, bytes);
    drop(server);
    drop(reading.join());
    Ok(cost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_has_a_cost() {
        let options = FloorsOptions { dir: std::env::temp_dir(), seconds: 0.02, json: true };
        let result = floors(&options).unwrap().json();
        for name in [
            "round_trip_cpu_us",
            "receive_us_per_mb",
            "append_us_per_mb",
            "crc_us_per_mb",
            "sendfile_us_per_mb",
            "fsync_us",
        ] {
            assert!(result[name].as_f64() > Some(0.0), "{name}: {result}");
        }
    }
}
