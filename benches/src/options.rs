//! Options shared by all bench commands, and by those that send records.

use std::path::PathBuf;

use ottla_wire::record::Compression;

use crate::error::BenchError;

/// Options for the broker address and the output.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Common {
    /// Address of the broker
    #[arg(long, short, value_name = "HOST:PORT", default_value = "localhost:9092")]
    // The command line fills in an empty address from these two options.
    #[arg(default_value_ifs([
        ("context", clap::builder::ArgPredicate::IsPresent, ""),
        ("command_config", clap::builder::ArgPredicate::IsPresent, ""),
    ]))]
    pub bootstrap_server: String,
    /// The cluster, as named in `ottla context list`; the current context is never used
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Client property file whose address, security.protocol, ssl.* and sasl.* settings are used
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Process id of a local broker, to measure its CPU and memory usage
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
    /// Number of threads for the bench actors
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub threads: usize,
    /// Print the result as one line of JSON
    #[arg(long)]
    pub json: bool,
    /// Name of the measurement, included in the result
    #[arg(long, value_name = "TEXT")]
    pub label: Option<String>,
    /// Name of the broker, included in the result
    #[arg(long, value_name = "TEXT")]
    pub broker: Option<String>,
}

/// The topic that is written or read.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct TopicOptions {
    /// Topic name; if the topic does not exist, it is created for the run and deleted afterwards
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Number of partitions of the topic
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub partitions: u16,
    /// Replication factor, if the topic is created
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub replication_factor: i16,
    /// Topic setting, if the topic is created; can be repeated
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = setting)]
    pub settings: Vec<(String, String)>,
    /// Keep the topic if it was created for the run
    #[arg(long)]
    pub keep: bool,
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected key=value")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The records that are sent.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub struct RecordOptions {
    /// Size of each record value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 100)]
    pub record_size: usize,
    /// Records per batch
    #[arg(long, value_name = "N", default_value_t = 150)]
    pub batch_records: usize,
    /// Compression codec: none, gzip, snappy, lz4 or zstd; with a codec, the values are
    /// compressible to about half their size
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    pub compression_type: Compression,
}

/// Parses the name of a compression codec.
pub(crate) fn codec(text: &str) -> Result<Compression, &'static str> {
    Compression::from_name(text).ok_or("expected one of none, gzip, snappy, lz4, zstd")
}

/// The maximum request size: Kafka's `socket.request.max.bytes`.
const MAX_REQUEST_BYTES: usize = 100 * 1024 * 1024;

impl RecordOptions {
    /// Rejects batch sizes that no broker accepts.
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        if self.batch_records == 0 {
            return Err(BenchError::options("--batch-records must be at least 1"));
        }
        if self.batch_records.saturating_mul(self.record_size.saturating_add(16))
            > MAX_REQUEST_BYTES
        {
            return Err(BenchError::options("batch too large: brokers accept at most 100 MB"));
        }
        Ok(())
    }
}

/// The duration of a benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub struct TimeOptions {
    /// Seconds to measure
    #[arg(long, value_name = "S", default_value_t = 5.0)]
    pub seconds: f64,
    /// Seconds of unmeasured warm-up load
    #[arg(long, value_name = "S", default_value_t = 2.0)]
    pub warmup: f64,
}

impl TimeOptions {
    /// Rejects invalid durations.
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        let possible = |seconds: f64| (0.0..1e6).contains(&seconds);
        if possible(self.seconds) && possible(self.warmup) && self.seconds > 0.0 {
            return Ok(());
        }
        Err(BenchError::options("--seconds must be positive, and --warmup must not be negative"))
    }
}

/// Parses `acks` as written in a producer configuration.
pub(crate) fn acks(text: &str) -> Result<i16, &'static str> {
    match text {
        "0" => Ok(0),
        "1" => Ok(1),
        "-1" | "all" => Ok(-1),
        _ => Err("expected one of 0, 1, all"),
    }
}

/// Parses a number of bytes or records, which may be written like `1e9`.
pub(crate) fn large(text: &str) -> Result<u64, &'static str> {
    match text.parse::<f64>() {
        Ok(number) if (0.0..=1e18).contains(&number) => Ok(number as u64),
        _ => Err("not a number"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_kafka_writes_them() {
        assert_eq!(acks("all"), Ok(-1));
        assert_eq!(acks("-1"), Ok(-1));
        assert!(acks("2").is_err());
        assert_eq!(large("1e9"), Ok(1_000_000_000));
        assert!(large("-1").is_err());
        assert!(large("many").is_err());
        assert_eq!(setting("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert!(setting("a").is_err());
        assert!(codec("lzma").is_err());
    }

    #[test]
    fn invalid_options_are_rejected() {
        let records = |record_size, batch_records| RecordOptions {
            record_size,
            batch_records,
            compression_type: Compression::None,
        };
        assert!(records(100, 150).check().is_ok());
        assert!(records(100, 0).check().is_err());
        assert!(records(usize::MAX, 2).check().is_err());
        assert!(TimeOptions { seconds: 0.0, warmup: 0.0 }.check().is_err());
        assert!(TimeOptions { seconds: f64::NAN, warmup: 0.0 }.check().is_err());
        assert!(TimeOptions { seconds: 1.0, warmup: 0.0 }.check().is_ok());
    }
}
