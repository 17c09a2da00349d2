//! What `kafka-topics` accepts, and which options go together.

use ottla_config::topic_definitions;

use crate::kit::{Given, Kind, Out, Spec, Stop, dashed};

const ACTIONS: [&str; 5] = ["create", "list", "alter", "describe", "delete"];
const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];

/// What one needs for the topics of one broker.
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
    let config = "With --create: a setting of the topic, as retention.ms=86400000; once for each.";
    let more = format!(
        "Settings of a topic that exists are changed with `configs`. Names: {}.",
        names.join(", ")
    );
    let spec = Spec::joptsimple()
        .example("--create --topic orders --partitions 3 --bootstrap-server localhost:9092")
        .examples(&[
            "--list",
            "--describe --topic orders",
            "--alter --topic orders --partitions 6",
            "--delete --topic orders",
            "--describe --output json",
        ])
        .shown(&SHOWN)
        .usual(|given| match ACTIONS.iter().any(|action| given.has(action)) {
            true => Vec::new(),
            false => vec![("list", String::new())],
        })
        .bootstrap()
        .required()
        .command_config()
        .flag("list", "Print the names of the topics.")
        .flag("create", "Create --topic.")
        .flag("delete", "Delete topics with all their records.")
        .flag("alter", "Add partitions to topics, up to --partitions.")
        .flag("describe", "Print topics with their partitions, replicas and settings.")
        .value(
            "topic",
            Kind::Text,
            "name",
            "The topic. Except for --create it may be a regular expression (orders.*) or a list.",
        )
        .value("topic-id", Kind::Text, "id", "With --describe: the topic by its id.")
        .value("config", Kind::Text, "name=value", config)
        .more(more)
        .value("delete-config", Kind::Text, "name", "Does nothing; use `configs` instead.");
    reports(numbers(spec)).output().yes()
}

fn numbers(spec: Spec) -> Spec {
    spec.value(
        "partitions",
        Kind::Integer,
        "count",
        "How many partitions the topic is to have (new ones: num.partitions of the broker). With \
         more of them, records of one key may go to another partition than before.",
    )
    .value(
        "replication-factor",
        Kind::Integer,
        "count",
        "With --create: on how many brokers each partition lies. Without it the cluster decides.",
    )
    .value(
        "replica-assignment",
        Kind::Text,
        "1:2,2:3",
        "Which brokers hold which partition: 1:2,2:3 puts the first on brokers 1 and 2, the second \
         on 2 and 3.",
    )
    .value(
        "partition-size-limit-per-response",
        Kind::Integer,
        "count",
        "With --describe: ask for this many partitions at a time.",
    )
}

fn reports(spec: Spec) -> Spec {
    spec.flag(
        "under-replicated-partitions",
        "With --describe: only partitions of which a replica lags behind.",
    )
    .flag("unavailable-partitions", "With --describe: only partitions without a live leader.")
    .flag(
        "under-min-isr-partitions",
        "With --describe: only partitions that refuse acks=all, as fewer replicas are in sync than \
         min.insync.replicas.",
    )
    .flag(
        "at-min-isr-partitions",
        "With --describe: only partitions that would do so if one more replica were lost.",
    )
    .flag("topics-with-overrides", "With --describe: only topics with settings of their own.")
    .flag("if-exists", "Without a matching topic do nothing, and call it success.")
    .flag("if-not-exists", "With --create: call it success if the topic is there already.")
    .flag("exclude-internal", "Leave out the topics that brokers keep for themselves.")
}

/// Checks what goes with what, in the order of Kafka's tool.
pub(super) fn check(given: &Given, out: &mut Out) -> Result<(), Stop> {
    if ACTIONS.iter().filter(|action| given.has(action)).count() != 1 {
        return Err(given.usage(&format!("say one thing to do: {}", dashed(&ACTIONS))));
    }
    if given.has("delete-config") {
        eprintln!("Warning: --delete-config does nothing; take settings away with `configs`");
    }
    required(given, out)?;
    excluded(given)
}

fn required(given: &Given, out: &mut Out) -> Result<(), Stop> {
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
    if given.has("alter") {
        if given.has("config") {
            return Err(given.usage("--alter does not take --config: use the command `configs`"));
        }
        given.require(&["partitions"])?;
    }
    Ok(())
}

fn excluded(given: &Given) -> Result<(), Stop> {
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
