//! `-P`: produces messages from delimited input or from files.

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_client::admin::Admin;
use ottla_client::{ClientConfig, ClientError, NewRecord, ProduceError, Producer, ProducerConfig};
use ottla_inspect::records::{Encoder, Placer};
use ottla_wire::record::Header;
use tokio::sync::mpsc;

use super::list::{broker_error_text, metadata};
use super::options::Options;
use super::settings::{fatal, reason};
use crate::clients::producing::Target;
use crate::kit::{Out, Properties, Stop};
use crate::schemas::encoder_for;

/// The read buffer size.
const BUFFER: usize = 128 << 10;
/// The number of chunks read ahead of the producer.
const READ_AHEAD: usize = 4;
/// The partitioner of librdkafka that ignores keys.
const RANDOM: &str = "random";

/// The source of the messages.
enum Input {
    /// Messages between delimiters, from standard input or from a file.
    Stream(Box<dyn Read + Send>),
    /// One message per file.
    Files(Vec<String>),
}

/// Builds a record from the bytes between two delimiters.
struct RecordBuilder {
    topic: String,
    partition: Option<i32>,
    key_delimiter: Option<Vec<u8>>,
    fixed_key: Option<Bytes>,
    headers: Vec<Header>,
    null: bool,
}

impl RecordBuilder {
    fn new(options: &Options) -> Self {
        let header = |(name, value): &(String, Option<String>)| Header {
            key: Bytes::copy_from_slice(name.as_bytes()),
            value: value.as_ref().map(|value| Bytes::copy_from_slice(value.as_bytes())),
        };
        Self {
            topic: options.topic.clone().unwrap_or_default(),
            partition: options.partition,
            key_delimiter: options.key_delimiter.clone(),
            fixed_key: options.fixed_key.as_ref().map(|key| Bytes::from(key.clone())),
            headers: options.headers.iter().map(header).collect(),
            null: options.null,
        }
    }

    fn record(&self, key: Option<Bytes>, value: Option<Bytes>) -> NewRecord {
        NewRecord {
            topic: self.topic.clone(),
            partition: self.partition,
            timestamp: None,
            key: key.or_else(|| self.fixed_key.clone()),
            value,
            headers: self.headers.clone(),
        }
    }

    fn message(&self, mut text: Bytes) -> NewRecord {
        let place = self.key_delimiter.as_ref().and_then(|delimiter| {
            let at = find(&text, delimiter, 0)?;
            Some((at, delimiter.len()))
        });
        let Some((at, length)) = place else { return self.record(None, Some(text)) };
        let key = text.split_to(at);
        drop(text.split_to(length));
        let there = |bytes: &Bytes| !(self.null && bytes.is_empty());
        self.record(Some(key).filter(there), Some(text).filter(there))
    }
}

fn find(hay: &[u8], needle: &[u8], from: usize) -> Option<usize> {
    if needle.is_empty() {
        return None;
    }
    let rest = hay.get(from..)?;
    let found = match needle {
        [one] => rest.iter().position(|byte| byte == one),
        needle => rest.windows(needle.len()).position(|window| window == needle),
    };
    found.map(|at| from + at)
}

/// The messages from one read, and the error that ended the input after them, if any.
type Chunk = (Vec<Bytes>, Option<String>);

/// Reads `input` on a thread of its own.
fn read(mut input: Box<dyn Read + Send>, delimiter: Vec<u8>, most: usize) -> mpsc::Receiver<Chunk> {
    let (to, chunks) = mpsc::channel(READ_AHEAD);
    // The thread ends with the input or with the process.
    std::thread::spawn(move || {
        let mut buffer = vec![0; BUFFER];
        let mut held = BytesMut::new();
        loop {
            let length = match input.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    let text = format!("Unable to read message: {error}");
                    // Ignore a send error: it only means that the receiver has stopped.
                    _ = to.blocking_send((Vec::new(), Some(text)));
                    return;
                }
            };
            let searched = held.len().saturating_sub(delimiter.len());
            held.extend_from_slice(buffer.get(..length).unwrap_or_default());
            let (mut found, mut from) = (Vec::new(), searched);
            while let Some(at) = find(&held, &delimiter, from) {
                found.push(held.split_to(at).freeze());
                drop(held.split_to(delimiter.len()));
                from = 0;
            }
            let too_large = held.len() > most;
            if length == 0 && !held.is_empty() {
                found.push(held.split().freeze());
            }
            let error = too_large
                .then(|| format!("a message is larger than {most} bytes (message.max.bytes)"));
            let ends = length == 0 || too_large;
            // Consecutive delimiters do not make an empty message.
            found.retain(|message| !message.is_empty());
            if to.blocking_send((found, error)).is_err() || ends {
                return;
            }
        }
    });
    chunks
}

/// Produces all input and reports every message that fails.
pub(super) async fn produce(
    options: &Options,
    mut config: ProducerConfig,
    properties: &Properties,
    out: &mut Out,
) -> Result<(), Stop> {
    if options.delimiter.is_empty() {
        return Err(fatal("-P needs a non-empty delimiter (-D)"));
    }
    config.batching.ignore_keys |= properties.get("partitioner") == Some(RANDOM);
    let input = input(options)?;
    let most = config.batching.max_request_size;
    let nowhere = lacks_partition(options, config.client.clone()).await?;
    let mut sender = Sender {
        producer: Producer::start(config.clone())?,
        config,
        properties,
        placer: None,
        encoder: None,
        nowhere,
        failed: Arc::default(),
        verbose: options.verbosity > 0,
        most,
    };
    let builder = RecordBuilder::new(options);
    let sent = match input {
        Input::Files(paths) => sender.send_files(&paths, &builder).await,
        Input::Stream(stream) => {
            let chunks = read(stream, options.delimiter.clone(), most);
            tokio::select! {
                sent = sender.send_stream(chunks, &builder, options, out) => sent,
                // On an interrupt, kcat flushes what it has and exits normally.
                () = crate::kit::interrupted() => Ok(()),
            }
        }
    };
    sender.producer.close(Duration::MAX).await;
    sent?;
    if sender.failed.load(Ordering::Relaxed) == 0 { Ok(()) } else { Err(Stop::Exit(1)) }
}

/// Whether the topic exists but lacks the requested partition. This is checked up front, because
/// the producer would otherwise wait for the partition as long as it waits for a topic that is
/// being created.
async fn lacks_partition(options: &Options, client: ClientConfig) -> Result<bool, Stop> {
    let (Some(topic), Some(partition)) = (options.topic.as_deref(), options.partition) else {
        return Ok(false);
    };
    let admin = Admin::start(client)?;
    let response = metadata(&admin, Some(&[topic]), options.timeout).await;
    admin.close().await;
    // Leave it to the producer to report an unresponsive broker.
    let found = response.ok().and_then(|response| response.topics.into_iter().next());
    let found = found.filter(|found| found.error_code == 0 && !found.partitions.is_empty());
    let lacks = found.map(|found| !found.partitions.iter().any(|p| p.partition_index == partition));
    Ok(lacks.unwrap_or(false))
}

fn input(options: &Options) -> Result<Input, Stop> {
    if !options.lines_of_file {
        return Ok(match options.words.as_slice() {
            [] => Input::Stream(Box::new(io::stdin())),
            paths => Input::Files(paths.to_vec()),
        });
    }
    match options.words.as_slice() {
        [] => Ok(Input::Stream(Box::new(io::stdin()))),
        [path] => match File::open(path) {
            Ok(file) => Ok(Input::Stream(Box::new(file))),
            Err(error) => Err(fatal(&format!("Cannot open {path}: {}", reason(&error)))),
        },
        _ => Err(fatal("-l takes one file")),
    }
}

struct Sender<'a> {
    producer: Producer,
    config: ProducerConfig,
    properties: &'a Properties,
    /// `None` until the cluster has responded.
    placer: Option<Placer>,
    /// `None` unless the topic has a schema.
    encoder: Option<Encoder>,
    /// Whether the target partition does not exist.
    nowhere: bool,
    failed: Arc<AtomicU64>,
    verbose: bool,
    most: usize,
}

impl Sender<'_> {
    async fn send_stream(
        &mut self,
        mut chunks: mpsc::Receiver<Chunk>,
        builder: &RecordBuilder,
        options: &Options,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let mut count = 0;
        while let Some((messages, error)) = chunks.recv().await {
            let mut records = Vec::new();
            let mut is_done = false;
            for text in messages {
                if options.tee {
                    out.write_all(&text)?;
                }
                records.push(builder.message(text));
                count += 1;
                is_done = options.count == Some(count);
                if is_done {
                    break;
                }
            }
            self.send_all(records).await?;
            if is_done {
                return Ok(());
            }
            if options.tee {
                out.flush()?;
            }
            if let Some(error) = error {
                return Err(fatal(&error));
            }
        }
        Ok(())
    }

    async fn send_files(&mut self, paths: &[String], builder: &RecordBuilder) -> Result<(), Stop> {
        let mut bad = 0;
        for path in paths {
            match std::fs::read(path) {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => self.send_all(vec![builder.record(None, Some(bytes.into()))]).await?,
                Err(error) => {
                    bad += 1;
                    self.notice(&format!("Failed to open {path}: {}", reason(&error)));
                }
            }
        }
        if bad == paths.len() {
            return Err(Stop::Exit(1));
        }
        if bad > 0 {
            self.notice(&format!("Failed to produce from {bad}/{} files", paths.len()));
        }
        Ok(())
    }

    /// Sends `records` with the topic's schemas, and each key to where it already lies.
    async fn send_all(&mut self, mut records: Vec<NewRecord>) -> Result<(), Stop> {
        let Some(first) = records.first() else { return Ok(()) };
        if self.nowhere {
            self.report_failed(&records, "Local: Unknown partition");
            return Ok(());
        }
        if self.placer.is_none() {
            let target = match Target::connect(&self.config, &first.topic).await {
                Err(ClientError::Connect { .. } | ClientError::TimedOut) => {
                    self.report_failed(
                        &records,
                        &produce_error_text(&ProduceError::TimedOut(None)),
                    );
                    return Ok(());
                }
                target => target?,
            };
            let encoder = encoder_for(&target, None, self.properties.clone(), &[]).await;
            self.encoder = Some(encoder.map_err(refused)?).filter(|it| it.review.has_schema());
            let partitioner = self.properties.get("partitioner").filter(|it| *it != RANDOM);
            self.placer = Some(target.placer(partitioner)?);
        }
        if let Some(mut encoder) = self.encoder.take() {
            let encode = move || {
                records.iter_mut().try_for_each(|record| encoder.conform(record, None))?;
                Ok((Some(encoder), records))
            };
            let encoded = tokio::task::spawn_blocking(encode).await.map_err(Stop::error)?;
            (self.encoder, records) = encoded.map_err(refused)?;
        }
        if let Some(placer) = &mut self.placer {
            records = placer.place(records).await?.records;
        }
        for record in records {
            self.send(record).await?;
        }
        Ok(())
    }

    fn report_failed(&self, records: &[NewRecord], why: &str) {
        for _ in records {
            self.failed.fetch_add(1, Ordering::Relaxed);
            self.notice(&format!("Delivery failed for message: {why}"));
        }
    }

    async fn send(&self, record: NewRecord) -> Result<(), Stop> {
        let (failed, verbose) = (Arc::clone(&self.failed), self.verbose);
        let size = record.value.as_ref().map_or(0, Bytes::len);
        let report = move |error: &ProduceError| {
            failed.fetch_add(1, Ordering::Relaxed);
            if verbose {
                eprintln!("% Delivery failed for message: {}", produce_error_text(error));
            }
        };
        let too_large = |error: ProduceError| {
            fatal(&format!(
                "Failed to produce message ({size} bytes): {}",
                produce_error_text(&error)
            ))
        };
        if record.weight() > self.most {
            let error = ProduceError::TooLarge { size, limit: self.most };
            return Err(too_large(error));
        }
        let on_done = report.clone();
        let done = move |result: Result<_, ProduceError>| {
            if let Err(error) = result {
                on_done(&error);
            }
        };
        match self.producer.send_with(record, done).await {
            Err(error @ ProduceError::TooLarge { .. }) => Err(too_large(error)),
            Err(error) => {
                report(&error);
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    fn notice(&self, text: &str) {
        if self.verbose {
            eprintln!("% {text}");
        }
    }
}

/// Points to the command that can override an obstacle, since kcat has no option for that.
fn refused(stop: Stop) -> Stop {
    fatal(&String::from(stop).replace("add --ignore", "use `ottla produce` with --ignore"))
}

/// Returns librdkafka's text for a failed delivery.
fn produce_error_text(error: &ProduceError) -> String {
    match error {
        ProduceError::TooLarge { .. } => "Broker: Message size too large".to_owned(),
        // Reported as a timeout, because the producer has already waited the whole message timeout
        // for the partition to appear.
        ProduceError::UnknownPartition => "Local: Message timed out".to_owned(),
        ProduceError::BufferFull => "Local: Queue full".to_owned(),
        ProduceError::TimedOut(None) => "Local: Message timed out".to_owned(),
        ProduceError::TimedOut(Some(error)) | ProduceError::Refused(error) => {
            broker_error_text(*error)
        }
        ProduceError::Closed => "Local: Purged in queue".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn maker(change: impl FnOnce(&mut Options)) -> RecordBuilder {
        let mut options = Options { topic: Some("t".to_owned()), ..Options::default() };
        change(&mut options);
        RecordBuilder::new(&options)
    }

    fn parts(builder: &RecordBuilder, text: &'static str) -> (Option<String>, Option<String>) {
        let record = builder.message(Bytes::from_static(text.as_bytes()));
        let text = |field: Option<Bytes>| field.map(|b| String::from_utf8_lossy(&b).into_owned());
        (text(record.key), text(record.value))
    }

    fn pair(key: Option<&str>, value: Option<&str>) -> (Option<String>, Option<String>) {
        (key.map(str::to_owned), value.map(str::to_owned))
    }

    #[test]
    fn keys_are_split_off_or_fixed() {
        let plain = maker(|_| {});
        assert_eq!(parts(&plain, "a:b"), pair(None, Some("a:b")));
        let keyed = maker(|options| options.key_delimiter = Some(b"::".to_vec()));
        assert_eq!(parts(&keyed, "a::b::c"), pair(Some("a"), Some("b::c")));
        assert_eq!(parts(&keyed, "::"), pair(Some(""), Some("")));
        assert_eq!(parts(&keyed, "abc"), pair(None, Some("abc")));
        let fixed = maker(|options| {
            options.key_delimiter = Some(b":".to_vec());
            options.fixed_key = Some("k".to_owned());
            options.null = true;
        });
        assert_eq!(parts(&fixed, "a:b"), pair(Some("a"), Some("b")));
        assert_eq!(parts(&fixed, ":"), pair(Some("k"), None));
        assert_eq!(parts(&fixed, "abc"), pair(Some("k"), Some("abc")));
    }

    #[test]
    fn input_is_split_at_the_delimiter() {
        let cut = |text: &'static [u8], delimiter: &[u8], most| {
            let mut chunks = read(Box::new(text), delimiter.to_vec(), most);
            let (mut found, mut failed) = (Vec::new(), None);
            while let Some((messages, error)) = chunks.blocking_recv() {
                found.extend(messages);
                failed = failed.or(error);
            }
            (found, failed)
        };
        assert_eq!(cut(b"a\n\nb\nc", b"\n", 100).0, ["a", "b", "c"]);
        assert_eq!(cut(b"a--b-c--", b"--", 100).0, ["a", "b-c"]);
        let (_, failed) = cut(b"abcdef", b"\n", 3);
        assert_eq!(failed.as_deref(), Some("a message is larger than 3 bytes (message.max.bytes)"));
    }
}
