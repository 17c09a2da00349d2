//! `kafka-delete-records`: deletes the records before an offset in each partition of a JSON file.

use std::collections::BTreeMap;

use ottla_inspect::space::{FREES_NOTHING, check_trim};
use ottla_inspect::waiting_jobs::WAITING_JOBS;
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::{Map, Value, json};

use crate::kit::java::{hash_order, partition_hash};
use crate::kit::{
    Action, JsonFile, Kind, Out, Output, ParsedArgs, Spec, Stop, Tool, block_on, exception,
};

/// The definition of `ottla delete-records`, also run as `kafka-delete-records`.
pub const TOOL: Tool = Tool {
    name: "delete-records",
    about: "Delete records up to the offsets in a JSON file; see also trim",
    actions: &[Action::deletes("", "Delete the records in {offset-json-file}")],
    spec,
    run,
};

fn spec() -> Spec {
    Spec { suggested_command: Some("trim TOPIC --offset N"), ..Spec::joptsimple() }
        .example("--offset-json-file old.json --bootstrap-server localhost:9092")
        .bootstrap()
        .required()
        .value(
            "offset-json-file",
            Kind::File,
            "file",
            "For each partition, the offset before which records are deleted:\n\
             {\"version\": 1, \"partitions\": [\n\
             {\"topic\": \"orders\", \"partition\": 0, \"offset\": 500}]}",
        )
        .required()
        .ignore(&[FREES_NOTHING, WAITING_JOBS])
        .command_config()
        .output()
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    given.require(&["bootstrap-server", "offset-json-file"])?;
    let path = given.value("offset-json-file")?.unwrap_or_default();
    let output = given.output()?;
    block_on(async {
        let admin = given.admin()?;
        let before = read(&JsonFile::read(path)?)?;
        if given.is_native() {
            check_trim(&admin, &before, &given.values("ignore")).await?;
        }
        if output == Output::Table {
            out.line("Executing records delete operation")?;
        }
        let deleted = admin.delete_records_of(&before).await?;
        if deleted.values().any(Result::is_err) {
            out.fail();
        }
        let rows = deleted.iter().map(|(at, result)| {
            json!({
                "topic": &*at.topic,
                "partition": at.partition,
                "lowWatermark": result.as_ref().ok().map(|low| low.0),
                "error": result.as_ref().err().map(ToString::to_string),
            })
        });
        if output.print(&rows.collect(), out)? {
            return Ok(());
        }
        out.line("Records delete operation completed:")?;
        let deleted: Vec<_> = deleted.into_iter().collect();
        for (at, result) in hash_order(deleted.len(), deleted, |(at, _)| partition_hash(at)) {
            match result {
                Ok(low) => out.line(format!("partition: {at}\tlow_watermark: {}", low.0))?,
                Err(error) => {
                    let why = exception::thrown(&error);
                    out.line(format!("partition: {at}\terror: {why}"))?;
                }
            }
        }
        Ok(())
    })
}

/// Parses the file into the offset to delete up to, per partition.
///
/// # Errors
/// Fails if the file is malformed.
fn read(file: &JsonFile) -> Result<BTreeMap<TopicPartition, Offset>, Stop> {
    if let Some(version) = file.get("version").filter(|version| **version != 1) {
        return Err(file.error(format!("\"version\" must be 1, not {version}")));
    }
    let mut before = BTreeMap::new();
    file.entries("partitions", |entry| {
        let entry = object(entry)?;
        let topic = field(entry, "topic")?;
        let topic =
            topic.as_str().ok_or_else(|| format!("a topic must be a string, not {topic}"))?;
        let index = field(entry, "partition")?;
        let wide = number(index, "partition")?;
        let index = i32::try_from(wide).map_err(|_| not_a_number("partition", index))?;
        let offset = number(field(entry, "offset")?, "offset")?;
        let partition = TopicPartition::new(topic, index);
        match before.insert(partition.clone(), Offset(offset)) {
            Some(_) => Err(format!("the file has more than one offset for {partition}")),
            None => Ok(()),
        }
    })?;
    Ok(before)
}

fn object(value: &Value) -> Result<&Map<String, Value>, String> {
    value.as_object().ok_or_else(|| format!("expected a JSON object {{..}}, not {value}"))
}

fn field<'a>(entry: &'a Map<String, Value>, name: &str) -> Result<&'a Value, String> {
    entry.get(name).ok_or_else(|| format!("\"{name}\" is missing"))
}

fn number(value: &Value, what: &str) -> Result<i64, String> {
    value.as_i64().ok_or_else(|| not_a_number(what, value))
}

fn not_a_number(what: &str, value: &Value) -> String {
    format!("{what} must be a number, not {value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<BTreeMap<TopicPartition, Offset>, Stop> {
        super::read(&JsonFile::parse("f", text.into())?)
    }

    #[test]
    fn a_file_names_offsets_by_partition() {
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":1,"offset":-1}]}"#;
        let read_one = read(text).unwrap();
        assert_eq!(read_one, BTreeMap::from([(TopicPartition::new("t", 1), Offset(-1))]));
        assert!(read(r#"{"partitions":[]}"#).unwrap().is_empty());
    }

    #[test]
    fn wrong_files_are_refused() {
        let entry = r#"{"topic":"t","partition":1,"offset":1}"#;
        for (text, why) in [
            ("[]", "f: expected a JSON object {..}, not []"),
            ("{\"version\":2,\"partitions\":[]}", "f: \"version\" must be 1, not 2"),
            ("{\"version\":1}", "f: \"partitions\" is missing"),
            ("{\"partitions\":{}}", "f: \"partitions\" must be a list [..], not {}"),
            (
                "{\"partitions\":[{\"topic\":\"t\",\"partition\":\"1\",\"offset\":1}]}",
                "f, line 1: partition must be a number, not \"1\"",
            ),
            (
                "{\"partitions\":[{\"topic\":\"t\",\"offset\":1}]}",
                "f, line 1: \"partition\" is missing",
            ),
            (
                &format!("{{\"partitions\":[\n{entry},\r\n{entry}]}}"),
                "f, line 3: the file has more than one offset for t-1",
            ),
        ] {
            assert_eq!(read(text), Err(Stop::error(why)), "{text}");
        }
    }
}
