//! The file source, which sends each line as a string, and the file sink, which appends each value
//! as a line.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::cursor::{MAX_LINE_BYTES, Next, open};
use super::rotation;
use super::tail::{Followed, Tail};
use crate::convert::passes_bytes;
use crate::{
    Config, Data, Error, Offsets, Problem, Record, Result, Setting, Sink, SinkRecord, Source,
    SourceContext, Text, Value,
};

const SCAN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_WARNINGS: usize = 5;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const PATH_HEADER: &str = "ottla.file.header";

pub(crate) struct FileSource;

impl Source for FileSource {
    const CLASSES: &[&str] = &["org.apache.kafka.connect.file.FileStreamSourceConnector"];
    const SETTINGS: &[Setting] = &[
        Setting::path("file", "The file to follow, or a pattern such as /var/log/*.log.")
            .required(),
        Setting::string("topic", "The topic for the lines.").required(),
        Setting::string(PATH_HEADER, "The name of a header for the path of each line's file."),
    ];

    fn uses_setting(_: &Config, key: &str) -> bool {
        Setting::is_among(Self::SETTINGS, key)
    }

    async fn validate(config: &Config) -> Vec<Problem> {
        let path = Path::new(config.string("file"));
        let error = open(config, path, File::options().read(true)).err().filter(|_| path.exists());
        rotation::pattern(config)
            .err()
            .into_iter()
            .chain(error.map(|it| Problem::new("file", it)))
            .collect()
    }

    async fn run(config: &Config, context: &mut SourceContext) -> Result<()> {
        let (mut tail, output) = (Tail::new(config, context.offsets())?, Output::new(config));
        loop {
            let started = Instant::now();
            let is_settled = tail.scan()?;
            // Scans of many files take a small share of the time.
            let pause = (started.elapsed() * 10).clamp(SCAN_INTERVAL, 20 * SCAN_INTERVAL);
            context.ready();
            context.warn(warning(config, &tail).as_deref());
            if is_settled {
                send_backlog(&mut tail, &output, context).await?;
            }
            sleep(pause).await;
        }
    }
}

fn warning(config: &Config, tail: &Tail<'_>) -> Option<String> {
    let warnings = tail.warnings(Instant::now());
    match warnings.len() {
        0 if tail.files.is_empty() => {
            Some(format!("no file matches {} on this worker", config.string("file")))
        }
        0 => None,
        1..=MAX_WARNINGS => Some(warnings.join("; ")),
        count => {
            Some(format!("{}; {} more", warnings[..MAX_WARNINGS].join("; "), count - MAX_WARNINGS))
        }
    }
}

/// How lines become records.
struct Output {
    topic: Text,
    header: Option<Text>,
    /// Other converters would write a line that is no text in base64.
    passes_bytes: bool,
}

impl Output {
    fn new(config: &Config) -> Self {
        Self {
            topic: config.string("topic").into(),
            header: config.get(PATH_HEADER).map(Text::from),
            passes_bytes: passes_bytes(config),
        }
    }

    /// `None` for a line that the topic cannot get as it is.
    fn value(&self, line: Bytes) -> Option<Data> {
        match Text::from_utf8(line.clone()) {
            Ok(text) => Some(text.into()),
            Err(_) => self.passes_bytes.then(|| Value::Bytes(line).into()),
        }
    }
}

async fn send_backlog(
    tail: &mut Tail<'_>,
    output: &Output,
    context: &mut SourceContext,
) -> Result<()> {
    for (id, length) in tail.backlog()? {
        while let Some(file) = tail.files.get_mut(&id).filter(|it| it.mark.position < length)
            && send_lines(file, output, context).await?
        {
            tail.save(|partition, offset| context.set_offset(partition, offset));
            context.checkpoint().await?;
        }
    }
    tail.save(|partition, offset| context.set_offset(partition, offset));
    context.checkpoint().await.map(drop)
}

/// Sends the lines of one read, and returns whether the position has moved.
async fn send_lines(
    file: &mut Followed,
    output: &Output,
    context: &mut SourceContext,
) -> Result<bool> {
    let (position, next) = (file.mark.position, file.next()?);
    let path = file.path.display();
    let bytes = match next {
        Next::End => return Ok(false),
        Next::TooLong => {
            let reason =
                format!("{path}: the line at byte {position} exceeds {MAX_LINE_BYTES} bytes");
            return context.reject(Error::bad_record(reason)).map(|()| true);
        }
        Next::Lines(bytes) => bytes,
    };
    // A line has the same header whether it is read before or after a rotation.
    let log = || Text::from(rotation::log_of(&file.path).to_string_lossy().into_owned());
    let header = output.header.as_ref().map(|name| (name.clone(), log().into()));
    let mut rest =
        bytes.strip_prefix(BYTE_ORDER_MARK).filter(|_| position == 0).unwrap_or(&bytes[..]);
    while !rest.is_empty() {
        if context.is_full() {
            context.flush().await?;
        }
        let start = position + (bytes.len() - rest.len()) as u64;
        let line;
        (line, rest) = rest.split_at(memchr::memchr(b'\n', rest).map_or(rest.len(), |at| at + 1));
        let line = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line);
        let Some(value) = output.value(bytes.slice_ref(line)) else {
            context.reject(Error::bad_record(format!(
                "{path}: the line at byte {start} is not UTF-8: to pass its bytes on, use \
                 StringConverter without transforms"
            )))?;
            continue;
        };
        let mut record = Record::new(output.topic.clone(), value);
        record.headers.extend(header.clone());
        context.send(record)?;
    }
    Ok(true)
}

pub(crate) struct FileSink(Config);

impl Sink for FileSink {
    const CLASSES: &[&str] = &["org.apache.kafka.connect.file.FileStreamSinkConnector"];
    const SETTINGS: &[Setting] = &[Setting::path("file", "The file to append to.")];

    fn uses_setting(_: &Config, key: &str) -> bool {
        Setting::is_among(Self::SETTINGS, key)
    }

    async fn validate(config: &Config) -> Vec<Problem> {
        let reason = match config.get("file").map(Path::new) {
            None => config.allowed.as_ref().map(|_| "a value is required".to_owned()),
            Some(_) if config.get("ottla.worker").is_some() => None,
            Some(path) if path.exists() => {
                open(config, path, File::options().append(true)).err().map(|it| it.to_string())
            }
            Some(path) => {
                (!path.with_file_name(".").is_dir()).then(|| "create its directory".into())
            }
        };
        Vec::from_iter(reason.map(|reason| Problem::new("file", reason)))
    }

    async fn start(config: &Config) -> Result<Self> {
        Ok(Self(config.clone()))
    }

    fn writes_keys(&self) -> bool {
        false
    }

    async fn put(&mut self, records: &[SinkRecord], _: &Offsets) -> Result<()> {
        let mut lines = Vec::new();
        for SinkRecord { record, .. } in records {
            record.value.view().write_plain(&mut lines);
            lines.push(b'\n');
        }
        let Some(path) = self.0.get("file").map(Path::new) else {
            return Ok(std::io::stdout().write_all(&lines)?);
        };
        // Opening the file for each batch follows its rotation.
        let file = open(&self.0, path, File::options().read(true).append(true).create(true))?;
        append(&file, path, &lines).map_err(|error| Error::from(error).within(path.display()))
    }
}

fn append(mut file: &File, path: &Path, lines: &[u8]) -> std::io::Result<()> {
    file.lock()?;
    let (length, mut last) = (file.metadata()?.len(), *b"\n");
    file.read_at(&mut last, length.saturating_sub(1))?;
    if length == 0 {
        File::open(path.with_file_name("."))?.sync_all()?;
    } else if last != *b"\n" {
        // A crash has cut the last line short.
        file.write_all(b"\n")?;
    }
    file.write_all(lines).and_then(|()| file.sync_data()).inspect_err(|_| _ = file.set_len(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_not_utf8_keeps_its_bytes_or_is_refused() {
        let line = Bytes::from_static(b"5 \xa3");
        let value = |converter| {
            Output::new(&Config::new(&[], [("value.converter", converter)])).value(line.clone())
        };
        assert_eq!(value("StringConverter"), Some(Value::Bytes(line.clone()).into()));
        assert_eq!(value("JsonConverter"), None);
    }
}
