//! `kafka-get-offsets`: looks up partition offsets by timestamp.

use std::collections::BTreeMap;

use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, IsolationLevel};
use ottla_wire::base::TopicPartition;
use serde_json::json;

use super::topics::filter::Filter;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, exception};

/// The definition of `ottla get-offsets`, also run as `kafka-get-offsets`.
pub const TOOL: Tool = Tool {
    name: "get-offsets",
    about: "Print partition offsets: earliest, latest or by timestamp",
    actions: &[Action::reads("")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--topic orders --time earliest --bootstrap-server localhost:9092")
        .address_is_enough()
        .bootstrap()
        .required()
        .value("topic", Kind::Text, "name", "The topic name, or a regular expression.")
        .value("partitions", Kind::Text, "0,1", "Only these partitions of the topic.")
        .value(
            "topic-partitions",
            Kind::Text,
            "t1:1,t2:0-3,t3:5-",
            "Topics and partitions in one list: t2:0-3 is partitions 0, 1 and 2 of t2; t3:5- is \
             partition 5 and up.",
        )
        .value(
            "time",
            Kind::Text,
            "when",
            "The offset to print: latest (-1) is the end of the log, earliest (-2) the first \
             record, max-timestamp (-3) the record with the highest timestamp; earliest-local \
             (-4), latest-tiered (-5) and earliest-pending-upload (-6) refer to tiered storage. \
             A number is a Unix time in milliseconds and selects the first record at or after \
             it, if any. `ottla get-offsets` also takes 10m or 2026-01-31T18:30:00Z.",
        )
        .default("latest")
        .flag("exclude-internal-topics", "Skip internal topics.")
        .value(
            "isolation-level",
            Kind::Text,
            "level",
            "read_committed makes latest the last stable offset, before any open transaction.",
        )
        .default("read_uncommitted")
        .ottla_only()
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server"])?;
    let servers = given.value("bootstrap-server")?.unwrap_or_default();
    let valid =
        |server: &str| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if !servers.split(',').all(valid) {
        return Err(given.usage("--bootstrap-server must be host:port, such as localhost:9092"));
    }
    block_on(list(given, out)).map_err(|stop| match stop.reason() {
        Some(message) => Stop::error(format!("Error occurred: {message}")),
        None => stop,
    })
}

async fn list(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let by_pattern = given.value("topic-partitions")?;
    if by_pattern.is_some() && (given.has("topic") || given.has("partitions")) {
        return Err(Stop::error("--topic-partitions excludes --topic and --partitions"));
    }
    let time = time(given.value("time")?.unwrap_or("latest"))?;
    let level = given.value("isolation-level")?.unwrap_or_default();
    let isolation = IsolationLevel::from_name(level).ok_or_else(|| {
        Stop::error(format!(
            "--isolation-level must be read_committed or read_uncommitted, not '{level}'"
        ))
    })?;
    let rules = match by_pattern {
        Some(patterns) => Rule::read_all(patterns)?,
        None => vec![Rule::of(given.value("topic")?, given.value("partitions")?)?],
    };
    let output = given.output()?;
    let mut config = given.client()?;
    config.client_id = "GetOffsetShell".to_owned();
    let admin = Admin::start(config)?;
    let partitions = partitions(&admin, rules, given.has("exclude-internal-topics")).await?;
    if partitions.is_empty() {
        return Err(Stop::error("no partition matches"));
    }
    let offsets = offsets(&admin, partitions, time, isolation, out).await?;
    let rows = offsets.iter().map(
        |(at, offset)| json!({"topic": &*at.topic, "partition": at.partition, "offset": offset}),
    );
    if output.print(&rows.collect(), out)? {
        return Ok(());
    }
    for (at, offset) in &offsets {
        out.line(format!("{}:{}:{offset}", at.topic, at.partition))?;
    }
    Ok(())
}

/// Returns the cluster's partitions that match at least one of the topic and partition filters in
/// `rules`.
async fn partitions(
    admin: &Admin,
    mut rules: Vec<Rule>,
    exclude_internal: bool,
) -> Result<Vec<TopicPartition>, Stop> {
    let topics = admin.list_topics().await?;
    let names: Vec<&str> =
        topics.iter().filter_map(|topic| Some(topic.name.as_ref()?.as_str())).collect();
    for rule in &mut rules {
        rule.topics.prefer_names(names.iter().copied());
    }
    let mut partitions = Vec::new();
    for topic in topics.iter().filter(|topic| !(topic.is_internal && exclude_internal)) {
        let Some(name) = topic.name.as_ref().map(|name| name.as_str()) else { continue };
        for partition in &topic.partitions {
            let index = partition.partition_index;
            if rules.iter().any(|rule| rule.allows(name, index)) {
                partitions.push(TopicPartition::new(name, index));
            }
        }
    }
    Ok(partitions)
}

/// Returns the offsets, sorted by partition name. Partitions without an offset are omitted, and
/// errors are printed.
async fn offsets(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
    time: OffsetSpec,
    isolation: IsolationLevel,
    out: &mut Out,
) -> Result<Vec<(TopicPartition, i64)>, Stop> {
    let mut offsets = Vec::new();
    let wanted = partitions.into_iter().map(|at| (at, time)).collect::<BTreeMap<_, _>>();
    for (at, found) in admin.offsets_with(&wanted, isolation).await? {
        match found {
            Ok(Some(found)) => offsets.push((at, found.offset.0)),
            Ok(None) => {}
            Err(error) => {
                let why = exception::thrown(&error);
                out.fail();
                eprintln!("{at} has no offset: {why}");
            }
        }
    }
    offsets.sort_by_key(|(at, _)| at.to_string());
    Ok(offsets)
}

/// Parses `--time`.
fn time(text: &str) -> Result<OffsetSpec, Stop> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" | "-6" => OffsetSpec::EarliestPendingUpload,
        other => OffsetSpec::At(other.parse().map_err(|_| {
            Stop::error(format!(
                "--time {other}: expected earliest, latest or a Unix time in milliseconds"
            ))
        })?),
    })
}

/// A filter on topics and partitions.
#[derive(Debug)]
struct Rule {
    topics: Filter,
    partitions: Partitions,
}

#[derive(Debug, PartialEq, Eq)]
enum Partitions {
    /// The listed partitions, or all if the list is empty.
    Named(Vec<i32>),
    /// A half-open range of partitions.
    Range(i32, i32),
}

impl Rule {
    /// Builds a rule from `--topic` and `--partitions`.
    fn of(topic: Option<&str>, partitions: Option<&str>) -> Result<Self, Stop> {
        let text = partitions.unwrap_or_default();
        let each = text.split(',').filter(|_| !text.is_empty()).map(str::parse);
        let named: Result<Vec<i32>, _> = each.collect();
        let named = named.map_err(|_| {
            Stop::error(format!("--partitions must be numbers such as 0,1,2, not '{text}'"))
        })?;
        Ok(Self { topics: Filter::new(topic, false)?, partitions: Partitions::Named(named) })
    }

    /// Parses `--topic-partitions`.
    fn read_all(text: &str) -> Result<Vec<Self>, Stop> {
        let mut patterns: Vec<&str> = text.split(',').collect();
        while patterns.len() > 1 && patterns.last().is_some_and(|pattern| pattern.is_empty()) {
            patterns.pop();
        }
        patterns.into_iter().map(Self::read).collect()
    }

    fn read(pattern: &str) -> Result<Self, Stop> {
        let (topic, partitions) = match pattern.split_once(':') {
            Some((topic, partitions)) => (topic, Some(partitions)),
            None => (pattern, None),
        };
        let partitions = Partitions::read(partitions.unwrap_or_default()).ok_or_else(|| {
            Stop::error(format!("--topic-partitions '{pattern}': expected topic:0 or topic:0-3"))
        })?;
        let topics = Filter::new(Some(topic).filter(|topic| !topic.is_empty()), false)?;
        Ok(Self { topics, partitions })
    }

    fn allows(&self, topic: &str, partition: i32) -> bool {
        self.topics.allows(topic)
            && match &self.partitions {
                Partitions::Named(named) => named.is_empty() || named.contains(&partition),
                Partitions::Range(from, to) => (*from..*to).contains(&partition),
            }
    }
}

impl Partitions {
    /// Parses `3`, `0-3`, `3-`, `-3` or the empty string.
    fn read(text: &str) -> Option<Self> {
        let number = |text: &str, otherwise: i32| match text {
            "" => Some(otherwise),
            _ if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok(),
            _ => None,
        };
        match text.split_once('-') {
            Some((from, to)) => Some(Self::Range(number(from, 0)?, number(to, i32::MAX)?)),
            None if text.is_empty() => Some(Self::Named(Vec::new())),
            None => Some(Self::Named(vec![number(text, 0)?])),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_numbers_and_names() {
        for (text, spec) in [
            ("-1", OffsetSpec::Latest),
            ("earliest", OffsetSpec::Earliest),
            ("-3", OffsetSpec::MaxTimestamp),
            ("earliest-local", OffsetSpec::EarliestLocal),
            ("-5", OffsetSpec::LatestTiered),
            ("-6", OffsetSpec::EarliestPendingUpload),
            ("1700000000000", OffsetSpec::At(1_700_000_000_000)),
            ("-7", OffsetSpec::At(-7)),
        ] {
            assert_eq!(time(text), Ok(spec));
        }
        let wrong = time("soon").unwrap_err();
        assert!(wrong.message().is_some_and(|m| m.starts_with("--time soon: ")));
    }

    #[test]
    fn patterns_of_partitions_are_kafkas() {
        let allows = |pattern: &str, topic: &str, partition: i32| {
            let rules = Rule::read_all(pattern).expect(pattern);
            rules.iter().any(|rule| rule.allows(topic, partition))
        };
        assert!(allows("t1:0-2,a.*:1", "t1", 1) && !allows("t1:0-2,a.*:1", "t1", 2));
        assert!(allows("t1:0-2,a.*:1", "abc", 1) && !allows("t1:0-2,a.*:1", "abc", 0));
        assert!(allows(":5-", "any", 5) && !allows(":5-", "any", 4));
        assert!(allows(":-3", "any", 2) && !allows(":-3", "any", 3));
        assert!(allows("t", "t", 99) && allows("t:", "t", 99) && allows("t:-", "t", 99));
        for wrong in ["t:x", "t:1-2-3", "t:1:2", "t:-x", "t:99999999999"] {
            assert!(Rule::read_all(wrong).is_err(), "{wrong}");
        }
        let some = Rule::of(Some("t"), Some("0,2")).unwrap();
        assert!(some.allows("t", 2) && !some.allows("t", 1) && !some.allows("u", 2));
        assert!(Rule::of(None, Some("x")).is_err());
        assert!(Rule::of(None, None).unwrap().allows("any", 7));
    }
}
