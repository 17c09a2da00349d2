//! Reads the input on a dedicated thread, so that waiting for input blocks nothing else.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;

use ottla_client::NewRecord;
use ottla_inspect::records::{Encoder, is_printed_record, too_long};
use tokio::sync::mpsc;

use super::Input;
use super::lines::Lines;
use super::load::Load;
use super::rules::Rules;
use crate::kit::{Progress, Stop, length_of};

/// The read buffer size.
const BUFFER: usize = 128 << 10;
/// The number of chunks read ahead of the producer.
const READ_AHEAD: usize = 4;
/// Follows the error in a file that was checked first.
pub(super) const NOTHING_SENT: &str = "Nothing was sent.";

/// The records from one read.
#[derive(Debug)]
pub(super) enum Chunk {
    /// Records, in order.
    Records(Vec<NewRecord>),
    /// Records, followed by the error that ended the input.
    Failed(Vec<NewRecord>, String),
}

/// A stream of records parsed from the input.
pub(super) struct Source {
    chunks: mpsc::Receiver<Chunk>,
}

/// Opens a file, or else standard input.
pub(super) fn open(path: Option<&str>) -> Result<File, Stop> {
    let file = match path {
        None | Some("-") => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        Some(path) => File::open(path),
    };
    let name = path.unwrap_or("standard input");
    file.map_err(|error| Stop::error(format!("cannot read {name}: {error}")))
}

impl Source {
    /// Starts the reader thread for a table or JSON Lines.
    pub(super) fn load(file: File, load: Load) -> Self {
        let (to, chunks) = mpsc::channel(READ_AHEAD);
        std::thread::spawn(move || load.run(file, &to));
        Self { chunks }
    }

    /// Starts the reader thread for plain lines.
    pub(super) fn lines(file: File, mut reader: LineReader) -> Self {
        let (to, chunks) = mpsc::channel(READ_AHEAD);
        let is_interactive = file.is_terminal() && io::stdout().is_terminal();
        let prompt =
            is_interactive.then(|| io::stdout().as_fd().try_clone_to_owned().ok()).flatten();
        // The thread ends with the input or with the process.
        std::thread::spawn(move || {
            let mut send = |chunk| to.blocking_send(chunk).is_ok();
            match reader.check(&file) {
                Ok(()) => reader.read(&file, prompt.map(File::from), &mut send),
                Err(why) => _ = send(Chunk::Failed(Vec::new(), format!("{why}\n{NOTHING_SENT}"))),
            }
        });
        Self { chunks }
    }

    /// Returns the next records, or `None` at the end of the input.
    pub(super) async fn next(&mut self) -> Option<Chunk> {
        self.chunks.recv().await
    }
}

/// How plain lines become records.
pub(super) struct LineReader {
    pub(super) rules: Rules,
    pub(super) input: Input,
    /// `None` unless a schema applies.
    pub(super) encoder: Option<Encoder>,
    /// Whether nobody has chosen this format, so that whole records are refused.
    pub(super) is_guessed: bool,
    pub(super) max_line_bytes: usize,
}

impl LineReader {
    /// Tries a file against its schema, so that a mistake in its last line leaves nothing half
    /// loaded. A pipe may never end.
    fn check(&mut self, mut file: &File) -> Result<(), String> {
        if self.encoder.is_none() || !file.metadata().is_ok_and(|it| it.is_file()) {
            return Ok(());
        }
        let start = file.stream_position().map_err(unreadable)?;
        let mut result = Ok(());
        self.read(file, None, &mut |chunk| {
            if let Chunk::Failed(_, why) = chunk {
                result = Err(why);
            }
            true
        });
        file.seek(SeekFrom::Start(start)).map_err(unreadable)?;
        result
    }

    /// Passes on the records of each read, until `send` returns false.
    fn read(&mut self, file: &File, prompt: Option<File>, send: &mut dyn FnMut(Chunk) -> bool) {
        let mut buffer = vec![0; BUFFER];
        let mut progress = Progress::of_bytes(length_of(file.as_fd()));
        let failed = |why| Chunk::Failed(Vec::new(), unreadable(why));
        let input = self.input;
        let mut taken = LineParser { reader: self, lines: Lines::default(), number: 0, prompt };
        taken.show_prompt();
        let text = match input {
            Input::Bytes => Ok(Box::new(file) as Box<dyn Read>),
            Input::Text => ottla_config::utf8_reader(file, encoding_rs::UTF_8),
        };
        let mut text = match text {
            Ok(text) => text,
            Err(error) => {
                send(failed(error));
                return;
            }
        };
        loop {
            let read = text.read(&mut buffer);
            let is_end = matches!(read, Ok(0));
            let chunk = match read {
                Ok(length) => {
                    if let Some(progress) = &mut progress {
                        progress.add(length as u64);
                    }
                    taken.take(buffer.get(..length).unwrap_or_default(), is_end)
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => failed(error),
            };
            let ends = is_end || matches!(chunk, Chunk::Failed(..));
            if !send(chunk) || ends {
                return;
            }
        }
    }
}

fn unreadable(why: io::Error) -> String {
    format!("cannot read the input: {why}")
}

/// The parser state.
struct LineParser<'a> {
    reader: &'a mut LineReader,
    lines: Lines,
    number: u64,
    /// A duplicate of the stdout descriptor for the `>` prompt, if the session is interactive.
    /// Writing to it bypasses the lock and line buffer of `io::stdout`.
    prompt: Option<File>,
}

impl LineParser<'_> {
    fn take(&mut self, bytes: &[u8], is_end: bool) -> Chunk {
        let mut found = Vec::new();
        self.lines.push(bytes, |line| found.push(line));
        if is_end {
            found.extend(self.lines.finish());
        }
        let limit = self.reader.max_line_bytes;
        match self.records(found) {
            Chunk::Records(records) if self.lines.pending_bytes() > limit => {
                Chunk::Failed(records, too_long(&format!("line {}", self.number + 1), limit))
            }
            chunk => chunk,
        }
    }

    fn records(&mut self, lines: Vec<bytes::Bytes>) -> Chunk {
        let mut records = Vec::with_capacity(lines.len());
        for line in lines {
            self.number += 1;
            if self.number == 1 && self.reader.is_guessed && is_printed_record(&line) {
                let why = "line 1 is a whole record: add `--format records` to copy it, or \
                           `--format lines` to store each line as a value";
                return Chunk::Failed(records, why.to_owned());
            }
            if self.reader.encoder.is_some() && line.trim_ascii().is_empty() {
                continue;
            }
            let mut record = match self.reader.rules.parse(&line, self.number) {
                Ok(parts) => NewRecord {
                    key: parts.key,
                    value: parts.value,
                    headers: parts.headers,
                    ..NewRecord::default()
                },
                Err(error) => return Chunk::Failed(records, error.to_string()),
            };
            if let Some(encoder) = &mut self.reader.encoder
                && let Err(error) = encoder.conform(&mut record, None)
            {
                let why = String::from(Stop::from(error));
                return Chunk::Failed(records, format!("line {}: {why}", self.number));
            }
            records.push(record);
            self.show_prompt();
        }
        Chunk::Records(records)
    }

    fn show_prompt(&self) {
        if let Some(mut prompt) = self.prompt.as_ref() {
            // Ignore a failure to write the prompt: if the terminal is gone, the next read from
            // stdin reports it.
            _ = prompt.write_all(b">");
        }
    }
}
