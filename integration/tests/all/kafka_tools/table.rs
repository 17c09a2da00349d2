//! Parses `commands.txt`: the commands to run against both brokers, and how to compare their
//! outcomes.

/// How two outcomes are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compare {
    /// The same lines in the same order.
    Exact,
    /// The same lines in any order.
    Sorted,
    /// The same settings in any order, whatever their values.
    Names,
    /// The same exit code and some output.
    Runs,
}

/// One command from `commands.txt`.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) class: &'static str,
    pub(crate) args: &'static str,
    pub(crate) stdin: String,
    pub(crate) compare: Compare,
}

/// The tool classes, by the names of Kafka's scripts.
const CLASSES: &[(&str, &str)] = &[
    ("topics", "org.apache.kafka.tools.TopicCommand"),
    ("configs", "org.apache.kafka.tools.ConfigCommand"),
    ("console-producer", "org.apache.kafka.tools.ConsoleProducer"),
    ("console-consumer", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
    ("consumer-groups", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    ("groups", "org.apache.kafka.tools.GroupsCommand"),
    ("share-groups", "org.apache.kafka.tools.consumer.group.ShareGroupCommand"),
    ("console-share-consumer", "org.apache.kafka.tools.consumer.ConsoleShareConsumer"),
    ("share-consumer-perf-test", "org.apache.kafka.tools.ShareConsumerPerformance"),
    ("get-offsets", "org.apache.kafka.tools.GetOffsetShell"),
    ("log-dirs", "org.apache.kafka.tools.LogDirsCommand"),
    ("delete-records", "org.apache.kafka.tools.DeleteRecordsCommand"),
    ("broker-api-versions", "org.apache.kafka.tools.BrokerApiVersionsCommand"),
    ("cluster", "org.apache.kafka.tools.ClusterTool"),
    ("e2e-latency", "org.apache.kafka.tools.EndToEndLatency"),
    ("consumer-perf-test", "org.apache.kafka.tools.ConsumerPerformance"),
    ("producer-perf-test", "org.apache.kafka.tools.ProducerPerformance"),
    ("verifiable-consumer", "org.apache.kafka.tools.VerifiableConsumer"),
    ("verifiable-producer", "org.apache.kafka.tools.VerifiableProducer"),
    ("dump-log", "org.apache.kafka.tools.DumpLogSegments"),
    ("leader-election", "org.apache.kafka.tools.LeaderElectionCommand"),
    ("metadata-quorum", "org.apache.kafka.tools.MetadataQuorumCommand"),
    ("reassign-partitions", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"),
    ("transactions", "org.apache.kafka.tools.TransactionsCommand"),
];

/// The Java class of the named tool.
#[track_caller]
pub(crate) fn class_of(tool: &str) -> &'static str {
    let known = CLASSES.iter().find(|(name, _)| *name == tool);
    known.map_or_else(|| panic!("unknown tool: {tool}"), |(_, class)| class)
}

/// Every command of `commands.txt`.
pub(crate) fn steps() -> Vec<Step> {
    let lines = include_str!("commands.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(step).collect()
}

fn step(line: &'static str) -> Step {
    let (mark, rest) = line.split_once(' ').expect("a mark in front");
    let (rest, stdin) = rest.split_once(" < ").unwrap_or((rest, ""));
    let (tool, args) = rest.split_once(' ').unwrap_or((rest, ""));
    let class = class_of(tool);
    let compare = match mark {
        "=" => Compare::Exact,
        "~" => Compare::Sorted,
        "n" => Compare::Names,
        "r" => Compare::Runs,
        _ => panic!("unknown mark: {line}"),
    };
    Step { class, args, stdin: stdin.replace("\\n", "\n"), compare }
}
