//! Reads the input on a dedicated thread, so that waiting for input blocks nothing else.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;

use ottla_client::NewRecord;
use ottla_inspect::records::is_printed_record;
use tokio::sync::mpsc;

use super::Input;
use super::lines::Lines;
use super::load::Load;
use super::rules::Rules;
use crate::kit::{Progress, Stop, length_of};
use crate::schemas::Encoder;

/// The read buffer size.
const BUFFER: usize = 128 << 10;
/// The number of chunks read ahead of the producer.
const READ_AHEAD: usize = 4;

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

    /// Starts the reader thread for plain lines. With `is_guessed`, nobody has chosen that format,
    /// so whole records are refused.
    pub(super) fn start(
        file: File,
        rules: Rules,
        encoders: Vec<Encoder>,
        input: Input,
        is_guessed: bool,
    ) -> Self {
        let (to, chunks) = mpsc::channel(READ_AHEAD);
        let is_interactive = file.is_terminal() && io::stdout().is_terminal();
        let prompt =
            is_interactive.then(|| io::stdout().as_fd().try_clone_to_owned().ok()).flatten();
        // The thread ends with the input or with the process.
        std::thread::spawn(move || {
            read(file, &rules, &encoders, input, is_guessed, prompt.map(File::from), &to)
        });
        Self { chunks }
    }

    /// Returns the next records, or `None` at the end of the input.
    pub(super) async fn next(&mut self) -> Option<Chunk> {
        self.chunks.recv().await
    }
}

fn read(
    file: File,
    rules: &Rules,
    encoders: &[Encoder],
    input: Input,
    is_guessed: bool,
    prompt: Option<File>,
    to: &mpsc::Sender<Chunk>,
) {
    let mut buffer = vec![0; BUFFER];
    let mut taken =
        LineParser { rules, encoders, lines: Lines::default(), number: 0, prompt, is_guessed };
    let mut progress = Progress::of_bytes(length_of(file.as_fd()));
    taken.show_prompt();
    let failed =
        |why: io::Error| Chunk::Failed(Vec::new(), format!("cannot read the input: {why}"));
    let text = match input {
        Input::Bytes => Ok(Box::new(file) as Box<dyn Read>),
        Input::Text => ottla_config::utf8_reader(file, encoding_rs::UTF_8),
    };
    let mut text = match text {
        Ok(text) => text,
        Err(error) => return drop(to.blocking_send(failed(error))),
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
        if to.blocking_send(chunk).is_err() || ends {
            return;
        }
    }
}

/// The parser state.
struct LineParser<'a> {
    rules: &'a Rules,
    encoders: &'a [Encoder],
    lines: Lines,
    number: u64,
    /// Whether this is `ottla produce` without `--format`.
    is_guessed: bool,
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
        self.records(found)
    }

    fn records(&mut self, lines: Vec<bytes::Bytes>) -> Chunk {
        let mut records = Vec::with_capacity(lines.len());
        for line in lines {
            self.number += 1;
            if self.number == 1 && self.is_guessed && is_printed_record(&line) {
                let why = "line 1 is a whole record: add `--format records` to copy it, or \
                           `--format lines` to store each line as a value";
                return Chunk::Failed(records, why.to_owned());
            }
            if !self.encoders.is_empty() && line.trim_ascii().is_empty() {
                continue;
            }
            let mut record = match self.rules.parse(&line, self.number) {
                Ok(parts) => NewRecord {
                    key: parts.key,
                    value: parts.value,
                    headers: parts.headers,
                    ..NewRecord::default()
                },
                Err(error) => return Chunk::Failed(records, error.to_string()),
            };
            if let Err(error) = self.encoders.iter().try_for_each(|it| it.encode(&mut record)) {
                return Chunk::Failed(records, format!("line {}: {error}", self.number));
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
