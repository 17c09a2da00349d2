//! `ottla verifiable-consumer`: prints what a group member consumes and commits, as JSON lines.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, ready};
use ottla_client::consumer::{OffsetAndMetadata, Rebalance, RebalanceListener};
use ottla_client::{Consumer, ConsumerConfig, ConsumerRecord, GroupProtocol, Partitions};
use ottla_wire::base::{Offset, TopicPartition};
use parking_lot::Mutex;
use serde_json::Value;

use crate::clients::consuming;
use crate::clients::producing::now_ms;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, interrupted};

/// The definition of `ottla verifiable-consumer`, also run as `kafka-verifiable-consumer`.
pub const TOOL: Tool = Tool {
    name: "verifiable-consumer",
    about: "Consume as a group member and print each event as JSON",
    actions: &[Action::routine("")],
    spec,
    run,
};

/// The exit code after Ctrl-C, as a shell reports SIGINT.
const INTERRUPTED: u8 = 130;

fn spec() -> Spec {
    Spec::argparse4j()
        .example("--topic orders --group-id test --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to consume.")
        .required()
        .value("group-id", Kind::Text, "id", "The group to join.")
        .required()
        .value(
            "group-instance-id",
            Kind::Text,
            "id",
            "The static member id, which keeps the assignment across restarts.",
        )
        .value(
            "max-messages",
            Kind::Integer,
            "count",
            "Exit after this many records; -1 for no limit.",
        )
        .default("-1")
        .value("session-timeout", Kind::Integer, "ms", "The group session timeout.")
        .value(
            "reset-policy",
            Kind::Text,
            "policy",
            "The offset reset policy: earliest, latest or none.",
        )
        .default("earliest")
        .value("assignment-strategy", Kind::Text, "class", "The partition assignor.")
        .default("org.apache.kafka.clients.consumer.RangeAssignor")
        .value("group-protocol", Kind::Text, "protocol", "The group protocol: classic or consumer.")
        .value(
            "group-remote-assignor",
            Kind::Text,
            "name",
            "The broker's assignor, for the consumer protocol.",
        )
        .flag("enable-autocommit", "Commit periodically instead of after each poll.")
        .flag("verbose", "Print each record.")
        .command_config()
        .old_name("consumer.config", Kind::File, "command-config")
}

fn consumer(given: &ParsedArgs, out: &mut Out) -> Result<(ConsumerConfig, GroupProtocol), Stop> {
    given.renamed(&[("consumer.config", "command-config")], out)?;
    let mut properties = given.properties()?;
    for (key, option) in [
        ("group.id", "group-id"),
        ("group.instance.id", "group-instance-id"),
        ("session.timeout.ms", "session-timeout"),
        ("auto.offset.reset", "reset-policy"),
        ("group.protocol", "group-protocol"),
        ("group.remote.assignor", "group-remote-assignor"),
    ] {
        if let Some(value) = given.value(option)? {
            properties.set(key, value);
        }
    }
    if properties.group_protocol()? == GroupProtocol::Classic
        && let Some(strategy) = given.value("assignment-strategy")?
    {
        properties.set("partition.assignment.strategy", strategy);
    }
    let auto = if given.has("enable-autocommit") { "true" } else { "false" };
    properties.set("enable.auto.commit", auto);
    let config = consuming::configure(given.client_with(&properties)?, &properties)?;
    let protocol = properties.group_protocol()?;
    properties.warn_of_unused();
    Ok((config, protocol))
}

/// Formats one event line.
fn event(name: &str, rest: &str) -> String {
    format!(r#"{{"timestamp":{},"name":"{name}"{rest}}}"#, now_ms())
}

fn text(text: &str) -> String {
    Value::from(text).to_string()
}

/// Formats partitions as Kafka's tool does, each followed by its extra fields.
fn listed<'a>(partitions: impl IntoIterator<Item = (&'a TopicPartition, String)>) -> String {
    let one = |(partition, more): (&TopicPartition, String)| {
        let topic = text(&partition.topic);
        format!(r#"{{"topic":{topic},"partition":{}{more}}}"#, partition.partition)
    };
    partitions.into_iter().map(one).collect::<Vec<_>>().join(",")
}

/// Lines not yet printed.
type Lines = Arc<Mutex<Vec<String>>>;

/// Records partition assignments and revocations.
struct Listener(Lines);

impl Listener {
    fn note(&self, name: &str, partitions: &Partitions) {
        let all = listed(partitions.iter().map(|partition| (partition, String::new())));
        self.0.lock().push(event(name, &format!(r#","partitions":[{all}]"#)));
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        self.note("partitions_assigned", partitions);
        Box::pin(ready(()))
    }

    fn revoked<'a>(
        &'a mut self,
        _: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        self.note("partitions_revoked", partitions);
        Box::pin(ready(()))
    }
}

/// The state of one run.
struct Run {
    topic: String,
    /// The number of records left to consume, if there is a limit.
    left: Option<usize>,
    verbose: bool,
    commits: bool,
    lines: Lines,
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let (config, protocol) = consumer(given, out)?;
    let max_messages: i64 = given.number("max-messages")?.unwrap_or(-1);
    let mut run = Run {
        topic: given.value("topic")?.unwrap_or_default().to_owned(),
        left: usize::try_from(max_messages).ok(),
        verbose: given.has("verbose"),
        commits: !given.has("enable-autocommit"),
        lines: Lines::default(),
    };
    block_on(async {
        let consumer = Consumer::start_with_protocol(config, protocol)?;
        out.line(event("startup_complete", ""))?;
        out.flush()?;
        let listener = Listener(Arc::clone(&run.lines));
        consumer.subscribe_with(&[&run.topic], listener).map_err(Stop::error)?;
        let read = tokio::select! {
            read = run.consume(&consumer, out) => Some(read),
            () = interrupted() => None,
        };
        if read.is_none() {
            out.line(event("shutdown_requested", ""))?;
        }
        consumer.close().await;
        run.print(out)?;
        out.line(event("shutdown_complete", ""))?;
        match read {
            // After a normal finish, `shutdown_requested` comes after `shutdown_complete`, as with
            // Kafka's tool, which prints it from its JVM shutdown hook.
            Some(Ok(())) => out.line(event("shutdown_requested", "")),
            Some(Err(stop)) => Err(stop),
            None => Err(Stop::Exit(INTERRUPTED)),
        }
    })
}

impl Run {
    async fn consume(&mut self, consumer: &Consumer, out: &mut Out) -> Result<(), Stop> {
        while self.left != Some(0) {
            let polled = consumer.poll(Duration::from_millis(100)).await;
            self.print(out)?;
            let records = match polled {
                Ok(records) if records.is_empty() => continue,
                Ok(records) => records,
                Err(error) => {
                    return Err(Stop::error(format!("ERROR {error}")));
                }
            };
            let offsets = self.take(&records);
            self.print(out)?;
            if self.commits {
                self.commit(consumer, offsets).await;
                self.print(out)?;
            }
        }
        Ok(())
    }

    /// Queues the JSON event lines for the consumed records, up to `--max-messages`. Returns the
    /// offset to commit for each partition.
    fn take(&mut self, records: &[ConsumerRecord]) -> BTreeMap<TopicPartition, i64> {
        let mut by_partition: BTreeMap<TopicPartition, Vec<&ConsumerRecord>> = BTreeMap::new();
        for record in records {
            let partition = TopicPartition::new(record.topic.clone(), record.partition);
            by_partition.entry(partition).or_default().push(record);
        }
        let mut lines = self.lines.lock();
        let (mut offsets, mut summaries) = (BTreeMap::new(), Vec::new());
        for (partition, mut records) in by_partition {
            records.truncate(self.left.unwrap_or(usize::MAX));
            let (Some(first), Some(last)) = (records.first(), records.last()) else { continue };
            let (first, last) = (first.offset.0, last.offset.0);
            if self.verbose {
                lines.extend(records.iter().map(|record| data(&partition, record)));
            }
            let more =
                format!(r#","count":{},"minOffset":{first},"maxOffset":{last}"#, records.len());
            summaries.push((partition.clone(), more));
            offsets.insert(partition, last.saturating_add(1));
            self.left = self.left.map(|left| left.saturating_sub(records.len()));
        }
        let all = listed(summaries.iter().map(|(partition, more)| (partition, more.clone())));
        let count = records.len();
        let rest = format!(r#","count":{count},"partitions":[{all}]"#);
        lines.push(event("records_consumed", &rest));
        offsets
    }

    async fn commit(&self, consumer: &Consumer, offsets: BTreeMap<TopicPartition, i64>) {
        let at = |(partition, offset): (&TopicPartition, &i64)| {
            (partition.clone(), OffsetAndMetadata::at(Offset(*offset)))
        };
        let done = consumer.commit_offsets(offsets.iter().map(at).collect()).await;
        let more = |offset: &i64| format!(r#","offset":{offset}"#);
        let all = listed(offsets.iter().map(|(partition, offset)| (partition, more(offset))));
        let outcome = match done {
            Ok(()) => r#""success":true"#.to_owned(),
            Err(error) => format!(r#""error":{},"success":false"#, text(&error.to_string())),
        };
        let line = event("offsets_committed", &format!(r#","offsets":[{all}],{outcome}"#));
        self.lines.lock().push(line);
    }

    fn print(&self, out: &mut Out) -> Result<(), Stop> {
        let lines = std::mem::take(&mut *self.lines.lock());
        if lines.is_empty() {
            return Ok(());
        }
        for line in lines {
            out.line(line)?;
        }
        out.flush()?;
        Ok(())
    }
}

/// Formats the event for one record.
fn data(partition: &TopicPartition, record: &ConsumerRecord) -> String {
    let field = |field: &Option<bytes::Bytes>| match field {
        Some(bytes) => text(&String::from_utf8_lossy(bytes)),
        None => "null".to_owned(),
    };
    event(
        "record_data",
        &format!(
            r#","key":{},"value":{},"topic":{},"partition":{},"offset":{}"#,
            field(&record.key),
            field(&record.value),
            text(&partition.topic),
            partition.partition,
            record.offset.0
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_listed_as_kafkas_tool_lists_them() {
        let partition = TopicPartition::new("t", 3);
        let text = listed([(&partition, r#","offset":7"#.to_owned())]);
        assert_eq!(text, r#"{"topic":"t","partition":3,"offset":7}"#);
        let line = event("startup_complete", "");
        assert!(line.starts_with(r#"{"timestamp":"#), "{line}");
        assert!(line.ends_with(r#","name":"startup_complete"}"#), "{line}");
    }
}
