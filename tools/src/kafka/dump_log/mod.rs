//! `ottla dump-log`: prints the contents of log files, as `kafka-dump-log` does.
//!
//! It only reads files, so no broker is needed. A file that is being written is dumped up to its
//! current end.

mod error;
mod index;
mod log;
mod printer;
mod segment;
mod state;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use error::DumpError;
use ottla_inspect::internal::decoder::{Class, Decoder};
use printer::Printer;

use crate::kit::{self, Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool};

/// The definition of `ottla dump-log`, also run as `kafka-dump-log`.
pub const TOOL: Tool = Tool {
    name: "dump-log",
    about: "Dump log segments and indexes, without a broker",
    actions: &[Action::reads("")],
    spec,
    run,
};

/// Kafka's default decoder.
const TEXT: &str = "org.apache.kafka.tools.api.StringDecoder";

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--print-data-log --files /var/lib/ottla/orders-0/00000000000000000000.log")
        .value(
            "files",
            Kind::Text,
            "f1,f2",
            "The partition's files to dump: .log, .log.aside, .index, .timeindex, ...",
        )
        .required()
        .flag("print-data-log", "Print keys and values too.")
        .flag("deep-iteration", "Print each record, not only each batch.")
        .flag("skip-record-metadata", "Print keys and values only.")
        .flag("offsets-decoder", "Decode records as those of __consumer_offsets.")
        .flag("share-group-state-decoder", "Decode records as those of __share_group_state.")
        .flag("transaction-log-decoder", "Decode records as those of __transaction_state.");
    let decoder = |spec: Spec, name, what| {
        spec.value(name, Kind::Text, "class", format!("The decoder for {what}."))
            .optional()
            .default(TEXT)
    };
    let spec = decoder(spec, "key-decoder-class", "keys");
    decoder(spec, "value-decoder-class", "values")
        .flag("verify-index-only", "Verify indexes against the log, and print only mismatches.")
        .flag(
            "index-sanity-check",
            "Only check whether a starting broker would rebuild the indexes.",
        )
        .value("max-bytes", Kind::Integer, "bytes", "Read at most this many bytes of each segment.")
        .default("2147483647")
        .value(
            "max-message-size",
            Kind::Integer,
            "bytes",
            "The maximum size of a batch that an index points at.",
        )
        .default("5242880")
        .value("output", Kind::Text, "text|json", "json: one object per line.")
        .ottla_only()
}

impl Options {
    fn new(given: &ParsedArgs) -> Result<Self, Stop> {
        let class = |name| Ok::<_, Stop>(given.value(name)?.unwrap_or(TEXT).to_owned());
        let decoder = if given.has("offsets-decoder") {
            Decoding::By(Decoder::Offsets)
        } else if given.has("share-group-state-decoder") {
            Decoding::By(Decoder::ShareState)
        } else if given.has("transaction-log-decoder") {
            Decoding::By(Decoder::Transactions)
        } else {
            let (key, value) = (class("key-decoder-class")?, class("value-decoder-class")?);
            Decoding::Named { key, value }
        };
        let prints = [
            "print-data-log",
            "offsets-decoder",
            "share-group-state-decoder",
            "transaction-log-decoder",
            "value-decoder-class",
            "key-decoder-class",
        ];
        let print = prints.iter().any(|name| given.has(name));
        Ok(Self {
            print,
            deep: given.has("deep-iteration") || print,
            skip_metadata: given.has("skip-record-metadata"),
            decoder,
            max_bytes: given.number("max-bytes")?.unwrap_or(i32::MAX),
            max_message_size: given.number("max-message-size")?.unwrap_or(5 << 20),
            sanity_only: given.has("index-sanity-check"),
            verify_only: given.has("verify-index-only"),
            is_json: given.output()? == Output::Json,
        })
    }
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["files"])?;
    let options = Options::new(given)?;
    let files = given.value("files")?.unwrap_or_default().split(',').map(PathBuf::from);
    let files: Vec<PathBuf> = files.filter(|path| !path.as_os_str().is_empty()).collect();
    dump(&files, &options, out, &mut io::stderr()).map_err(|error| match error {
        DumpError::Write(error) => Stop::from(error),
        error => Stop::error(error),
    })
}

/// The record decoder as chosen on the command line, before any class names are looked up.
#[derive(Debug, PartialEq, Eq)]
enum Decoding {
    By(Decoder),
    /// Decoder class names, resolved when a log is first read.
    Named {
        key: String,
        value: String,
    },
}

impl Decoding {
    fn decoder(&self) -> Result<Decoder, DumpError> {
        let class =
            |name: &String| Class::named(name).ok_or_else(|| DumpError::Class(name.clone()));
        match self {
            Self::By(decoder) => Ok(*decoder),
            Self::Named { key, value } => {
                Ok(Decoder::Classes { key: class(key)?, value: class(value)? })
            }
        }
    }
}

/// The dump options.
struct Options {
    /// Whether to print the records' keys and values.
    print: bool,
    /// Whether to iterate over the records of each batch.
    deep: bool,
    /// Whether to omit each record's metadata.
    skip_metadata: bool,
    /// The decoder for keys and values.
    decoder: Decoding,
    /// The maximum number of bytes to read from a segment.
    max_bytes: i32,
    /// The largest batch that an index may point at.
    max_message_size: i32,
    /// Whether to run only the index sanity check of a starting broker.
    sanity_only: bool,
    /// Whether to verify indexes without printing them.
    verify_only: bool,
    /// Whether to print each line as a JSON object.
    is_json: bool,
}

/// Dumps each file in turn, then reports the problems found.
fn dump(
    files: &[PathBuf],
    options: &Options,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), DumpError> {
    let mut faults = index::Faults::default();
    let mut gaps = Vec::new();
    let out = &mut Printer { to: out, is_json: options.is_json };
    for path in files {
        let shown = path.to_string_lossy();
        out.sentence(&format!("Dumping {shown}"), "file", &[("path", shown.into())])?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let ending = name.rfind('.').and_then(|at| name.get(at + 1..));
        match ending {
            _ if is_quarantined(path) => log::dump(path, options, &mut gaps, out)?,
            Some("log" | "checkpoint") => log::dump(path, options, &mut gaps, out)?,
            Some("index") => index::dump_offsets(path, options, &mut faults, out)?,
            Some("timeindex") => index::dump_times(path, options, &mut faults, out)?,
            Some("snapshot") => state::dump_producers(path, out, err)?,
            Some("txnindex") => state::dump_aborted(path, out)?,
            _ => writeln!(err, "Ignoring unknown file {}", path.display())?,
        }
    }
    faults.write_offsets(err)?;
    faults.write_times(err)?;
    for (file, pairs) in gaps {
        writeln!(err, "Non-consecutive offsets in {file}")?;
        for (before, found) in pairs {
            writeln!(err, "  {before} is followed by {found}")?;
        }
    }
    Ok(())
}

/// Whether a file holds batches that a broker took from a log:
/// `.log.aside[.pending[.unjournaled]][.N]`.
fn is_quarantined(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.split_once(".log.aside").is_some_and(|(_, rest)| {
        let rest = rest.strip_prefix(".pending").unwrap_or(rest);
        let rest = rest.strip_prefix(".unjournaled").unwrap_or(rest);
        rest.is_empty() || rest.strip_prefix('.').is_some_and(|it| it.parse::<u64>().is_ok())
    })
}

/// Parses the base offset from a segment file's name.
fn base_offset(path: &Path) -> Result<i64, DumpError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').next().unwrap_or_default();
    stem.parse().map_err(|_| DumpError::Name(path.to_owned()))
}

/// Returns the absolute path, for output.
fn absolute(path: &Path) -> String {
    kit::absolute(path).display().to_string()
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
