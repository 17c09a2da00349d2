//! `kafka-leader-election`: triggers preferred or unclean leader elections.

use ottla_wire::base::TopicPartition;
use serde_json::{Value, json};

use crate::kit::{Action, JsonFile, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, exception};

/// The definition of `ottla leader-election`, also run as `kafka-leader-election`.
pub const TOOL: Tool = Tool {
    name: "leader-election",
    about: "Trigger a preferred or unclean leader election",
    actions: &[Action::changes("", "Run the {election-type} election of leaders")
        .only_interrupts_with("election-type", "preferred")],
    spec,
    run,
};

/// The options that select partitions. Exactly one must be given.
const SELECTORS: [&str; 3] = ["topic", "all-topic-partitions", "path-to-json-file"];

pub(super) const JSON_FILE_HELP: &str =
    r#"The partitions, as JSON: {"partitions": [{"topic": "orders", "partition": 1}]}"#;

fn spec() -> Spec {
    Spec::joptsimple()
        .example("--election-type preferred --all-topic-partitions")
        .bootstrap()
        .required()
        .value(
            "election-type",
            Kind::Text,
            "preferred|unclean",
            "preferred: elect the first replica where it is not the leader. unclean: elect any \
             live replica where there is no leader; records that it lacks are lost.",
        )
        .required()
        .flag("all-topic-partitions", "All partitions that need an election.")
        .value("topic", Kind::Text, "topic", "The topic; requires --partition.")
        .value("partition", Kind::Integer, "number", "The partition of --topic.")
        .value("path-to-json-file", Kind::File, "file", JSON_FILE_HELP)
        .command_config()
        .old_name("admin.config", Kind::File, "command-config")
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server", "election-type"])?;
    if SELECTORS.iter().filter(|name| given.has(name)).count() != 1 {
        let text = "select the partitions with exactly one of: topic, all-topic-partitions, \
             path-to-json-file";
        return Err(Stop::error(text));
    }
    if given.has("topic") != given.has("partition") {
        return Err(Stop::error("--topic and --partition must be given together"));
    }
    let kind = given.value("election-type")?.unwrap_or_default().to_ascii_uppercase();
    let unclean = match &*kind {
        "PREFERRED" => false,
        "UNCLEAN" => true,
        _ => return Err(given.usage("--election-type must be preferred or unclean")),
    };
    elect(given, selected_partitions(given)?.as_deref(), unclean, out)
}

/// Elects the leaders of `partitions`, or of all, and prints the results.
pub(super) fn elect(
    given: &ParsedArgs,
    partitions: Option<&[TopicPartition]>,
    unclean: bool,
    out: &mut Out,
) -> Result<(), Stop> {
    let (kind, output) = (if unclean { "UNCLEAN" } else { "PREFERRED" }, given.output()?);
    block_on(async {
        let admin = given.admin()?;
        let results = admin.elect_leaders(partitions, unclean).await?;
        let (mut done, mut needless, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (at, result) in results {
            match result {
                Ok(()) => done.push(at.to_string()),
                Err(refusal) if exception::refused(&refusal).contains("ElectionNotNeeded") => {
                    needless.push(at.to_string());
                }
                Err(refusal) => failed.push((at, refusal)),
            }
        }
        let outcome = match failed.len() {
            0 => Ok(()),
            count => Err(Stop::error(format!("{count} replica(s) could not be elected"))),
        };
        let errors = failed.iter().map(|(at, refusal)| (at.to_string(), refusal.to_string()));
        let errors: Value = errors.collect();
        if output.print(&json!({"elected": done, "unchanged": needless, "failed": errors}), out)? {
            return outcome;
        }
        if !done.is_empty() {
            let done = done.join(", ");
            let text = "Successfully completed leader election";
            out.line(format!("{text} ({kind}) for partitions {done}"))?;
        }
        if !needless.is_empty() {
            let text =
                format!("Valid replica already elected for partitions {}", needless.join(", "));
            out.line(text)?;
        }
        for (at, refusal) in &failed {
            let why = exception::refused(refusal);
            let text = "Error completing leader election";
            out.line(format!("{text} ({kind}) for partition: {at}: {why}"))?;
        }
        outcome
    })
}

/// Returns the selected partitions, or `None` for all.
fn selected_partitions(given: &ParsedArgs) -> Result<Option<Vec<TopicPartition>>, Stop> {
    if let Some(topic) = given.value("topic")? {
        let partition = given.number("partition")?.unwrap_or_default();
        return Ok(Some(vec![TopicPartition::new(topic, partition)]));
    }
    partitions_in_file(given)
}

/// Returns the partitions of `--path-to-json-file`, if it is given.
pub(super) fn partitions_in_file(given: &ParsedArgs) -> Result<Option<Vec<TopicPartition>>, Stop> {
    let Some(path) = given.value("path-to-json-file")? else { return Ok(None) };
    read(&JsonFile::read(path)?).map(Some)
}

fn read(file: &JsonFile) -> Result<Vec<TopicPartition>, Stop> {
    let one = |entry: &Value| {
        let topic = entry.get("topic")?.as_str()?;
        let partition = i32::try_from(entry.get("partition")?.as_i64()?).ok()?;
        Some(TopicPartition::new(topic, partition))
    };
    file.entries("partitions", |entry| {
        let wanted = "{\"topic\": \"orders\", \"partition\": 1}";
        one(entry).ok_or_else(|| format!("expected a partition such as {wanted}, not {entry}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_partitions() {
        let read = |text: &str| read(&JsonFile::parse("f", text.into())?);
        let text = r#"{"partitions":[{"topic":"t","partition":1}]}"#;
        assert_eq!(read(text), Ok(vec![TopicPartition::new("t", 1)]));
        for wrong in ["", "{}", r#"{"partitions":[{"topic":"t"}]}"#] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
