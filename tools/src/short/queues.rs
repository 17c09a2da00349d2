//! `ottla queues`: shows the share groups, or creates a topic and a share group with the settings
//! of a job queue.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_client::admin::NewTopic;
use ottla_inspect::new_queue::{CreatedQueue, NewQueue};
use serde_json::json;

use crate::kafka::consumer_groups;
use crate::kit::verbs::list_by_default;
use crate::kit::{Action, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, counted};

/// The definition of `ottla queues`.
pub const TOOL: Tool = Tool {
    name: "queues",
    about: "Create and show job queues with backoff and dead letters",
    actions: &[
        Action::reads("--list"),
        Action::reads("--describe"),
        Action::changes("--create", "Create the queue {topic}"),
    ],
    spec,
    run,
};

const VERBS: &[&str] = &["list", "describe", "create"];

fn spec() -> Spec {
    Spec::joptsimple()
        .example("create jobs --group workers")
        .examples(&[
            "create jobs",
            "create mail --partitions 3 --config share.delivery.count.limit=10",
        ])
        .verbs(VERBS, "topic")
        .implicit(list_by_default)
        .flag("list", "List the queues with their depth and dead letters.")
        .flag("describe", "Show the partitions of a queue. `ottla groups` resets or deletes it.")
        .flag("create", "Create the topic, its share group and the dead-letter topic dlq.GROUP.")
        .value("topic", Kind::Text, "name", "The topic of the jobs. An existing one is kept.")
        .value("group", Kind::Text, "id", "The group of the workers. Default: the topic's name.")
        .value("partitions", Kind::Integer, "count", "For a new topic. Default: the broker's.")
        .value("config", Kind::Text, "name=value", "A group setting; repeatable.")
        .bootstrap()
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require_one(VERBS)?;
    if !["create", "partitions", "config"].iter().any(|option| given.has(option)) {
        out.send_errors_to_stderr();
        let done = block_on(consumer_groups::summary::queues(given, out));
        return consumer_groups::report_outcome(done, given, out);
    }
    let queue = parse(given)?;
    given.output()?;
    let config = given.client()?;
    block_on(async {
        let created = queue.create(&Client::from_config(config)).await?;
        created.warnings.iter().for_each(|warning| eprintln!("WARN {warning}"));
        given.report(&json!(created), &summary(given, &created), out)
    })
}

fn parse(given: &ParsedArgs) -> Result<NewQueue, Stop> {
    let Some(topic) = given.value("topic")?.filter(|_| given.has("create")) else {
        return Err(given.usage("expected `create TOPIC`"));
    };
    let partitions = given.number::<i32>("partitions")?;
    if partitions.is_some_and(|count| count < 1) {
        return Err(given.usage("--partitions must be at least 1"));
    }
    let mut settings = BTreeMap::new();
    for pair in given.values("config") {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(given.usage(&format!("--config takes name=value, not {pair}")));
        };
        settings.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    Ok(NewQueue {
        topic: NewTopic::new(topic, partitions.unwrap_or(-1)),
        group: given.value("group")?.unwrap_or(topic).to_owned(),
        settings,
    })
}

fn summary(given: &ParsedArgs, queue: &CreatedQueue) -> String {
    let CreatedQueue { topic, group, .. } = queue;
    let partitions = counted(usize::try_from(queue.partitions).unwrap_or(0), "partition");
    let context = given.context_suffix();
    let mut text =
        format!("Queue {topic} ({partitions}) is ready for the share group {group}{context}.");
    for (key, value) in &queue.settings {
        text += &format!("\n  {key}={value}");
    }
    text
}
