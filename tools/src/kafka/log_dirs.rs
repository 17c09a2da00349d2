//! `kafka-log-dirs`: describes the brokers' log directories as JSON. Plain `ottla log-dirs` prints
//! a table of topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::Admin;
use ottla_client::admin::{LogDirDescription, OffsetSpec};
use ottla_config::spelling::size_text;
use ottla_inspect::hidden::Hidden;
use serde_json::{Value, json};

use crate::kit::java::{hash_order, partition_hash, string_hash};
use crate::kit::{
    Action, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, exception, left, times,
    warn_if_stale, widest,
};

/// The definition of `ottla log-dirs`, also run as `kafka-log-dirs`.
pub const TOOL: Tool = Tool {
    name: "log-dirs",
    about: "Show the disk usage of the brokers' log directories",
    actions: &[Action::reads(""), Action::reads("--list")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--describe --topic-list orders --bootstrap-server localhost:9092")
        .examples(&["", "--output json"])
        .verbs(&["list"], "topic-list")
        .flag("list", "Show the disk usage (the default).")
        .ottla_only()
        .bootstrap()
        .required()
        .flag("describe", "Print directories, their partitions and sizes as JSON.")
        .required()
        .value("topic-list", Kind::Text, "t1,t2", "Only these topics.")
        .default("")
        .value("broker-list", Kind::Text, "1,2", "Only these broker ids.")
        .default("")
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    if !given.is_native() {
        given.require(&["bootstrap-server", "describe"])?;
    }
    let output = given.output()?;
    let topics: BTreeSet<&str> = parts(given.value("topic-list")?).collect();
    block_on(async {
        let mut config = given.client()?;
        config.client_id = "log-dirs-tool".to_owned();
        let admin = Admin::start(config)?;
        let brokers = parts(given.value("broker-list")?).map(|id| {
            id.parse::<i32>()
                .map_err(|_| Stop::error(format!("--broker-list: '{id}' is not a broker id")))
        });
        let requested: BTreeSet<i32> = brokers.collect::<Result<_, _>>()?;
        let brokers = admin.describe_cluster().await?.brokers;
        warn_if_stale(&admin, out).await;
        let known: BTreeSet<i32> = brokers.iter().map(|broker| broker.broker_id.0).collect();
        let unknown: BTreeSet<i32> = requested.difference(&known).copied().collect();
        if !unknown.is_empty() {
            let (unknown, known) = (listed(&unknown), listed(&known));
            return Err(Stop::error(format!(
                "ERROR: no broker {unknown}; the cluster has {known}"
            )));
        }
        let chosen = if requested.is_empty() { known } else { requested };
        let verbose = given.has("describe") && output == Output::Table;
        if verbose {
            out.line("Querying brokers for log directories information")?;
        }
        let mut found = Vec::new();
        for broker in in_order(&chosen) {
            found.push((broker, admin.describe_log_dirs(broker).await?));
        }
        if verbose {
            let from = listed(&chosen);
            out.line(format!("Received log directory information from brokers {from}"))?;
        }
        if !given.has("describe") {
            let hidden = Hidden::of(&admin).await;
            let topics = sizes(&admin, &found, &topics, &hidden).await?;
            return print(&topics, &hidden, output, out);
        }
        let document = json(found, &topics);
        match output {
            Output::Table => out.line(document),
            _ => {
                let document: Value = serde_json::from_str(&document).map_err(Stop::error)?;
                output.print(&document, out).map(drop)
            }
        }
    })
}

/// The disk usage of a topic.
#[derive(Debug, Default)]
struct Size {
    partitions: BTreeSet<i32>,
    bytes: i64,
    /// The timestamp of the topic's oldest record, if any.
    oldest: Option<i64>,
}

/// Returns the disk usage per topic, summed over all directories.
async fn sizes(
    admin: &Admin,
    brokers: &[(i32, Vec<LogDirDescription>)],
    wanted: &BTreeSet<&str>,
    hidden: &Hidden,
) -> Result<BTreeMap<String, Size>, Stop> {
    let mut sizes: BTreeMap<String, Size> = BTreeMap::new();
    let replicas = brokers.iter().flat_map(|(_, dirs)| dirs).flat_map(|dir| &dir.replicas);
    let mut requested = BTreeMap::new();
    for replica in replicas {
        let at = &replica.partition;
        if wanted.is_empty() || wanted.contains(&*at.topic) {
            let size = sizes.entry(at.topic.to_string()).or_default();
            size.bytes += replica.size;
            size.partitions.insert(at.partition);
            requested.insert(at.clone(), OffsetSpec::At(0));
        }
    }
    requested.retain(|at, _| !hidden.has_topic(&at.topic));
    for (at, first) in admin.offsets(&requested).await? {
        // Ignore a failed offset lookup: a partition without a leader still counts towards the
        // size, but has no known oldest record.
        let first = first.ok().flatten().map(|first| first.timestamp);
        if let Some(size) = sizes.get_mut(&*at.topic) {
            size.oldest = [size.oldest, first].into_iter().flatten().min();
        }
    }
    Ok(sizes)
}

/// Prints the topics, largest first.
fn print(
    sizes: &BTreeMap<String, Size>,
    hidden: &Hidden,
    output: Output,
    out: &mut Out,
) -> Result<(), Stop> {
    let mut rows: Vec<_> = sizes.iter().map(|(name, it)| (hidden.topic_name(name), it)).collect();
    rows.sort_by_key(|(_, size)| std::cmp::Reverse(size.bytes));
    let all = rows.iter().map(|(topic, size)| {
        let (partitions, bytes, oldest) = (size.partitions.len(), size.bytes, size.oldest);
        json!({"topic": topic, "partitions": partitions, "bytes": bytes, "oldestRecord": oldest})
    });
    if output.print(&all.collect(), out)? {
        return Ok(());
    }
    let width = widest(rows.iter().map(|(topic, _)| *topic), 5);
    let line = |topic: &str, partitions: &str, size: &str, oldest: &str| {
        format!("{} {partitions:>10} {size:>10}  {oldest}", left(topic, width))
    };
    out.line(line("TOPIC", "PARTITIONS", "SIZE", "OLDEST RECORD"))?;
    rows.iter().try_for_each(|(topic, size)| {
        let oldest =
            size.oldest.map_or("-".to_owned(), |ms| times::date("yyyy-MM-dd HH:mm:ss", ms));
        out.line(line(
            topic,
            &size.partitions.len().to_string(),
            &format_bytes(size.bytes),
            &oldest,
        ))
    })
}

/// Formats a byte count with a unit.
pub(crate) fn format_bytes(bytes: i64) -> String {
    size_text(bytes.try_into().unwrap_or(0)).to_string()
}

/// Splits a comma-separated list, skipping empty items.
fn parts(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').filter(|part| !part.is_empty())
}

/// Returns the broker ids in the iteration order of a Java `HashSet`, to match the output of
/// Kafka's tool.
fn in_order(ids: &BTreeSet<i32>) -> Vec<i32> {
    hash_order(16, ids.iter().copied().collect(), |id| *id)
}

fn listed(ids: &BTreeSet<i32>) -> String {
    in_order(ids).iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Builds the JSON document, with fields and entries in the order of Java's hash maps, to match the
/// output of Kafka's tool.
fn json(brokers: Vec<(i32, Vec<LogDirDescription>)>, topics: &BTreeSet<&str>) -> String {
    let brokers: Vec<String> = brokers
        .into_iter()
        .map(|(broker, dirs)| {
            let dirs = hash_order(dirs.len(), dirs, |dir| string_hash(&dir.path));
            let dirs: Vec<String> = dirs.into_iter().map(|dir| dir_json(dir, topics)).collect();
            format!("{{\"broker\":{broker},\"logDirs\":[{}]}}", dirs.join(","))
        })
        .collect();
    format!("{{\"brokers\":[{}],\"version\":1}}", brokers.join(","))
}

fn dir_json(dir: LogDirDescription, topics: &BTreeSet<&str>) -> String {
    let mut replicas = dir.replicas;
    replicas.retain(|replica| topics.is_empty() || topics.contains(&*replica.partition.topic));
    let replicas = hash_order(16, replicas, |replica| partition_hash(&replica.partition));
    let replicas: Vec<String> = replicas
        .iter()
        .map(|replica| {
            format!(
                "{{\"partition\":{},\"size\":{},\"offsetLag\":{},\"isFuture\":{}}}",
                quoted(&replica.partition.to_string()),
                replica.size,
                replica.offset_lag,
                replica.is_future
            )
        })
        .collect();
    let error = dir.error.map_or("null".to_owned(), |error| quoted(&exception::class_name(error)));
    format!(
        "{{\"partitions\":[{}],\"error\":{error},\"logDir\":{}}}",
        replicas.join(","),
        quoted(&dir.path)
    )
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError;
    use ottla_client::admin::ReplicaInfo;
    use ottla_wire::base::TopicPartition;

    use super::*;

    fn replica(topic: &str, index: i32, size: i64) -> ReplicaInfo {
        let partition = TopicPartition::new(topic, index);
        ReplicaInfo { partition, size, offset_lag: 0, is_future: false }
    }

    fn dir(
        path: &str,
        error: Option<ResponseError>,
        replicas: Vec<ReplicaInfo>,
    ) -> LogDirDescription {
        LogDirDescription {
            path: path.to_owned(),
            error,
            total_bytes: None,
            usable_bytes: None,
            replicas,
        }
    }

    #[test]
    fn the_document_is_kafkas_byte_for_byte() {
        let replicas = vec![
            replica("t1", 0, 0),
            replica("t1", 1, 106),
            replica("empty", 0, 0),
            replica("u", 0, 1),
        ];
        let found = vec![(1, vec![dir("/tmp/g/data", None, replicas)])];
        assert_eq!(
            json(found, &BTreeSet::from(["t1", "empty"])),
            "{\"brokers\":[{\"broker\":1,\"logDirs\":[{\"partitions\":[\
             {\"partition\":\"empty-0\",\"size\":0,\"offsetLag\":0,\"isFuture\":false},\
             {\"partition\":\"t1-1\",\"size\":106,\"offsetLag\":0,\"isFuture\":false},\
             {\"partition\":\"t1-0\",\"size\":0,\"offsetLag\":0,\"isFuture\":false}],\
             \"error\":null,\"logDir\":\"/tmp/g/data\"}]}],\"version\":1}"
        );
    }

    #[test]
    fn a_failed_directory_names_its_error() {
        let dir = dir("/d", Some(ResponseError::KafkaStorageError), Vec::new());
        assert_eq!(
            dir_json(dir, &BTreeSet::new()),
            "{\"partitions\":[],\
             \"error\":\"org.apache.kafka.common.errors.KafkaStorageException\",\"logDir\":\"/d\"}"
        );
    }

    #[test]
    fn sizes_are_short() {
        let all = [0, 999, 1_000, 1_990_000, 3_000_000_000_000].map(format_bytes);
        assert_eq!(all, ["0 B", "999 B", "1.0 kB", "2.0 MB", "3.0 TB"]);
    }

    #[test]
    fn lists_may_have_empty_parts() {
        assert_eq!(parts(Some("a,,b,")).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(parts(None).count(), 0);
        assert_eq!(listed(&BTreeSet::from([2, 1, 17])), "1,17,2");
    }
}
