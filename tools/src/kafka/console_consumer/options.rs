//! The options of the console consumer.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{ConsumerConfig, GroupProtocol, SeekTo};
use ottla_wire::base::Offset;

use super::format::Formatter;
use crate::clients::consuming::configure;
use crate::kit::{Kind, Out, Output, ParsedArgs, Properties, Spec, Stop};

/// The default for `max.poll.records`.
const POLL_RECORDS: usize = 5_000;

/// The help text of `--formatter-property`.
const FORMATTER_PROPERTY: &str = "A formatter property, such as print.key=true; repeatable. Off \
     by default: print.timestamp, print.key, print.offset, print.partition, print.headers, \
     print.epoch, print.delivery; on: print.value. Strings: key.separator, line.separator, \
     headers.separator, null.literal. Deserializers: key.deserializer, value.deserializer, \
     headers.deserializer.";

pub(super) fn spec() -> Spec {
    let spec = Spec::joptsimple()
        .example("--topic orders --from-beginning --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .zookeeper();
    let spec = printing(reading(spec));
    spec.flag("skip-message-on-error", "Skip records that cannot be formatted.")
        .value("max-messages", Kind::Integer, "count", "Exit after this many records.")
        .value("timeout-ms", Kind::Long, "ms", "Exit when no record has arrived for this long.")
        .value("group", Kind::Text, "id", "Join this consumer group and commit offsets.")
        .value(
            "isolation-level",
            Kind::Text,
            "level",
            "read_committed skips the records of open or aborted transactions.",
        )
        .default("read_uncommitted")
        .flag("enable-systest-events", "Print a line when the consumer has shut down, for tests.")
        .command_config()
        .command_property("Set a consumer property.")
        .old_name("consumer-property", Kind::Text, "command-property")
        .old_name("consumer.config", Kind::File, "command-config")
        .obsolete("new-consumer", Kind::Flag)
}

/// Adds the options that select what to consume.
fn reading(spec: Spec) -> Spec {
    spec.value("topic", Kind::Text, "name", "The topic to consume.")
        .value("include", Kind::Text, "regex", "Consume every topic whose full name matches.")
        .hidden_alias("whitelist")
        .flag(
            "from-beginning",
            "Start at the earliest offset, unless the group has committed offsets.",
        )
        .value("partition", Kind::Integer, "number", "Consume only this partition of --topic.")
        .value(
            "offset",
            Kind::Text,
            "number",
            "The start offset in --partition: a number, earliest or latest.",
        )
        .default("latest")
}

/// Adds the output formatting options.
pub(super) fn printing(spec: Spec) -> Spec {
    spec.value("formatter-property", Kind::Text, "key=value", FORMATTER_PROPERTY)
        .old_name("property", Kind::Text, "formatter-property")
        .value("formatter-config", Kind::File, "file", "Formatter properties, as a file.")
        .value("formatter", Kind::Text, "class", "The message formatter, by its Kafka class name.")
        .default("org.apache.kafka.tools.consumer.DefaultMessageFormatter")
        .value("key-deserializer", Kind::Text, "class", "The deserializer for keys.")
        .value("value-deserializer", Kind::Text, "class", "The deserializer for values.")
        .value("output", Kind::Text, "text|json", "json: one object per line for each record.")
        .ottla_only()
}

/// The topics or partition to consume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Topic(String),
    Include(String),
    Partition(String, i32, From),
}

/// The start position in a single partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum From {
    Offset(Offset),
    Seek(SeekTo),
}

/// The parsed command line.
pub(super) struct Options {
    pub(super) source: Source,
    pub(super) consumer: ConsumerConfig,
    pub(super) protocol: GroupProtocol,
    /// Whether the consumer's group id was generated because the user named none.
    pub(super) is_group_generated: bool,
    pub(super) formatter: Formatter,
    pub(super) max_messages: Option<u64>,
    pub(super) timeout_ms: Option<u64>,
    pub(super) skip_on_error: bool,
}

impl Options {
    /// Parses the command line in the same order as Kafka's tool, so that the same error is
    /// reported first.
    pub(super) fn read(given: &ParsedArgs, out: &mut Out) -> Result<Self, Stop> {
        check(given, out)?;
        let mut properties = consumer_properties(given)?;
        let is_group_generated = properties.get("group.id").is_none();
        if is_group_generated {
            generate_group(&mut properties);
        }
        let from = offset(given)?;
        let timeout_ms = given.number::<i64>("timeout-ms")?;
        let formatter = formatter(given, out)?;
        let max_messages = given.number::<i32>("max-messages")?;
        let source = match (given.value("topic")?, given.number::<i32>("partition")?) {
            (Some(topic), Some(partition)) => Source::Partition(topic.to_owned(), partition, from),
            (Some(topic), None) => Source::Topic(topic.to_owned()),
            (None, _) => Source::Include(given.value("include")?.unwrap_or_default().to_owned()),
        };
        let client = given.client_with(&properties)?;
        let mut consumer = configure(client, &properties)?;
        if properties.get("max.poll.records").is_none() {
            // Each poll's records are written to stdout together, so larger polls mean fewer
            // writes.
            consumer.max_poll_records = POLL_RECORDS;
        }
        let protocol = properties.group_protocol()?;
        properties.warn_of_unused();
        Ok(Self {
            source,
            consumer,
            protocol,
            is_group_generated,
            formatter,
            // `--max-messages -1` means no limit; any lower value means that no records are
            // consumed.
            max_messages: max_messages
                .filter(|max| *max != -1)
                .map(|max| u64::try_from(max).unwrap_or(0)),
            timeout_ms: timeout_ms.and_then(|ms| u64::try_from(ms).ok()),
            skip_on_error: given.has("skip-message-on-error"),
        })
    }
}

fn check(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(&["topic", "include"])?;
    if given.has("partition") {
        if !given.has("topic") {
            return Err(given.usage("--partition needs --topic"));
        }
        given.exclude("from-beginning", &["offset"])?;
    } else if given.has("offset") {
        return Err(given.usage("--offset needs --partition"));
    }
    given.require(&["bootstrap-server"])?;
    given.renamed(
        &[("consumer-property", "command-property"), ("consumer.config", "command-config")],
        out,
    )
}

/// Returns the group id, on which the option and the properties must agree.
pub(super) fn named_group(given: &ParsedArgs) -> Result<Option<String>, Stop> {
    let from_file = given.file_properties()?.get("group.id").map(str::to_owned);
    let from_line = given.inline_properties().get("group.id").map(str::to_owned);
    let groups: BTreeSet<String> = [given.value("group")?.map(str::to_owned), from_file, from_line]
        .into_iter()
        .flatten()
        .collect();
    if groups.len() > 1 {
        let listed: Vec<String> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(given.usage(&format!("conflicting group ids: {}", listed.join(", "))));
    }
    Ok(groups.into_iter().next())
}

/// Collects the consumer properties, including the group id if one is given.
fn consumer_properties(given: &ParsedArgs) -> Result<Properties, Stop> {
    let group = named_group(given)?;
    let mut properties = given.properties()?;
    if group.is_some() {
        given.exclude("partition", &["group"])?;
        if given.has("partition") {
            return Err(given.usage("--partition consumes without a group, but group.id is set"));
        }
    }
    match properties.get("auto.offset.reset").map(str::to_owned) {
        Some(reset) if given.has("from-beginning") && reset != "earliest" => {
            let both = format!("--from-beginning contradicts auto.offset.reset={reset}");
            return Err(given.usage(&both));
        }
        Some(_) => {}
        None => {
            let reset = if given.has("from-beginning") { "earliest" } else { "latest" };
            properties.set("auto.offset.reset", reset);
        }
    }
    if properties.get("client.id").is_none() {
        properties.set("client.id", "console-consumer");
    }
    if given.has("isolation-level") || properties.get("isolation.level").is_none() {
        let level = given.value("isolation-level")?.unwrap_or_default().to_owned();
        properties.set("isolation.level", &level);
    }
    if let Some(group) = &group {
        properties.set("group.id", group);
    }
    Ok(properties)
}

/// Gives the consumer a group of its own, as Kafka's tool does.
fn generate_group(properties: &mut Properties) {
    // A generated group is never reused, so there is no need to commit.
    if properties.get("enable.auto.commit").is_none() {
        properties.set("enable.auto.commit", "false");
    }
    let number = uuid::Uuid::new_v4().as_u128() % 100_000;
    properties.set("group.id", &format!("console-consumer-{number}"));
}

fn offset(given: &ParsedArgs) -> Result<From, Stop> {
    if !given.has("offset") {
        let beginning = given.has("from-beginning");
        return Ok(From::Seek(if beginning { SeekTo::Beginning } else { SeekTo::End }));
    }
    let text = given.value("offset")?.unwrap_or_default();
    match text.to_lowercase().as_str() {
        "earliest" => Ok(From::Seek(SeekTo::Beginning)),
        "latest" => Ok(From::Seek(SeekTo::End)),
        _ => match text.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(From::Offset(Offset(offset))),
            _ => Err(given
                .usage(&format!("--offset must be a number, earliest or latest, not '{text}'"))),
        },
    }
}

pub(super) fn formatter(given: &ParsedArgs, out: &mut Out) -> Result<Formatter, Stop> {
    given.renamed(&[("property", "formatter-property")], out)?;
    if given.output()? == Output::Json {
        return Ok(Formatter::Json);
    }
    let mut properties = match given.value("formatter-config")? {
        Some(path) => Properties::file(path)?,
        None => Properties::default(),
    };
    for (option, key) in
        [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")]
    {
        if let Some(class) = given.value(option)?.filter(|class| !class.is_empty()) {
            properties.set(key, class);
        }
    }
    properties.pairs(given.values("property"));
    properties.pairs(given.values("formatter-property"));
    let properties: BTreeMap<String, String> =
        properties.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let class = given.value("formatter")?.unwrap_or_default();
    let unknown =
        || given.usage(&format!("--formatter: {class} is not one of Kafka's built-in formatters"));
    Formatter::of_class(class, &properties).ok_or_else(unknown)
}
