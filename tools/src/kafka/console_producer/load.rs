//! Loads a table, a JSON array or JSON Lines, with the import that the console uses.
//!
//! A file is read twice, first only to check it, so that a mistake in its last row leaves nothing
//! half loaded. A table or an array from a pipe is copied to a temporary file for that. JSON Lines
//! from a pipe may never end, and are sent as they arrive.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use ottla_client::NewRecord;
use ottla_inspect::records::{CellFormat, Destination, Encoder, Import, InputFormat, invalid};
use tokio::sync::mpsc;

use super::source::{Chunk, NOTHING_SENT};
use crate::clients::producing::Target;
use crate::kit::{ParsedArgs, Progress, Stop};

/// The most records that are passed to the producer at a time.
const CHUNK_RECORDS: usize = 500;
const FOR_TABLES: [&str; 3] = ["header-line", "decimal-comma", "date-format"];

/// The extension of `--file`, in lower case.
fn extension(given: &ParsedArgs) -> Result<String, Stop> {
    let extension = given.value("file")?.and_then(|path| Path::new(path).extension()?.to_str());
    Ok(extension.unwrap_or_default().to_ascii_lowercase())
}

/// The format that the options of `ottla produce` ask for; `None` for plain lines.
pub(super) fn format(given: &ParsedArgs) -> Result<Option<InputFormat>, Stop> {
    let implied = match extension(given)?.as_str() {
        // The reader of tables recognises a workbook, and says what to do.
        "csv" | "tsv" | "xlsx" | "xls" | "ods" | "gz" | "zip" => "csv",
        "jsonl" | "ndjson" | "json" => "jsonl",
        _ if FOR_TABLES.iter().any(|option| given.has(option)) => "csv",
        _ if given.has("key-field") => "jsonl",
        _ => "lines",
    };
    let name = given.value("format")?.unwrap_or(implied);
    let (format, unused): (_, &[&str]) = match name {
        "lines" => (None, &["key-field", "encoding", "keep-partitions", "new-timestamps"]),
        "csv" => (Some(InputFormat::Csv), &[]),
        "jsonl" => (Some(InputFormat::Values), &["keep-partitions"]),
        "json-array" => (Some(InputFormat::Array), &["keep-partitions"]),
        "records" => (Some(InputFormat::Records), &["key-field"]),
        _ => {
            return Err(given.usage(&format!(
                "unknown format '{name}': use lines, csv, jsonl for a JSON value on each line, \
                 json-array for the items of one array, or records for the output of `ottla \
                 consume --output json`"
            )));
        }
    };
    let for_lines = ["key-separator", "reader-property", "property", "reader-config"];
    let unused = unused.iter().chain(for_lines.iter().filter(|_| format.is_some()));
    let mut unused = unused.chain(FOR_TABLES.iter().filter(|_| name != "csv"));
    match unused.find(|option| given.has(option)) {
        Some(option) => Err(given.usage(&format!("--{option} does not apply to --format {name}"))),
        None => Ok(format),
    }
}

pub(super) struct Load {
    import: Import,
    encoder: Encoder,
    destination: Destination,
}

impl Load {
    pub(super) async fn new(
        given: &ParsedArgs,
        format: InputFormat,
        encoder: Encoder,
        target: &Target,
    ) -> Result<Self, Stop> {
        let destination = target.destination(&given.values("ignore")).await;
        let import = Import {
            format,
            may_be_document: !given.has("format") && extension(given)? == "json",
            encoding: given.value("encoding")?.map(str::to_owned),
            key_field: given.value("key-field")?.map(str::to_owned),
            header_line: given.number("header-line")?,
            cells: CellFormat {
                has_decimal_comma: given.has("decimal-comma"),
                date: given.value("date-format")?.map(str::to_owned),
            },
            max_record_bytes: destination.max_record_bytes,
            keep_partitions: given.has("keep-partitions"),
            keep_timestamps: given.has("new-timestamps").then_some(false),
        };
        Ok(Self { import, encoder, destination })
    }

    /// Passes on the records of `file`, and then the error that has ended it, if any. It blocks.
    pub(super) fn run(mut self, file: File, to: &mpsc::Sender<Chunk>) {
        let outbox = Outbox { records: RefCell::default(), to };
        let last = match self.check_and_send(file, &outbox) {
            Ok(()) => Chunk::Records(outbox.records.take()),
            Err(error) => Chunk::Failed(outbox.records.take(), error.to_string()),
        };
        // The receiver is gone if the command has already failed.
        _ = to.blocking_send(last);
    }

    fn check_and_send(&mut self, mut file: File, outbox: &Outbox<'_>) -> io::Result<()> {
        if !file.metadata()?.is_file() {
            if matches!(self.import.format, InputFormat::Records | InputFormat::Values) {
                let input = Pass { file: (&file).take(u64::MAX), progress: None, outbox };
                return self.read(input, |record| outbox.push(record)).map(drop);
            }
            file = spool(&mut file).map_err(|error| {
                io::Error::other(format!("cannot copy the input to a file in TMPDIR: {error}"))
            })?;
        }
        let start = file.stream_position()?;
        let length = file.metadata()?.len().saturating_sub(start);
        let pass = |step| Pass {
            file: (&file).take(length),
            progress: Progress::of_step(step, length),
            outbox,
        };
        let notes = self.read(pass("Checking"), |_| Ok(()));
        for note in notes.map_err(|it| io::Error::other(format!("{it}\n{NOTHING_SENT}")))? {
            eprintln!("{note}");
        }
        (&file).seek(SeekFrom::Start(start))?;
        self.read(pass("Sending"), |record| outbox.push(record)).map(drop)
    }

    fn read(
        &mut self,
        mut input: Pass<'_>,
        sink: impl Fn(NewRecord) -> io::Result<()>,
    ) -> io::Result<Vec<String>> {
        let notes = self.import.read(&mut input, &mut self.encoder, &mut |record| {
            self.destination.check(&record)?;
            sink(record).map_err(invalid)
        });
        notes.map_err(|error| io::Error::other(String::from(Stop::from(error))))
    }
}

/// Copies a pipe to a file without a name.
fn spool(pipe: &mut File) -> io::Result<File> {
    let mut copy = tempfile::tempfile()?;
    io::copy(pipe, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// The records that are read and not yet passed to the producer.
struct Outbox<'a> {
    records: RefCell<Vec<NewRecord>>,
    to: &'a mpsc::Sender<Chunk>,
}

impl Outbox<'_> {
    fn push(&self, record: NewRecord) -> io::Result<()> {
        self.records.borrow_mut().push(record);
        if self.records.borrow().len() < CHUNK_RECORDS { Ok(()) } else { self.flush() }
    }

    /// Fails once the command has stopped sending.
    fn flush(&self) -> io::Result<()> {
        let sent = self.to.blocking_send(Chunk::Records(self.records.take()));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// One pass through the input.
struct Pass<'a> {
    file: io::Take<&'a File>,
    progress: Option<Progress>,
    outbox: &'a Outbox<'a>,
}

impl Read for Pass<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // No record may wait for more input, which can take any time.
        self.outbox.flush()?;
        let length = self.file.read(buffer)?;
        if let Some(progress) = &mut self.progress {
            progress.add(length as u64);
        }
        Ok(length)
    }
}
