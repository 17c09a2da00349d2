//! `kafka-topics`: creates, deletes, describes, alters and lists topics.

mod change;
mod describe;
pub(crate) mod filter;
mod options;

use filter::Filter;
use ottla_client::Admin;
use ottla_metadata::SERVICE_TOPICS;

use crate::kit::{Action, Out, ParsedArgs, Stop, Tool, aligned, block_on, counted};

/// The definition of `ottla topics`, also run as `kafka-topics`.
pub const TOOL: Tool = Tool {
    name: "topics",
    about: "Create, delete, describe, alter and list topics",
    actions: &[
        Action::reads("--list"),
        Action::reads("--describe"),
        Action::routine("--create"),
        Action::changes("--alter", "Change topic {topic}"),
        Action::deletes_matches("--delete"),
    ],
    spec: options::spec,
    run,
};

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    options::check(given, out)?;
    let config = given.client()?;
    let done = block_on(async {
        let admin = Admin::start(config)?;
        if given.has("create") {
            change::create(&admin, given, out).await
        } else if options::alters_settings(given) {
            change::alter_settings(&admin, given, out).await
        } else if given.has("alter") {
            change::alter(&admin, given, out).await
        } else if given.has("delete") {
            change::delete(&admin, given, out).await
        } else if given.has("list") {
            list(&admin, given, out).await
        } else {
            describe::describe(&admin, given, out).await
        }
    });
    // Print errors from running the action to stdout, as Kafka's tool does. Only the earlier option
    // errors go to stderr.
    match done.as_ref().map_err(Stop::reason) {
        Err(Some(message)) => {
            out.line(format!("Error while executing topic command : {message}"))?;
            Err(Stop::Exit(1))
        }
        _ => done,
    }
}

async fn list(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    if given.lists_for_reader() && !given.has("topic") {
        return table(admin, out).await;
    }
    let output = given.output()?;
    let names: Vec<String> = matching(admin, given).await?.into_iter().map(|it| it.0).collect();
    if output.print(&serde_json::json!(names), out)? {
        return Ok(());
    }
    out.line(names.join("\n"))
}

/// Prints the users' topics with their partitions and replicas, and counts the internal ones.
async fn table(admin: &Admin, out: &mut Out) -> Result<(), Stop> {
    let topics = admin.list_topics().await?;
    let rows = topics.iter().filter(|topic| !topic.is_internal).filter_map(|topic| {
        let name = topic.name.as_ref().filter(|name| !SERVICE_TOPICS.contains(&name.as_str()))?;
        let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(0);
        Some([name.to_string(), topic.partitions.len().to_string(), replicas.to_string()])
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_unstable();
    let hidden = topics.len() - rows.len();
    out.line(aligned(["TOPIC", "PARTITIONS", "REPLICAS"], rows).join("\n"))?;
    if hidden > 0 {
        out.line(format!(
            "\n`ottla topics --list` also shows {}.",
            counted(hidden, "internal topic")
        ))?;
    }
    Ok(())
}

/// A topic's name and partition count.
type Found = (String, usize);

/// Returns the topics that match `--topic` and `--exclude-internal`, sorted.
async fn matching(admin: &Admin, given: &ParsedArgs) -> Result<Vec<Found>, Stop> {
    let pattern = given.value("topic")?;
    let topics = admin.list_topics().await?;
    let mut filter = Filter::new(pattern, given.has("exclude-internal"))?;
    let found = topics
        .iter()
        .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic.partitions.len())));
    let mut found: Vec<Found> = found.collect();
    if given.has("delete") || given.has("alter") {
        filter.only_names();
    } else {
        filter.prefer_names(found.iter().map(|(name, _)| name.as_str()));
    }
    found.retain(|(name, _)| filter.allows(name));
    found.sort_unstable();
    Ok(found)
}

/// Returns the [`matching`] topics. If `--topic` is given, at least one must match unless
/// `--if-exists` is set.
async fn existing(admin: &Admin, given: &ParsedArgs) -> Result<Vec<String>, Stop> {
    Ok(existing_with_size(admin, given).await?.into_iter().map(|(name, _)| name).collect())
}

/// Like [`existing`], with the partition counts.
async fn existing_with_size(admin: &Admin, given: &ParsedArgs) -> Result<Vec<Found>, Stop> {
    let found = matching(admin, given).await?;
    match given.value("topic")? {
        Some(asked) if !asked.is_empty() && found.is_empty() && !given.has("if-exists") => {
            Err(Stop::error(format!("Topic '{asked}' does not exist")))
        }
        _ => Ok(found),
    }
}
