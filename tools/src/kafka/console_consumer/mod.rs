//! `kafka-console-consumer`: prints records to stdout.
//!
//! Each poll's records are written to stdout before the next poll, because polling again marks them
//! as processed and so allows their offsets to be committed. A committed record has therefore
//! always been printed.

mod bounds;
mod coordinator;
mod deserialize;
mod format;
mod options;
mod output;
mod search;
pub mod share;
mod standalone;
mod start;
mod table;

use std::future::Future;
use std::io::{self, IsTerminal};
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use bounds::Bounds;
use futures_util::FutureExt;
use futures_util::future::maybe_done;
use kafka_protocol::error::ResponseError;
use options::{From, Options, Source};
use ottla_client::{Consumer, ConsumerError, ConsumerRecord};
use ottla_inspect::records::{FlatTable, Period};
use ottla_metadata::is_internal_topic;
use ottla_wire::base::TopicPartition;
use output::Output;
use regex::Regex;
use search::Search;
use standalone::{assign_all, matching_partitions};
pub(crate) use start::Start;
pub(crate) use table::is_table;
use tokio::time::{sleep, timeout};

use crate::kit::{
    Action, Out, ParsedArgs, Progress, Stop, Tool, block_on, exception, signalled,
    warn_of_unreachable,
};
use crate::schemas::Decoder;

/// The poll timeout when `--timeout-ms` is not given.
const IDLE_POLL_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How many bytes of output are buffered before a write, within one poll.
const CHUNK: usize = 256 << 10;
/// How long a write in progress may take to finish after Ctrl-C.
const GRACE: Duration = Duration::from_millis(500);
/// How long to wait before a warning that explains why no records arrive.
const WARN_DELAY: Duration = Duration::from_secs(2);

/// The definition of `ottla console-consumer`, also run as `kafka-console-consumer`.
pub const TOOL: Tool = Tool {
    name: "console-consumer",
    about: "Consume records and print them",
    actions: &[Action::routine("")],
    spec: options::spec,
    run,
};

/// The part of each partition that `ottla consume` reads.
pub(crate) struct Range {
    pub(crate) start: Option<Start>,
    pub(crate) period: Period,
    /// The wall-clock time until which new records are awaited; `None` for ever.
    pub(crate) follow_until: Option<i64>,
    /// The partitions that had no leader at the start.
    pub(crate) offline: Vec<TopicPartition>,
}

/// The reason consumption ended.
enum End {
    /// The record limit or the end was reached, or the timeout expired.
    Done,
    /// The consumer failed, and the error has been printed. Kafka's tool treats this as success.
    Broken,
    /// The reader closed stdout.
    Closed,
    /// Ctrl-C or SIGTERM arrived. Holds the exit code.
    Signalled(u8),
    /// Formatting or writing failed.
    Failed(Stop),
}

impl End {
    /// Prints the last lines. `again` is the exit code of a signal that interrupted the close.
    fn conclude(
        self,
        given: &ParsedArgs,
        count: u64,
        again: Option<u8>,
        out: &mut Out,
    ) -> Result<(), Stop> {
        eprintln!("Processed a total of {count} messages");
        if given.has("enable-systest-events") && !matches!(self, Self::Closed) {
            out.line("shutdown_complete")?;
        }
        match (self, again) {
            (Self::Failed(stop), _) => Err(stop),
            (Self::Signalled(code), _) | (_, Some(code)) => Err(Stop::Exit(code)),
            (Self::Broken, None) if given.is_native() => Err(Stop::Exit(1)),
            (Self::Done | Self::Broken | Self::Closed, None) => Ok(()),
        }
    }
}

fn report_timeout() -> End {
    // Reaching `--timeout-ms` is a normal end, but scripts written for Kafka's tool
    // expect a timeout error on stderr.
    let why = exception::named(ResponseError::RequestTimedOut, "timed out waiting for records");
    eprintln!("{}{why}", if exception::shows_class_names() { "ERROR " } else { "" });
    End::Done
}

fn write_failure(error: io::Error) -> End {
    if error.kind() != io::ErrorKind::BrokenPipe {
        return End::Failed(error.into());
    }
    eprintln!("standard output was closed by its reader");
    End::Closed
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    consume(given, &Options::read(given, out)?, None, async {}, out)
}

/// Runs the command, but joins a group only if the user names one. That spares the wait for the
/// first rebalance, and leaves no empty group behind. `explain_wait` runs once, if the command
/// lasts longer than a moment or times out.
pub(crate) fn run_without_generated_group(
    given: &ParsedArgs,
    range: Range,
    explain_wait: impl Future<Output = ()>,
    out: &mut Out,
) -> Result<(), Stop> {
    let mut options = Options::read(given, out)?;
    let reads_alone = range.start.is_some() || given.has("latest") || is_table(given)?;
    if options.is_group_generated || reads_alone {
        options.consumer.group = None;
    }
    consume(given, &options, Some(range), explain_wait, out)
}

/// `range` is `None` for Kafka's tool, which neither decodes nor searches.
fn consume(
    given: &ParsedArgs,
    options: &Options,
    range: Option<Range>,
    explain_wait: impl Future<Output = ()>,
    out: &mut Out,
) -> Result<(), Stop> {
    // Flush the warnings first: records are written through a different handle.
    io::Write::flush(out)?;
    let include = include_pattern(&options.source)?;
    block_on(async {
        let decoder = if range.is_some() { Decoder::of(given).await? } else { None };
        let search = if range.is_some() { Search::of(given).await? } else { None };
        let consumer =
            Consumer::start_with_protocol(options.consumer.clone(), options.protocol.clone())?;
        warn_of_unreachable(options.consumer.client.bootstrap.clone());
        let mut reader = Reader {
            consumer: &consumer,
            options,
            decoder,
            search,
            period: Period::default(),
            bounds: None,
            table: table::start(given)?,
            output: Output::start()?,
            text: Vec::new(),
            count: 0,
            signalled: None,
            progress: progress(options.max_messages),
        };
        let is_standalone =
            options.consumer.group.is_none() && !matches!(options.source, Source::Partition(..));
        if !is_standalone {
            subscribe(&consumer, &options.source, include.clone()).map_err(fatal)?;
        }
        let is_wanted = |topic: &str| match &include {
            Some(_) if options.consumer.exclude_internal_topics && is_internal_topic(topic) => {
                false
            }
            Some(include) => include.is_match(topic),
            None => matches!(&options.source, Source::Topic(name) if name == topic),
        };
        if let Some(range) = range {
            reader.prepare(range, is_wanted).await?;
        }
        let mut ended = pin!(signalled());
        let mut explain_wait = pin!(maybe_done(explain_wait));
        let later = sleep(WARN_DELAY).then(|()| explain_wait.as_mut());
        let end = tokio::select! {
            never = later.then(|()| std::future::pending()) => never,
            end = reader.run(ended.as_mut()) => end,
            never = warn_if_missing(&consumer, &options.source) => match never {},
            never = assign_all(&consumer, is_wanted), if is_standalone => match never {},
        };
        if matches!(end, End::Done) && reader.remaining() > 0 {
            explain_wait.await;
        }
        let count = reader.count;
        reader.progress = None;
        let again = tokio::select! {
            () = consumer.close() => None,
            code = signalled() => Some(code),
        };
        end.conclude(given, count, again, out)
    })
}

fn include_pattern(source: &Source) -> Result<Option<Regex>, Stop> {
    let Source::Include(pattern) = source else { return Ok(None) };
    // Compile the bare pattern first, so that an error quotes what the user typed.
    Regex::new(pattern).map_err(fatal)?;
    // As in Java, the whole name must match.
    Regex::new(&format!("^(?:{pattern})$")).map(Some).map_err(fatal)
}

fn fatal(error: impl std::fmt::Display) -> Stop {
    Stop::error(format!("ERROR {error}"))
}

fn subscribe(
    consumer: &Consumer,
    source: &Source,
    include: Option<Regex>,
) -> Result<(), ConsumerError> {
    match source {
        Source::Topic(topic) => consumer.subscribe(&[topic]),
        Source::Include(_) => consumer
            .subscribe_pattern(move |topic| include.as_ref().is_some_and(|i| i.is_match(topic))),
        Source::Partition(topic, partition, from) => {
            let partition = TopicPartition::new(topic.as_str(), *partition);
            consumer.assign(std::slice::from_ref(&partition));
            match from {
                From::Offset(offset) => consumer.seek(&partition, *offset),
                From::Seek(to) => consumer.seek_to(&[partition], *to),
            }
        }
    }
}

/// Warns after a delay if the topic or partition does not exist. The consumer keeps waiting for it.
async fn warn_if_missing(consumer: &Consumer, source: &Source) -> std::convert::Infallible {
    let (topic, wanted) = match source {
        Source::Topic(topic) => (topic, 0),
        Source::Partition(topic, partition, _) => (topic, *partition),
        Source::Include(_) => std::future::pending().await,
    };
    sleep(WARN_DELAY).await;
    let silent = matches!(source, Source::Partition(..)) || consumer.assignment().is_empty();
    if silent && let Ok(topics) = consumer.list_topics().await {
        let count = topics.get(topic.as_str()).copied().unwrap_or(0);
        if count == 0 {
            eprintln!(
                "WARN topic {topic} does not exist (UNKNOWN_TOPIC_OR_PARTITION); waiting for it"
            );
        } else if usize::try_from(wanted).is_ok_and(|wanted| wanted >= count) {
            eprintln!(
                "WARN topic {topic} has no partition {wanted}: its highest partition is {}",
                count - 1
            );
        }
    }
    std::future::pending().await
}

/// Polls records and prints them.
struct Reader<'a> {
    consumer: &'a Consumer,
    options: &'a Options,
    decoder: Option<Decoder>,
    search: Option<Search>,
    period: Period,
    bounds: Option<Bounds>,
    /// Takes the records instead of the formatter.
    table: Option<FlatTable>,
    output: Output,
    text: Vec<u8>,
    /// The number of records processed.
    count: u64,
    /// The exit code of a signal that arrived during a write.
    signalled: Option<u8>,
    progress: Option<Progress>,
}

/// Returns a progress bar if the record count is known and stdout is not a terminal.
fn progress(records: Option<u64>) -> Option<Progress> {
    let elsewhere = !io::stdout().is_terminal();
    Progress::of_records(records.filter(|_| elsewhere))
}

impl Reader<'_> {
    /// Moves the consumer to the start of `range`, and sets its bounds.
    async fn prepare(
        &mut self,
        range: Range,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), Stop> {
        if range.start.is_none() && range.follow_until.is_none() {
            return Ok(());
        }
        let consumer = self.consumer;
        self.period = range.period;
        consumer.skip_batches_before(range.period.since.unwrap_or(0));
        let partitions = match &self.options.source {
            Source::Partition(..) => Vec::from_iter(consumer.assignment()),
            Source::Include(_) => matching_partitions(consumer, is_wanted).await.map_err(fatal)?,
            Source::Topic(topic) => {
                let indexes = consumer.partitions_for(topic).await.map_err(fatal)?;
                indexes.iter().map(|it| TopicPartition::new(topic.as_str(), *it)).collect()
            }
        };
        let is_grouped = self.options.consumer.group.is_some();
        match range.start {
            Some(start) => start.assign(consumer, &partitions).await.map_err(fatal)?,
            None if is_grouped => {}
            None => consumer.assign(&partitions),
        }
        self.bounds = Bounds::of(range, &partitions, is_grouped);
        match (&self.search, &mut self.bounds) {
            (Some(search), Some(bounds)) => search.index_keys(consumer, bounds).await,
            _ => Ok(()),
        }
    }

    /// Returns `None` at the end of the range.
    async fn poll(&mut self, wait: Duration) -> Result<Option<Vec<ConsumerRecord>>, ConsumerError> {
        match &mut self.bounds {
            Some(bounds) => bounds.poll(self.consumer, wait).await,
            None => self.consumer.poll(wait).await.map(Some),
        }
    }

    /// Keeps the records that match. Returns decoded copies of them, if they are to be decoded.
    async fn select(
        &mut self,
        records: &mut Vec<ConsumerRecord>,
    ) -> Result<Vec<ConsumerRecord>, Stop> {
        records.retain(|record| self.period.contains(record));
        if let Some(search) = &mut self.search {
            *records = search.select(records.clone()).await?;
        }
        let wanted = records.len().min(self.remaining());
        let Some(decoder) = &mut self.decoder else { return Ok(Vec::new()) };
        let mut decoded = records[..wanted].to_vec();
        decoder.decode(&mut decoded).await?;
        Ok(decoded)
    }

    /// Consumes and prints. A table is printed only if it is complete. `ended` resolves on Ctrl-C.
    async fn run(&mut self, mut ended: Pin<&mut impl Future<Output = u8>>) -> End {
        match self.read(ended.as_mut()).await {
            End::Done => self.print_table(ended).await.err().unwrap_or(End::Done),
            end => end,
        }
    }

    /// Consumes until a stop condition is met.
    async fn read(&mut self, mut ended: Pin<&mut impl Future<Output = u8>>) -> End {
        let mut last = Instant::now();
        let limit = self.options.timeout_ms.map(Duration::from_millis);
        while self.remaining() > 0 {
            let left =
                limit.map_or(IDLE_POLL_TIMEOUT, |limit| limit.saturating_sub(last.elapsed()));
            let polled = tokio::select! {
                biased;
                code = ended.as_mut() => return End::Signalled(code),
                polled = self.poll(left) => polled,
            };
            let mut records = match polled {
                Ok(Some(records)) => records,
                Ok(None) => return End::Done,
                Err(error) => {
                    eprintln!("ERROR {error}");
                    return End::Broken;
                }
            };
            if !records.is_empty() {
                let decoded = match self.select(&mut records).await {
                    Ok(decoded) => decoded,
                    Err(stop) => {
                        self.consumer.rewind(&records);
                        return End::Failed(stop);
                    }
                };
                if let Err(end) = self.print(&records, &decoded, ended.as_mut()).await {
                    return end;
                }
                if let Some(code) = self.signalled {
                    return End::Signalled(code);
                }
                if let Some(bar) = &mut self.progress {
                    bar.add(records.len() as u64);
                }
                last = Instant::now();
            } else if limit.is_some_and(|limit| last.elapsed() >= limit) {
                return match &self.bounds {
                    Some(bounds) if bounds.is_reached(self.consumer) => End::Done,
                    Some(bounds) if bounds.has_end_offsets => {
                        End::Failed(fatal("timed out before the end was reached"))
                    }
                    _ => report_timeout(),
                };
            }
        }
        End::Done
    }

    fn remaining(&self) -> usize {
        let left = self.options.max_messages.map(|max| max.saturating_sub(self.count));
        left.and_then(|left| usize::try_from(left).ok()).unwrap_or(usize::MAX)
    }

    /// Prints records. Those that are not written do not count as consumed.
    async fn print(
        &mut self,
        records: &[ConsumerRecord],
        decoded: &[ConsumerRecord],
        mut ended: Pin<&mut impl Future<Output = u8>>,
    ) -> Result<(), End> {
        let wanted = records.len().min(self.remaining());
        // `first` is the first record not yet written, and `next` the first not yet formatted.
        let (mut first, mut next) = (0, 0);
        let mut failed = None;
        while next < wanted && failed.is_none() && self.signalled.is_none() {
            while let Some(record) = records.get(next).filter(|_| next < wanted) {
                let shown = decoded.get(next).unwrap_or(record);
                next += 1;
                if let Some(table) = &mut self.table {
                    table
                        .push(record, shown)
                        .map_err(|it| End::Failed(table::spool_failure(it)))?;
                    continue;
                }
                match self.options.formatter.write_decoded(record, shown, &mut self.text) {
                    Ok(()) => {}
                    Err(error) if self.options.skip_on_error => {
                        eprintln!("ERROR record skipped: {error}");
                    }
                    Err(error) => {
                        failed = Some(fatal(error));
                        break;
                    }
                }
                if self.text.len() >= CHUNK {
                    break;
                }
            }
            if let Err(end) = self.write(ended.as_mut()).await {
                self.consumer.rewind(records.get(first..).unwrap_or_default());
                return Err(end);
            }
            self.count += u64::try_from(next - first).unwrap_or(0);
            first = next;
        }
        self.consumer.rewind(records.get(next..).unwrap_or_default());
        failed.map_or(Ok(()), |stop| Err(End::Failed(stop)))
    }

    /// Writes the buffered text.
    async fn write(&mut self, mut ended: Pin<&mut impl Future<Output = u8>>) -> Result<(), End> {
        if self.text.is_empty() {
            return Ok(());
        }
        let mut writing = pin!(self.output.write(std::mem::take(&mut self.text)));
        let (code, written) = tokio::select! {
            biased;
            written = &mut writing => (None, Some(written)),
            code = ended.as_mut() => (Some(code), timeout(GRACE, &mut writing).await.ok()),
        };
        match (written, code) {
            (Some(Ok(memory)), code) => {
                (self.text, self.signalled) = (memory, code);
                Ok(())
            }
            (None, Some(code)) => Err(End::Signalled(code)),
            (Some(Err(error)), _) => Err(write_failure(error)),
            (None, None) => Err(End::Closed),
        }
    }
}
