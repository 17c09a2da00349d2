//! Parses kcat's single-letter options as `getopt` does.

use std::fmt;

use super::text::{TextError, check_pack, delimiter};

/// The mode of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// `-P`
    Produce,
    /// `-C`
    Consume,
    /// `-G`
    Group,
    /// `-L`
    List,
    /// `-Q`
    Query,
}

/// The start offset (`-o`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The first record.
    Beginning,
    /// The next record to be produced.
    End,
    /// The group's committed offset.
    Stored,
    /// An absolute offset.
    At(i64),
    /// This many records before the end.
    BeforeEnd(i64),
}

/// One `-t TOPIC:PARTITION:TIMESTAMP` of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) timestamp: i64,
}

/// The parsed command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) mode: Option<Mode>,
    pub(super) context: Option<String>,
    pub(super) command_config: Option<String>,
    pub(super) group: String,
    pub(super) topic: Option<String>,
    pub(super) queries: Vec<Query>,
    pub(super) partition: Option<i32>,
    pub(super) start: Option<Start>,
    pub(super) start_ts: Option<i64>,
    pub(super) stop_ts: Option<i64>,
    pub(super) exit_at_end: bool,
    pub(super) continue_on_error: bool,
    pub(super) format: Option<String>,
    pub(super) json: bool,
    pub(super) key_pack: Option<String>,
    pub(super) payload_pack: Option<String>,
    pub(super) delimiter: Vec<u8>,
    pub(super) key_delimiter: Option<Vec<u8>>,
    pub(super) fixed_key: Option<String>,
    /// Name and value of each `-H`.
    pub(super) headers: Vec<(String, Option<String>)>,
    pub(super) lines_of_file: bool,
    pub(super) count: Option<u64>,
    /// The metadata timeout, in seconds.
    pub(super) timeout: u64,
    pub(super) null: bool,
    pub(super) verbosity: i32,
    pub(super) tee: bool,
    pub(super) unbuffered: bool,
    /// The config files, in order; `None` to search the default locations.
    pub(super) files: Option<Vec<String>>,
    /// The settings given on the command line, in order.
    pub(super) properties: Vec<(String, String)>,
    /// Whether to print the settings and exit.
    pub(super) dump: bool,
    /// The positional arguments: files to produce, or topics to subscribe to.
    pub(super) words: Vec<String>,
}

/// A reason to stop parsing the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EarlyExit {
    /// `-h`
    Help,
    /// `-V`
    Version,
    /// `-X list`
    List,
    /// The argument is not a known option, or lacks its value.
    Unknown(String),
    /// The command line is invalid; only this message is printed.
    Fatal(String),
    /// Like [`Fatal`](Self::Fatal), but without kcat's error prefix.
    Plain(String),
}

impl From<TextError> for EarlyExit {
    fn from(error: TextError) -> Self {
        Self::Fatal(error.to_string())
    }
}

impl fmt::Display for EarlyExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Help | Self::Version | Self::List => Ok(()),
            Self::Unknown(word) => write!(f, "unknown argument: {word}"),
            Self::Fatal(text) | Self::Plain(text) => f.write_str(text),
        }
    }
}

/// The error message for the Avro options.
const NO_AVRO: &str = "Avro and schema registries are not supported";
/// The options that take a value.
const WITH_VALUE: &str = "GtpbzoDKkHdFXcfsrm";
/// The options that take no value.
const FLAGS: &str = "PCLQeEOqvTuZlVhJ";

/// Parses the arguments after the command name.
pub(super) fn parse(words: &[String]) -> Result<Options, EarlyExit> {
    let mut options =
        Options { delimiter: b"\n".to_vec(), timeout: 5, verbosity: 1, ..Options::default() };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            options.words.extend(words.cloned());
            break;
        }
        if word == "--help" {
            return Err(EarlyExit::Help);
        }
        if word == "--output=json"
            || word == "--output" && words.next().is_some_and(|it| it == "json")
        {
            options.flag('J')?;
            continue;
        }
        let (name, attached) = word.split_once('=').map_or((&**word, None), |(a, b)| (a, Some(b)));
        if matches!(name, "--bootstrap-server" | "--context" | "--command-config") {
            let value = attached.or_else(|| words.next().map(String::as_str));
            let value = value.ok_or_else(|| EarlyExit::Unknown(word.clone()))?;
            match name {
                "--command-config" => options.command_config = Some(value.to_owned()),
                "--context" => options.context = Some(value.to_owned()),
                _ => options.value('b', value)?,
            }
            continue;
        }
        let Some(letters) = word.strip_prefix('-').filter(|letters| !letters.is_empty()) else {
            options.words.push(word.clone());
            continue;
        };
        for (at, letter) in letters.char_indices() {
            if FLAGS.contains(letter) {
                options.flag(letter)?;
                continue;
            }
            if !WITH_VALUE.contains(letter) {
                return Err(EarlyExit::Unknown(word.clone()));
            }
            let after = letters.get(at + letter.len_utf8()..).filter(|after| !after.is_empty());
            let value = match after {
                Some(value) => value,
                None => words.next().ok_or_else(|| EarlyExit::Unknown(word.clone()))?,
            };
            options.value(letter, value)?;
            break;
        }
    }
    Ok(options)
}

impl Options {
    fn flag(&mut self, letter: char) -> Result<(), EarlyExit> {
        match letter {
            'P' => self.mode = Some(Mode::Produce),
            'C' => self.mode = Some(Mode::Consume),
            'L' => self.mode = Some(Mode::List),
            'Q' => self.mode = Some(Mode::Query),
            'e' => self.exit_at_end = true,
            'E' => self.continue_on_error = true,
            'J' => self.json = true,
            'l' => self.lines_of_file = true,
            'q' => self.verbosity = 0,
            'v' => self.verbosity += 1,
            'T' => self.tee = true,
            'u' => self.unbuffered = true,
            'Z' => self.null = true,
            'V' => return Err(EarlyExit::Version),
            'h' => return Err(EarlyExit::Help),
            // -O has no effect in kcat 1.7 either.
            _ => {}
        }
        Ok(())
    }

    fn value(&mut self, letter: char, value: &str) -> Result<(), EarlyExit> {
        match letter {
            'G' => {
                self.mode = Some(Mode::Group);
                value.clone_into(&mut self.group);
            }
            't' if self.mode == Some(Mode::Query) => self.queries.push(query(value)?),
            't' => self.topic = Some(value.to_owned()),
            'p' => {
                let partition = i32::try_from(number(value).0).unwrap_or(-1);
                self.partition = Some(partition).filter(|partition| *partition >= 0);
            }
            'b' => self.property("bootstrap.servers", value),
            'z' => self.property("compression.codec", value),
            'o' => self.start(value),
            'f' => self.format = Some(value.to_owned()),
            's' => self.pack(value)?,
            'D' => self.delimiter = delimiter(value)?,
            'K' => self.key_delimiter = Some(delimiter(value)?),
            'k' => self.fixed_key = Some(value.to_owned()),
            'H' => self.headers.push(header(value)?),
            'c' => self.count = u64::try_from(number(value).0).ok().filter(|count| *count > 0),
            'm' => self.timeout = u64::try_from(number(value).0).unwrap_or(0),
            'F' => {
                let files = self.files.get_or_insert_default();
                if !matches!(value, "-" | "none") {
                    files.push(value.to_owned());
                }
            }
            'X' => match value.split_once('=') {
                Some((name, value)) => self.property(name, value),
                None if value == "list" => return Err(EarlyExit::List),
                None if value == "dump" => self.dump = true,
                None => {
                    return Err(EarlyExit::Plain(format!(
                        "-X takes name=value, not {value}; -X list prints the names"
                    )));
                }
            },
            'd' => {
                return Err(EarlyExit::Fatal("-d: set RUST_LOG instead".to_owned()));
            }
            _ => return Err(EarlyExit::Fatal(NO_AVRO.to_owned())),
        }
        Ok(())
    }

    fn property(&mut self, name: &str, value: &str) {
        self.properties.push((name.to_owned(), value.to_owned()));
    }

    fn start(&mut self, value: &str) {
        if let Some(timestamp) = value.strip_prefix("s@") {
            self.start_ts = Some(time(timestamp).0);
            return;
        }
        if let Some(timestamp) = value.strip_prefix("e@") {
            self.stop_ts = Some(time(timestamp).0);
            return;
        }
        self.start = Some(match value {
            "end" => Start::End,
            "beginning" => Start::Beginning,
            "stored" => Start::Stored,
            value => match number(value).0 {
                offset if offset < 0 => Start::BeforeEnd(offset.saturating_neg()),
                offset => Start::At(offset),
            },
        });
    }

    fn pack(&mut self, value: &str) -> Result<(), EarlyExit> {
        let (key, payload) = match (value.strip_prefix("key="), value.strip_prefix("value=")) {
            (Some(key), _) => (Some(key), None),
            (None, Some(payload)) => (None, Some(payload)),
            (None, None) => (Some(value), Some(value)),
        };
        for (what, pack) in [("key", key), ("value", payload)] {
            match pack {
                Some("avro") => return Err(EarlyExit::Fatal(NO_AVRO.to_owned())),
                Some(pack) => check_pack(what, pack)?,
                None => {}
            }
        }
        self.key_pack = key.map(str::to_owned).or(self.key_pack.take());
        self.payload_pack = payload.map(str::to_owned).or(self.payload_pack.take());
        Ok(())
    }
}

/// Parses the leading number like C's `strtoll`. Also returns whether there is one.
fn number(text: &str) -> (i64, bool) {
    let text = text.trim_start();
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    let digits = digits.get(..end).unwrap_or_default();
    let value = digits.parse::<i64>().unwrap_or(if digits.is_empty() { 0 } else { i64::MAX });
    (if text.starts_with('-') { value.saturating_neg() } else { value }, !digits.is_empty())
}

/// Like [`number`], but a date or an age is read as a whole, not as its leading digits.
fn time(text: &str) -> (i64, bool) {
    // kcat ignores the unit of `1000ms`, which is therefore a Unix time and not an age.
    if let Some(Ok(unix_ms)) = text.strip_suffix("ms").map(str::parse) {
        return (unix_ms, true);
    }
    let time = ottla_config::spelling::time_ms(text, ottla_inspect::now_ms());
    time.map_or_else(|_| number(text), |ms| (ms.max(0), true))
}

fn query(text: &str) -> Result<Query, EarlyExit> {
    let wrong = || EarlyExit::Fatal("-Q takes -t topic:partition:time".to_owned());
    let mut parts = text.splitn(3, ':');
    let (Some(topic), Some(partition), Some(timestamp)) =
        (parts.next(), parts.next(), parts.next())
    else {
        return Err(wrong());
    };
    let ((partition, true), (timestamp, true)) = (number(partition), time(timestamp)) else {
        return Err(wrong());
    };
    let partition = i32::try_from(partition).map_err(|_| wrong())?;
    Ok(Query { topic: topic.to_owned(), partition, timestamp })
}

fn header(text: &str) -> Result<(String, Option<String>), EarlyExit> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (text, None),
    };
    if name.is_empty() {
        return Err(EarlyExit::Fatal("-H takes name=value, or a name alone".to_owned()));
    }
    Ok((name.to_owned(), value))
}

#[cfg(test)]
#[path = "options_tests.rs"]
mod tests;
