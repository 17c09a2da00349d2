//! `kafka-console-share-consumer`: prints the records that it acquires in a share group. A record
//! is acknowledged only after it has been written to stdout.

use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;

use ottla_client::{AcknowledgeType, ShareConsumer, ShareConsumerConfig, ShareRecord};
use tokio::time::timeout;

use super::format::Formatter;
use super::output::Output;
use super::{End, GRACE, IDLE_POLL_TIMEOUT, fatal, options, report_timeout, write_failure};
use crate::clients::consuming::{configure_share, report_unconfirmed};
use crate::kit::{
    Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, signalled, warn_of_unreachable,
};

/// The definition of `ottla console-share-consumer`, also run as `kafka-console-share-consumer`.
pub const TOOL: Tool = Tool {
    name: "console-share-consumer",
    about: "Consume records in a share group and print them",
    actions: &[Action::routine(""), Action::changes("--reject", "Reject the records of {topic}")],
    spec,
    run,
};

fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic jobs --group workers --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic to consume.")
        .required()
        .value("group", Kind::Text, "id", "The share group. Default: console-share-consumer.")
        .flag("release", "Release each record for another delivery instead of accepting it.")
        .flag("reject", "Reject each record instead of accepting it.")
        .value("max-messages", Kind::Integer, "count", "Exit after this many records.")
        .value("timeout-ms", Kind::Integer, "ms", "Exit when no record has arrived for this long.");
    options::printing(spec)
        .flag("reject-message-on-error", "Reject records that cannot be formatted, and continue.")
        .flag("enable-systest-events", "Print a line when the consumer has shut down, for tests.")
        .command_config()
        .command_property("Set a consumer property.")
        .old_name("consumer-property", Kind::Text, "command-property")
        .old_name("consumer-config", Kind::File, "command-config")
}

fn config(given: &ParsedArgs, limit: usize) -> Result<ShareConsumerConfig, Stop> {
    let group = options::named_group(given)?;
    let mut properties = given.properties()?;
    if properties.get("client.id").is_none() {
        properties.set("client.id", TOOL.name);
    }
    let mut config = configure_share(given, &properties, group.as_deref().unwrap_or(TOOL.name))?;
    config.implicit_acknowledgement = false;
    // A record that is acquired but not printed loses one of its deliveries.
    if limit < config.max_poll_records {
        config.max_poll_records = limit.max(1);
        config.record_limit |= properties.get("share.acquire.mode").is_none();
    }
    Ok(config)
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["topic", "bootstrap-server"])?;
    given.exclude("reject", &["release"])?;
    let renamed =
        [("consumer-property", "command-property"), ("consumer-config", "command-config")];
    given.renamed(&renamed, out)?;
    let limit = given.number::<i32>("max-messages")?.filter(|max| *max != -1);
    let limit = limit.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(0));
    let idle_ms = given.number::<i32>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
    let (config, formatter) = (config(given, limit)?, options::formatter(given, out)?);
    // Flush the warnings first: records are written through a different handle.
    io::Write::flush(out)?;
    block_on(async {
        warn_of_unreachable(config.client.bootstrap.clone());
        let (consumer, output) = (ShareConsumer::start(config)?, Output::start()?);
        consumer.subscribe(&[given.value("topic")?.unwrap_or_default()]);
        let mut reader = Reader { given, consumer, formatter, output, left: limit };
        let end = reader.read(idle_ms.map(Duration::from_millis), pin!(signalled())).await;
        let count = limit - reader.left;
        let again = tokio::select! {
            results = reader.consumer.close() => {
                report_unconfirmed(&results, out);
                None
            }
            code = signalled() => Some(code),
        };
        end.conclude(given, count as u64, again, out)
    })
}

struct Reader<'a> {
    given: &'a ParsedArgs,
    consumer: ShareConsumer,
    formatter: Formatter,
    output: Output,
    /// What remains of `--max-messages`.
    left: usize,
}

impl Reader<'_> {
    async fn read(
        &mut self,
        idle: Option<Duration>,
        mut signal: Pin<&mut impl Future<Output = u8>>,
    ) -> End {
        while self.left > 0 {
            let polled = tokio::select! {
                biased;
                code = signal.as_mut() => return End::Signalled(code),
                polled = self.consumer.poll(idle.unwrap_or(IDLE_POLL_TIMEOUT)) => polled,
            };
            let records = match polled {
                Ok(records) if records.is_empty() && idle.is_some() => return report_timeout(),
                Ok(records) => records,
                Err(error) => {
                    eprintln!("ERROR {error}");
                    return End::Broken;
                }
            };
            let mut printing = pin!(self.print(&records));
            tokio::select! {
                biased;
                printed = &mut printing => if let Err(end) = printed {
                    return end;
                },
                code = signal.as_mut() => {
                    drop(timeout(GRACE, printing).await);
                    return End::Signalled(code);
                }
            }
        }
        End::Done
    }

    /// Prints and acknowledges records. Closing the consumer releases the others.
    async fn print(&mut self, records: &[ShareRecord]) -> Result<(), End> {
        let usual = match (self.given.has("reject"), self.given.has("release")) {
            (true, _) => AcknowledgeType::Reject,
            (_, true) => AcknowledgeType::Release,
            _ => AcknowledgeType::Accept,
        };
        let (mut text, mut outcomes, mut result) = (Vec::new(), Vec::new(), Ok(()));
        for record in records.iter().take(self.left) {
            match self.formatter.write_delivered(record, Some(record.delivery_count), &mut text) {
                Ok(()) => outcomes.push(usual),
                Err(error) if self.given.has("reject-message-on-error") => {
                    eprintln!("ERROR record rejected: {error}");
                    outcomes.push(AcknowledgeType::Reject);
                }
                Err(error) => {
                    result = Err(End::Failed(fatal(error)));
                    break;
                }
            }
        }
        self.output.write(text).await.map_err(write_failure)?;
        self.left -= outcomes.len();
        for (record, outcome) in records.iter().zip(outcomes) {
            self.consumer.acknowledge(record, outcome);
        }
        result
    }
}
