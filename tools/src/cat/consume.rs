//! `-C`: consumes a range of a topic's messages and prints them.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use ottla_client::admin::Admin;
use ottla_client::{Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, SeekTo};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::TimestampType;

use super::json::envelope;
use super::list::{broker_error_text, client_error_text, metadata};
use super::options::{Options, Start};
use super::settings::fatal;
use super::text::{Format, Message};
use crate::kit::{Out, Stop, interrupted};

/// The poll timeout. The end of each partition is checked between polls.
const POLL: Duration = Duration::from_millis(100);

/// Formats and prints messages.
pub(super) struct Printer {
    json: bool,
    format: Format,
    unbuffered: bool,
}

impl Printer {
    /// Creates the printer that the options describe.
    pub(super) fn new(options: &Options) -> Result<Self, Stop> {
        let wrong = |error: super::text::TextError| fatal(&error.to_string());
        let format = match &options.format {
            Some(format) => Format::parse(format).map_err(wrong)?,
            None if options.json => Format::delimited(None, &options.delimiter),
            None => Format::delimited(options.key_delimiter.as_deref(), &options.delimiter),
        };
        let null = options.null.then_some("NULL");
        let format = format.with(null, options.key_pack.clone(), options.payload_pack.clone());
        Ok(Self { json: options.json, format, unbuffered: options.unbuffered })
    }

    /// Prints a message. `broker` is the leader of its partition.
    pub(super) fn print(
        &self,
        record: &ConsumerRecord,
        broker: i32,
        options: &Options,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let headers: Vec<(&[u8], Option<&[u8]>)> =
            record.headers.iter().map(|h| (&h.key[..], h.value.as_deref())).collect();
        let message = Message {
            topic: &record.topic,
            partition: record.partition,
            offset: record.offset.0,
            timestamp: record.timestamp,
            append_time: record.timestamp_type == TimestampType::LogAppendTime,
            broker,
            key: record.key.as_deref(),
            payload: record.value.as_deref(),
            headers: &headers,
        };
        if self.json {
            out.write_all(&envelope(&message))?;
            // With -J, the format string is the delimiter between objects.
            match options.format.as_deref() {
                Some(format) => out.write_all(format.as_bytes())?,
                None => out.write_all(&options.delimiter)?,
            }
        } else {
            let mut text = Vec::new();
            let written = self.format.write(&message, &mut text);
            out.write_all(&text)?;
            if let Err(error) = written {
                report_error(
                    &format!(
                        "{} [{}] at offset {}: {error}",
                        record.topic, record.partition, record.offset.0
                    ),
                    options,
                )?;
            }
        }
        if self.unbuffered {
            out.flush()?;
        }
        Ok(())
    }
}

/// Reports an error, which is fatal unless `-E` is given.
fn report_error(text: &str, options: &Options) -> Result<(), Stop> {
    if options.continue_on_error {
        eprintln!("% ERROR: {text}");
        return Ok(());
    }
    Err(fatal(&format!("{text}: terminating")))
}

/// Consumes partitions of a topic.
pub(super) async fn consume(
    options: &Options,
    config: ConsumerConfig,
    out: &mut Out,
) -> Result<(), Stop> {
    if options.start == Some(Start::Stored) && config.group.is_none() {
        return Err(fatal("-o stored needs a group: add -X group.id=GROUP, or use -G"));
    }
    let printer = Printer::new(options)?;
    let admin = Admin::start(config.client.clone())?;
    let topic = options.topic.as_deref().unwrap_or_default();
    let leaders = partitions(&admin, topic, options).await?;
    let consumer = Consumer::start(config)?;
    let mut reading = Reading::new(options, printer, leaders);
    tokio::select! {
        read = reading.run(&consumer, out) => read,
        // kcat exits normally on an interrupt.
        () = interrupted() => Ok(()),
    }
}

/// Returns the partitions to consume, each with its leader.
async fn partitions(
    admin: &Admin,
    topic: &str,
    options: &Options,
) -> Result<BTreeMap<TopicPartition, i32>, Stop> {
    let response = metadata(admin, Some(&[topic]), options.timeout).await.map_err(|error| {
        let words = client_error_text(&error);
        fatal(&format!("cannot fetch metadata for {topic}: {words}"))
    })?;
    let Some(found) = response.topics.first() else {
        return Err(fatal(&format!("there is no topic {topic}")));
    };
    if let Some(error) = kafka_protocol::error::ResponseError::try_from_code(found.error_code) {
        return Err(fatal(&format!("Topic {topic} error: {}", broker_error_text(error))));
    }
    let all = found.partitions.iter().map(|partition| {
        (TopicPartition::new(topic, partition.partition_index), partition.leader_id.0)
    });
    let mut all: BTreeMap<_, _> = all.collect();
    let count = all.len();
    if count == 0 {
        return Err(fatal(&format!("Topic {topic} has no partitions")));
    }
    if let Some(wanted) = options.partition {
        all.retain(|partition, _| partition.partition == wanted);
        if all.is_empty() {
            let last = count - 1;
            return Err(fatal(&format!("{topic} has no partition {wanted}, only 0 to {last}")));
        }
    }
    Ok(all)
}

/// The consumption state of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PartitionState {
    /// The highest known end offset.
    known: i64,
    /// The next offset to be read.
    next: Option<i64>,
    /// Whether the end of the partition has been reported since the last message.
    end_reported: bool,
    /// Whether printing has stopped for this partition.
    stopped: bool,
}

pub(super) struct Reading<'a> {
    options: &'a Options,
    printer: Printer,
    leaders: BTreeMap<TopicPartition, i32>,
    ends: BTreeMap<TopicPartition, PartitionState>,
    count: u64,
}

impl<'a> Reading<'a> {
    /// Creates the initial state.
    pub(super) fn new(
        options: &'a Options,
        printer: Printer,
        leaders: BTreeMap<TopicPartition, i32>,
    ) -> Self {
        Self { options, printer, leaders, ends: BTreeMap::new(), count: 0 }
    }

    async fn run(&mut self, consumer: &Consumer, out: &mut Out) -> Result<(), Stop> {
        self.seek_to_start(consumer).await?;
        while !self.at_ends(consumer).await? {
            let mut records = self.poll(consumer).await?;
            if self.take_all(&mut records, consumer, out)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Polls briefly for messages.
    pub(super) async fn poll(&self, consumer: &Consumer) -> Result<Vec<ConsumerRecord>, Stop> {
        match consumer.poll(POLL).await {
            Ok(records) => Ok(records),
            Err(error) => {
                report_error(&consumer_error_text(&error), self.options).map(|()| Vec::new())
            }
        }
    }

    /// Prints messages, and leaves in `records` those that may not have been written. Returns
    /// whether consumption is finished.
    pub(super) fn take_all(
        &mut self,
        records: &mut Vec<ConsumerRecord>,
        consumer: &Consumer,
        out: &mut Out,
    ) -> Result<bool, Stop> {
        let (mut taken, mut is_finished) = (0, false);
        while let Some(record) = records.get(taken).filter(|_| !is_finished) {
            is_finished = self.take(record, consumer, out)?;
            taken += 1;
        }
        out.flush()?;
        records.drain(..taken);
        Ok(is_finished)
    }

    /// Updates the tracked partitions to match the group assignment.
    pub(super) async fn sync_assignment(&mut self, consumer: &Consumer) -> Result<(), Stop> {
        let assigned = consumer.assignment();
        self.ends.retain(|partition, _| assigned.contains(partition));
        for partition in assigned {
            if self.ends.get(&partition).is_some_and(|end| end.next.is_some()) {
                continue;
            }
            // `position` fails if the partition has been revoked since `assignment` was read; the
            // next offset then stays unknown.
            let next = consumer.position(&partition).await.ok().map(|offset| offset.0);
            let end = PartitionState { known: i64::MAX, next, end_reported: false, stopped: false };
            self.ends.insert(partition, end);
        }
        Ok(())
    }

    /// Assigns the partitions and seeks to the start offsets.
    async fn seek_to_start(&mut self, consumer: &Consumer) -> Result<(), Stop> {
        let all: Vec<TopicPartition> = self.leaders.keys().cloned().collect();
        let failed = |error: ConsumerError| fatal(&consumer_error_text(&error));
        let ends = consumer.end_offsets(&all).await.map_err(failed)?;
        consumer.assign(&all);
        match (self.options.start_ts, self.options.start) {
            (Some(timestamp), _) => {
                consumer.seek_to(&all, SeekTo::Timestamp(timestamp)).map_err(failed)?;
            }
            (None, None | Some(Start::Beginning)) => {
                consumer.seek_to(&all, SeekTo::Beginning).map_err(failed)?;
            }
            (None, Some(Start::End)) => consumer.seek_to(&all, SeekTo::End).map_err(failed)?,
            // An assigned partition starts at the offset of `group.id`.
            (None, Some(Start::Stored)) => {}
            (None, Some(Start::At(offset))) => {
                for partition in &all {
                    consumer.seek(partition, Offset(offset)).map_err(failed)?;
                }
            }
            (None, Some(Start::BeforeEnd(count))) => {
                let starts = consumer.beginning_offsets(&all).await.map_err(failed)?;
                for partition in &all {
                    let of = |offsets: &BTreeMap<TopicPartition, Offset>| {
                        offsets.get(partition).map_or(0, |offset| offset.0)
                    };
                    let at = of(&ends).saturating_sub(count).max(of(&starts));
                    consumer.seek(partition, Offset(at)).map_err(failed)?;
                }
            }
        }
        for partition in all {
            let known = ends.get(&partition).map_or(0, |end| end.0);
            let next = consumer.position(&partition).await.map_err(failed)?.0;
            let end =
                PartitionState { known, next: Some(next), end_reported: false, stopped: false };
            self.ends.insert(partition, end);
        }
        Ok(())
    }

    /// Prints a message. Returns whether it was the last one.
    fn take(
        &mut self,
        record: &ConsumerRecord,
        consumer: &Consumer,
        out: &mut Out,
    ) -> Result<bool, Stop> {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        let Some(end) = self.ends.get_mut(&partition) else { return Ok(false) };
        if end.stopped {
            return Ok(false);
        }
        end.next = Some(record.offset.0.saturating_add(1));
        end.end_reported = false;
        if self.options.stop_ts.is_some_and(|stop| record.timestamp >= stop) {
            end.stopped = true;
            let last = self.ends.values().all(|end| end.stopped);
            // A paused partition is not fetched. This cannot fail: the partition is assigned.
            _ = consumer.pause(std::slice::from_ref(&partition));
            self.notice(&format!(
                "Reached stop timestamp for topic {} [{}] at offset {}{}",
                record.topic,
                record.partition,
                record.offset.0,
                if last { ": exiting" } else { "" }
            ));
            return Ok(last);
        }
        let broker = self.leaders.get(&partition).copied().unwrap_or(-1);
        self.printer.print(record, broker, self.options, out)?;
        self.count += 1;
        Ok(self.options.count == Some(self.count))
    }

    /// Reports the partitions that have reached their end. Returns whether consumption is finished.
    pub(super) async fn at_ends(&mut self, consumer: &Consumer) -> Result<bool, Stop> {
        let partitions: Vec<TopicPartition> = self.ends.keys().cloned().collect();
        for partition in partitions {
            let lag = consumer.lag(&partition);
            let Some(end) = self.ends.get_mut(&partition) else { continue };
            let Some(next) = end.next.filter(|_| !end.end_reported && !end.stopped) else {
                continue;
            };
            if let Some(lag) = lag {
                // For a group member, `end.known` is `i64::MAX` (unknown) until the first fetch
                // response. Replace that placeholder, then raise the end offset to the position
                // plus the lag.
                let known = Some(end.known).filter(|known| *known < i64::MAX).unwrap_or(next);
                end.known = known.max(next.saturating_add(lag));
            }
            // Transaction markers are never delivered, so `next` can stay below the end offset. The
            // consumer's position does advance past them, so a lag of zero also means that the end
            // is reached.
            let passed = lag == Some(0);
            if next < end.known && !passed {
                continue;
            }
            end.end_reported = true;
            let at = match passed {
                true => consumer.position(&partition).await.map_or(next, |offset| offset.0),
                false => end.known.max(next),
            };
            end.stopped = self.options.exit_at_end;
            let last = self.options.exit_at_end && self.ends.values().all(|end| end.stopped);
            self.notice(&format!(
                "Reached end of topic {} [{}] at offset {at}{}",
                partition.topic,
                partition.partition,
                if last { ": exiting" } else { "" }
            ));
            if last {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Prints a notice to stderr, unless `-q` is given.
    pub(super) fn notice(&self, text: &str) {
        if self.options.verbosity > 0 {
            eprintln!("% {text}");
        }
    }
}

/// Formats a consumer error as kcat does.
pub(super) fn consumer_error_text(error: &ConsumerError) -> String {
    match error {
        ConsumerError::Fetch(error) => format!("Consumer error: {error}"),
        ConsumerError::Topic { topic, error } => {
            format!("Topic {topic} error: {}", broker_error_text(*error))
        }
        ConsumerError::Client(error) => format!("Consumer error: {}", client_error_text(error)),
        other => format!("Consumer error: {other}"),
    }
}
