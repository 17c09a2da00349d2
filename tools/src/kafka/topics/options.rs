//! The options of `kafka-topics`, and their valid combinations.

use ottla_config::topic_definitions;

use crate::kit::verbs::list_by_default;
use crate::kit::{Kind, Out, ParsedArgs, Spec, Stop, dashed};

const ACTIONS: [&str; 5] = ["create", "list", "alter", "describe", "delete"];
const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];

/// The options shown in the short help: those needed with a single broker.
const SHOWN: [&str; 14] = [
    "list",
    "describe",
    "create",
    "alter",
    "delete",
    "topic",
    "partitions",
    "config",
    "if-exists",
    "if-not-exists",
    "output",
    "yes",
    "bootstrap-server",
    "context",
];

pub(super) fn spec() -> Spec {
    let mut names: Vec<&str> =
        topic_definitions().iter().filter(|key| !key.internal).map(|key| key.name).collect();
    names.sort_unstable();
    let config = "With --create: a topic setting, such as retention.ms=86400000; repeatable.";
    let more = format!(
        "Use `configs`, or --alter with --zookeeper, to change an existing topic. Names: {}.",
        names.join(", ")
    );
    let spec = Spec::joptsimple()
        .example("--create --topic orders --partitions 3 --bootstrap-server localhost:9092")
        .examples(&[
            "list",
            "create orders --config retention.ms=7d",
            "--describe --topic orders",
            "--alter --topic orders --partitions 6",
            "--delete --topic orders",
            "--describe --output json",
        ])
        .short_help(&SHOWN)
        .verbs(&ACTIONS, "topic")
        .implicit(list_by_default)
        .bootstrap()
        .required()
        .zookeeper()
        .command_config()
        .flag("list", "List the topic names.")
        .flag("create", "Create --topic.")
        .flag("delete", "Delete topics with all their records.")
        .flag("alter", "Increase the partition count of topics to --partitions.")
        .flag("describe", "Print topics with their partitions, replicas and settings.")
        .value(
            "topic",
            Kind::Text,
            "name",
            "The topic. Except with --create, it may be a regular expression (orders.*) or a list.",
        )
        .value("topic-id", Kind::Text, "id", "With --describe: select the topic by its id.")
        .value("config", Kind::Text, "name=value", config)
        .more(more)
        .value("delete-config", Kind::Text, "name", "With --alter --zookeeper: remove a setting.");
    reports(numbers(spec)).ignore(&[ottla_inspect::growth::COMPACTED]).output()
}

fn numbers(spec: Spec) -> Spec {
    spec.value(
        "partitions",
        Kind::Integer,
        "count",
        "The partition count (default for new topics: the broker's num.partitions). After an \
         increase, records with the same key may go to a different partition.",
    )
    .value(
        "replication-factor",
        Kind::Integer,
        "count",
        "With --create: the number of replicas per partition. Default: the cluster's setting.",
    )
    .value(
        "replica-assignment",
        Kind::Text,
        "1:2,2:3",
        "The replicas of each partition: 1:2,2:3 puts the first on brokers 1 and 2, the second \
         on 2 and 3.",
    )
    .value(
        "partition-size-limit-per-response",
        Kind::Integer,
        "count",
        "With --describe: fetch at most this many partitions per request.",
    )
}

fn reports(spec: Spec) -> Spec {
    spec.flag(
        "under-replicated-partitions",
        "With --describe: only partitions with a replica outside the ISR.",
    )
    .flag("unavailable-partitions", "With --describe: only partitions without a live leader.")
    .flag(
        "under-min-isr-partitions",
        "With --describe: only partitions whose ISR is smaller than min.insync.replicas; they \
         reject acks=all.",
    )
    .flag(
        "at-min-isr-partitions",
        "With --describe: only partitions whose ISR size equals min.insync.replicas.",
    )
    .flag("topics-with-overrides", "With --describe: only topics with overridden settings.")
    .flag("if-exists", "Succeed without doing anything if no topic matches.")
    .flag("if-not-exists", "With --create: succeed if the topic already exists.")
    .flag("exclude-internal", "Skip internal topics.")
}

/// Validates the combination of options, in the same order as Kafka's tool.
pub(super) fn check(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    if ACTIONS.iter().filter(|action| given.has(action)).count() != 1 {
        return Err(given.usage(&format!("specify exactly one action: {}", dashed(&ACTIONS))));
    }
    if given.has("delete-config") && !alters_settings(given) {
        let text = "--delete-config has no effect; remove settings with `configs`";
        if given.is_native() {
            return Err(given.usage(text));
        }
        eprintln!("Warning: {text}");
    }
    required(given, out)?;
    excluded(given)
}

/// Whether `--alter` changes settings, which Kafka's tool did only with `--zookeeper`.
pub(super) fn alters_settings(given: &ParsedArgs) -> bool {
    let has_settings = given.has("config") || given.has("delete-config");
    given.has("alter") && given.has("zookeeper") && has_settings
}

fn required(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    if !given.has("bootstrap-server") {
        return given.require(&["bootstrap-server"]);
    }
    if given.has("describe") && given.has("if-exists") {
        let (topic, id) = (given.has("topic"), given.has("topic-id"));
        if !topic && !id {
            return Err(given.usage("--if-exists needs --topic or --topic-id"));
        }
        if topic && id {
            out.line("Warning: --topic has no effect beside a --topic-id")?;
        }
    }
    if !given.has("list") && !given.has("describe") {
        given.require(&["topic"])?;
    }
    if given.has("alter") && !alters_settings(given) {
        if given.has("config") {
            return Err(given.usage("--alter does not take --config: use the command `configs`"));
        }
        given.require(&["partitions"])?;
    }
    Ok(())
}

fn excluded(given: &ParsedArgs) -> Result<(), Stop> {
    let only_with = |option: &str, actions: &[&str]| {
        let others: Vec<&str> = ACTIONS.into_iter().filter(|one| !actions.contains(one)).collect();
        given.exclude(option, &others)
    };
    only_with("config", &["alter", "create"])?;
    only_with("partitions", &["alter", "create"])?;
    only_with("replication-factor", &["create"])?;
    only_with("replica-assignment", &["alter", "create"])?;
    if given.has("create") {
        given.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        only_with(report, &["describe"])?;
        given.exclude(report, &["topics-with-overrides"])?;
    }
    only_with("topics-with-overrides", &["describe"])?;
    only_with("if-exists", &["alter", "delete", "describe"])?;
    only_with("if-not-exists", &["create"])?;
    only_with("exclude-internal", &["list", "describe"])
}
