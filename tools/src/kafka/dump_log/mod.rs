//! `ottla dump-log`: what is in the files of a log, as Kafka's `kafka-dump-log` prints it.
//!
//! It reads files and nothing else: no broker is needed, and a file that is being written may be
//! dumped up to where it ends now.

mod decoder;
mod error;
mod index;
mod json;
mod log;
mod printer;
mod schema;
mod schemas;
mod segment;
mod state;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use decoder::{Class, Decoder};
use error::DumpError;
use printer::Printer;

use crate::kit::{self, Given, Kind, Out, Output, Spec, Stop, Tool};

/// `ottla dump-log`, `kafka-dump-log`.
/// The command.
pub const TOOL: Tool = Tool {
    name: "dump-log",
    about: "Print what the files of a log hold, without a broker",
    spec,
    run,
};

/// The decoder that Kafka takes when none is named.
const TEXT: &str = "org.apache.kafka.tools.api.StringDecoder";

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--print-data-log --files /var/lib/ottla/orders-0/00000000000000000000.log")
        .value("files", Kind::Text, "f1,f2", "Files of a partition: .log, .index, .timeindex, ...")
        .required()
        .flag("print-data-log", "Print keys and values too.")
        .flag("deep-iteration", "Print each record, not only each batch.")
        .flag("skip-record-metadata", "Print keys and values only.")
        .flag("offsets-decoder", "Read records as __consumer_offsets has them.")
        .flag("transaction-log-decoder", "Read records as __transaction_state has them.");
    let decoder = |spec: Spec, name, what| {
        spec.value(name, Kind::Text, "class", format!("What the bytes of {what} are."))
            .optional()
            .default(TEXT)
    };
    let spec = decoder(spec, "key-decoder-class", "keys");
    decoder(spec, "value-decoder-class", "values")
        .flag("verify-index-only", "Compare indexes with the log, and print only what is wrong.")
        .flag("index-sanity-check", "Only check whether a starting broker would build them again.")
        .value("max-bytes", Kind::Integer, "bytes", "Read no more than this of each log.")
        .default("2147483647")
        .value("max-message-size", Kind::Integer, "bytes", "The largest batch an index points at.")
        .default("5242880")
        .value("output", Kind::Text, "text|json", "json: an object on each line.")
        .ours()
}

impl Options {
    fn new(given: &Given) -> Result<Self, Stop> {
        let class = |name| Ok::<_, Stop>(given.value(name)?.unwrap_or(TEXT).to_owned());
        let decoder = if given.has("offsets-decoder") {
            Decoding::By(Decoder::Offsets)
        } else if given.has("transaction-log-decoder") {
            Decoding::By(Decoder::Transactions)
        } else {
            let (key, value) = (class("key-decoder-class")?, class("value-decoder-class")?);
            Decoding::Named { key, value }
        };
        let prints = [
            "print-data-log",
            "offsets-decoder",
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

fn run(given: &Given, out: &mut Out) -> Result<(), Stop> {
    given.require(&["files"])?;
    let options = Options::new(given)?;
    let files = given.value("files")?.unwrap_or_default().split(',').map(PathBuf::from);
    let files: Vec<PathBuf> = files.filter(|path| !path.as_os_str().is_empty()).collect();
    dump(&files, &options, out, &mut io::stderr()).map_err(|error| match error {
        DumpError::Write(error) => Stop::from(error),
        error => Stop::error(error),
    })
}

/// How records are read, as far as it is known before there is one.
#[derive(Debug, PartialEq, Eq)]
enum Decoding {
    By(Decoder),
    /// By classes, looked up when there is a log to read.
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

/// What is to be dumped, and how.
struct Options {
    /// Print the records' keys and values.
    print: bool,
    /// Go through the records of each batch.
    deep: bool,
    /// Print nothing else of a record.
    skip_metadata: bool,
    /// How keys and values are read.
    decoder: Decoding,
    /// Look at this many bytes of a segment at most.
    max_bytes: i32,
    /// The largest batch that an index may point at.
    max_message_size: i32,
    /// Check indexes only as a starting broker does.
    sanity_only: bool,
    /// Check indexes without printing them.
    verify_only: bool,
    /// Print a JSON object for each line.
    is_json: bool,
}

/// Dumps files one after the other, then what is wrong with them.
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

/// The offset that a file of a segment has in its name.
fn base_offset(path: &Path) -> Result<i64, DumpError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').next().unwrap_or_default();
    stem.parse().map_err(|_| DumpError::Name(path.to_owned()))
}

/// The whole path, for what is printed.
fn absolute(path: &Path) -> String {
    kit::absolute(path).display().to_string()
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
