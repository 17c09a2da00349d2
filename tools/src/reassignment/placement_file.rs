//! The JSON files of `reassign-partitions`: the topics to move, and the target replica assignment.

use std::collections::BTreeSet;
use std::fmt;

use ottla_placement::Placement;
use ottla_wire::base::TopicPartition;
use serde_json::{Value, json};

use super::log_dir_moves::{ANY, Dirs};
use crate::kit::{JsonFile, Out, ParsedArgs, Stop};

/// A replica assignment, with the log directories given for some of the replicas.
#[derive(Debug, Default)]
pub(crate) struct PlacementFile {
    pub(crate) brokers: Placement,
    pub(crate) dirs: Dirs,
}

impl PlacementFile {
    /// Reads `--reassignment-json-file`.
    pub(crate) fn read(given: &ParsedArgs) -> Result<Self, Stop> {
        Self::of(&JsonFile::read(given.value("reassignment-json-file")?.unwrap_or_default())?)
    }

    fn of(file: &JsonFile) -> Result<Self, Stop> {
        let mut all = Self::default();
        file.entries("partitions", |entry| all.add(entry))?;
        if all.brokers.is_empty() {
            return Err(file.error("the file lists no partitions"));
        }
        Ok(all)
    }

    fn add(&mut self, entry: &Value) -> Result<(), String> {
        let form = r#"{"topic": "orders", "partition": 0, "replicas": [1, 2, 3]}"#;
        let (at, replicas, dirs) = fields(entry).ok_or_else(|| malformed_entry(form, entry))?;
        if replicas.iter().collect::<BTreeSet<_>>().len() != replicas.len() {
            return Err(format!("{at} lists a broker twice: {replicas:?}"));
        }
        if let Some(dirs) = dirs {
            if dirs.len() != replicas.len() {
                let (dirs, count) = (dirs.len(), replicas.len());
                return Err(format!(
                    "{at} has {count} \"replicas\" but {dirs} \"log_dirs\": give a directory or \
                     \"any\" for each replica"
                ));
            }
            let chosen = replicas.iter().zip(dirs).filter(|(_, dir)| dir != ANY);
            self.dirs.extend(chosen.map(|(id, dir)| ((*id, at.clone()), dir)));
        }
        match self.brokers.insert(at.clone(), replicas) {
            Some(_) => Err(format!("the file lists {at} twice")),
            None => Ok(()),
        }
    }

    fn entries(&self) -> impl Iterator<Item = Value> {
        self.brokers.iter().map(|(at, replicas)| {
            let dir = |id: &i32| self.dirs.get(&(*id, at.clone())).map_or(ANY, String::as_str);
            let dirs: Vec<_> = replicas.iter().map(dir).collect();
            let (topic, partition) = (&*at.topic, at.partition);
            json!({"topic": topic, "partition": partition, "replicas": replicas, "log_dirs": dirs})
        })
    }
}

/// Formats the assignment on one line, with the fields in the order that Kafka's tool prints them.
impl fmt::Display for PlacementFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries().map(|entry| {
            let keys = ["topic", "partition", "replicas", "log_dirs"];
            format!("{{{}}}", keys.map(|key| format!("\"{key}\":{}", entry[key])).join(","))
        });
        write!(f, "{{\"version\":1,\"partitions\":[{}]}}", entries.collect::<Vec<_>>().join(","))
    }
}

/// Returns an entry's partition, its replicas and, if given, their log directories.
fn fields(entry: &Value) -> Option<(TopicPartition, Vec<i32>, Option<Vec<String>>)> {
    let number = |value: &Value| i32::try_from(value.as_i64()?).ok();
    let name = |value: &Value| Some(value.as_str()?.to_owned());
    let at = TopicPartition::new(entry.get("topic")?.as_str()?, number(entry.get("partition")?)?);
    let replicas = entry.get("replicas")?.as_array()?.iter().map(number).collect::<Option<_>>()?;
    let dirs = match entry.get("log_dirs") {
        Some(dirs) => Some(dirs.as_array()?.iter().map(name).collect::<Option<_>>()?),
        None => None,
    };
    Some((at, replicas, dirs))
}

fn malformed_entry(form: &str, entry: &Value) -> String {
    format!("expected an entry such as {form}, not {entry}")
}

/// Reads `--topics-to-move-json-file`.
pub(crate) fn topics_to_move(given: &ParsedArgs) -> Result<BTreeSet<String>, Stop> {
    let file = JsonFile::read(given.value("topics-to-move-json-file")?.unwrap_or_default())?;
    let topics = file.entries("topics", |entry| {
        let topic = entry.get("topic").and_then(Value::as_str);
        topic.map(str::to_owned).ok_or_else(|| malformed_entry(r#"{"topic": "orders"}"#, entry))
    })?;
    Ok(topics.into_iter().collect())
}

/// Prints the current and proposed assignments as one document if `--output` selects one. Returns
/// whether it printed.
pub(crate) fn print_plan(
    given: &ParsedArgs,
    files: [&PlacementFile; 2],
    executed: bool,
    out: &mut Out,
) -> Result<bool, Stop> {
    let [current, proposed] =
        files.map(|file| json!({"version": 1, "partitions": file.entries().collect::<Value>()}));
    let plan = json!({"current": current, "proposed": proposed, "executed": executed});
    given.output()?.print(&plan, out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any","/b"]}"#;

    fn read(text: String) -> Result<PlacementFile, Stop> {
        PlacementFile::of(&JsonFile::parse("plan.json", text)?)
    }

    #[test]
    fn a_file_is_printed_as_it_was_read() {
        let text = format!(r#"{{"version":1,"partitions":[{FIRST}]}}"#);
        assert_eq!(read(text.clone()).expect("a plan").to_string(), text);
    }

    #[test]
    fn every_complaint_about_an_entry_names_file_and_line() {
        for (entry, why) in [
            (FIRST, "the file lists t-0 twice"),
            (r#"{"topic":"t","partition":1,"replicas":[1,1]}"#, "t-1 lists a broker twice"),
            (r#"{"topic":"t","partition":1,"replicas":[1],"log_dirs":[]}"#, "t-1 has 1"),
            (r#"{"topic":"t","replicas":[1]}"#, "expected an entry such as"),
        ] {
            let refused = read(format!("{{\"partitions\": [\n{FIRST},\n{entry}]}}"));
            let refused = format!("{refused:?}");
            assert!(refused.contains(&format!("plan.json, line 3: {why}")), "{refused}");
        }
    }
}
