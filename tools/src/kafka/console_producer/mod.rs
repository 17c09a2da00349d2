//! `ottla console-producer`: each line of standard input becomes a record.
//!
//! One thread reads and parses lines while the rest of the program sends. Before the program exits,
//! every record has either been acknowledged by the broker or reported on stderr, even after Ctrl-C
//! or an invalid line.

mod lines;
mod load;
mod options;
mod rules;
mod source;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use load::Load;
use ottla_client::{Header, NewRecord, ProduceError, Producer, RecordMetadata};
use ottla_inspect::records::{Encoder, Placer, max_line_bytes};
use rules::Rules;
use serde_json::json;
use source::{Chunk, LineReader, Source};

use crate::clients::producing::{DeliveryError, Target, start};
use crate::kit::{
    Action, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, counted, interrupted,
};
use crate::schemas::{chosen_schemas, encoder_for};

/// The definition of `ottla console-producer`, also run as `kafka-console-producer`.
pub const TOOL: Tool = Tool {
    name: "console-producer",
    about: "Produce each line of standard input to a topic",
    actions: &[Action::routine("")],
    spec,
    run: |given, out| run(given, Input::Bytes, out),
};

/// The exit code after Ctrl-C, as a shell reports SIGINT.
const INTERRUPTED: u8 = 130;

/// How the input bytes are interpreted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Input {
    /// Raw bytes, unchanged.
    Bytes,
    /// The same, unless a byte-order mark names an encoding.
    Text,
}

fn spec() -> Spec {
    options::spec()
}

pub(crate) fn run(given: &ParsedArgs, input: Input, out: &mut Out) -> Result<(), Stop> {
    options::check(given, out)?;
    let topic = given.value("topic")?.unwrap_or_default().to_owned();
    let rules = Rules::new(&options::reader(given)?).map_err(Stop::error)?;
    let sync = given.has("sync");
    // `Input::Text` identifies `ottla produce`, the only caller that passes it. That command prints
    // a summary of the records sent; `console-producer` does not.
    let is_native = input == Input::Text;
    let format = if is_native { load::format(given)? } else { None };
    let headers = if is_native { options::headers(given)? } else { Vec::new() };
    let config = options::producer(given, format.is_some())?;
    let file = source::open(if is_native { given.value("file")? } else { None })?;
    let reports = is_native && given.output()? == Output::Table;
    block_on(async {
        let producer = start(&config)?;
        let mut lines = LineReader {
            rules,
            input,
            encoder: None,
            is_guessed: is_native && !given.has("format"),
            max_line_bytes: max_line_bytes(config.batching.max_request_size),
        };
        let (source, placer, is_new) = if is_native {
            let target = Target::connect(&config, &topic).await?;
            let placer = target.placer(given.value("partitioner")?)?;
            let encoder = encoder(given, &target).await?;
            let source = if let Some(format) = format {
                Source::load(file, Load::new(given, format, encoder, &target).await?)
            } else {
                lines.encoder = Some(encoder).filter(|it| it.review.has_schema());
                Source::lines(file, lines)
            };
            (source, Some(placer), !target.partition_counts.contains_key(&topic))
        } else {
            (Source::lines(file, lines), None, false)
        };
        let shared = Arc::new(Shared {
            topic,
            written: 0.into(),
            failed: 0.into(),
            is_load: format.is_some(),
        });
        let sender = Sender { producer, headers, shared: Arc::clone(&shared) };
        let read = tokio::select! {
            read = sender.send_all(source, placer, sync) => read,
            () = interrupted() => Err(Stop::Exit(INTERRUPTED)),
        };
        let ended = sender.finish(read).await;
        let [written, failed] =
            [&shared.written, &shared.failed].map(|count| count.load(Ordering::Relaxed));
        if reports && (written > 0 || ended.is_ok()) {
            let records = counted(usize::try_from(written).unwrap_or(usize::MAX), "record");
            let new = if is_new && written > 0 { "the new topic " } else { "" };
            eprintln!("Sent {records} to {new}{}{}.", shared.topic, given.context_suffix());
        }
        let result = json!({"topic": shared.topic, "written": written, "failed": failed});
        given.output()?.print(&result, out)?;
        ended
    })
}

/// The encoder with the topic's schemas, or with those that the options name.
async fn encoder(given: &ParsedArgs, target: &Target) -> Result<Encoder, Stop> {
    let chosen = chosen_schemas(given, &target.topic).await?;
    let (url, ignored) = (given.value("schema-registry")?, given.values("ignore"));
    let mut encoder = encoder_for(target, url, given.properties()?, &ignored).await?;
    let choose = move || {
        chosen.into_iter().try_for_each(|(part, schema)| encoder.review.choose(part, schema))?;
        Ok(encoder)
    };
    tokio::task::spawn_blocking(choose).await.map_err(Stop::error)?
}

/// Sends records and reports those that fail.
struct Sender {
    producer: Producer,
    /// Added to each record.
    headers: Vec<Header>,
    shared: Arc<Shared>,
}

/// The delivery counts, shared with the completion callbacks.
struct Shared {
    topic: String,
    written: AtomicU64,
    failed: AtomicU64,
    /// Whether the first failure ends the command, and is the only one that is described.
    is_load: bool,
}

impl Shared {
    fn report(&self, error: &ProduceError, sizes: [Option<usize>; 2]) {
        if self.failed.fetch_add(1, Ordering::Relaxed) > 0 && self.is_load {
            return;
        }
        let size = |field: Option<usize>| {
            field.map_or("null".to_owned(), |length| format!("{length} bytes"))
        };
        let topic = &self.topic;
        let [key, value] = sizes.map(size);
        let why = DeliveryError::new(error);
        eprintln!("ERROR failed to produce to {topic} (key: {key}, value: {value}): {why}");
    }
}

impl Sender {
    /// Sends records until the end of the input or the first fatal error.
    async fn send_all(
        &self,
        mut source: Source,
        mut placer: Option<Placer>,
        sync: bool,
    ) -> Result<(), Stop> {
        while let Some(chunk) = source.next().await {
            let (mut records, end) = match chunk {
                Chunk::Records(records) => (records, None),
                Chunk::Failed(records, error) => (records, Some(error)),
            };
            for record in &mut records {
                record.headers.extend_from_slice(&self.headers);
                record.topic.clone_from(&self.shared.topic);
            }
            if let Some(placer) = &mut placer {
                records = placer.place(records).await?.records;
            }
            for record in records {
                if self.shared.is_load && self.shared.failed.load(Ordering::Relaxed) > 0 {
                    return Ok(());
                }
                if sync { self.send_one(record).await? } else { self.send(record).await }
            }
            if let Some(error) = end {
                return Err(Stop::error(error));
            }
            // Yield so that the producer can send, however fast the input arrives.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn send(&self, record: NewRecord) {
        let sizes = [&record.key, &record.value].map(|field| field.as_ref().map(Bytes::len));
        let shared = Arc::clone(&self.shared);
        let done = move |result: Result<RecordMetadata, ProduceError>| match result {
            Ok(_) => _ = shared.written.fetch_add(1, Ordering::Relaxed),
            Err(error) => shared.report(&error, sizes),
        };
        if let Err(error) = self.producer.send_with(record, done).await {
            self.shared.report(&error, sizes);
        }
    }

    async fn send_one(&self, record: NewRecord) -> Result<(), Stop> {
        let sent = match self.producer.send(record).await {
            Ok(delivery) => delivery.await,
            Err(error) => Err(error),
        };
        let count = if sent.is_ok() { &self.shared.written } else { &self.shared.failed };
        count.fetch_add(1, Ordering::Relaxed);
        sent.map(drop).map_err(|error| Stop::error(DeliveryError::new(&error)))
    }

    /// Waits until every record has a result. A second Ctrl-C abandons the rest.
    async fn finish(self, read: Result<(), Stop>) -> Result<(), Stop> {
        let abandoned = Rc::new(Cell::new(false));
        tokio::select! {
            () = self.producer.clone().close(Duration::MAX) => {}
            () = interrupted() => abandoned.set(true),
        }
        if abandoned.get() {
            self.producer.close(Duration::ZERO).await;
            return Err(Stop::Exit(INTERRUPTED));
        }
        let failed = self.shared.failed.load(Ordering::Relaxed);
        // The last code is also how a mirrored topic makes producers retry.
        use ResponseError::{InvalidRecord, NotEnoughReplicas, PolicyViolation};
        for error in [InvalidRecord, PolicyViolation, NotEnoughReplicas] {
            let reason = self.producer.rejections().last_with(&self.shared.topic, error);
            if let Some(reason) = reason.filter(|_| failed > 0 || read.is_err()) {
                eprintln!("The broker's reason: {reason}");
            }
        }
        read?;
        match failed {
            0 => Ok(()),
            _ if self.shared.is_load => Err(Stop::error(format!(
                "the load is incomplete: it stopped after {failed} of its records had failed"
            ))),
            // Exit with 1 and no message: each failed record has already been reported on stderr.
            _ => Err(Stop::Exit(1)),
        }
    }
}
