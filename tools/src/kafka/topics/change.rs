//! `--create`, `--alter` and `--delete`.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_client::admin::{ConfigChange, NewTopic, Refusal, ResourceKind};
use ottla_config::{Settings, validate_topic};
use ottla_inspect::growth;
use serde_json::json;

use super::{Found, existing, existing_with_size};
use crate::kit::{Out, ParsedArgs, Stop, counted, warn_of_size_limit};

/// The replicas of each partition, preferred leader first.
type Assignment = Vec<Vec<i32>>;

pub(super) async fn create(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let topic = new_topic(given)?;
    if topic.name.contains(['.', '_']) {
        out.line(
            "WARNING: names that differ only in '.' and '_' exclude each other; use one of them",
        )?;
    }
    let factor = given.number::<i32>("replication-factor")?;
    if factor.is_some_and(|factor| !(1..=i32::from(i16::MAX)).contains(&factor)) {
        return Err(Stop::error(format!("--replication-factor must be from 1 to {}", i16::MAX)));
    }
    if given.number::<i32>("partitions")?.is_some_and(|partitions| partitions < 1) {
        return Err(Stop::error("the partition count must be greater than 0"));
    }
    let (name, configs) = (topic.name.clone(), topic.configs.clone());
    let results = admin.create_topics(&[topic], false).await?;
    match first_refusal(results) {
        None => {
            warn_of_size_limit(admin, given, &name, configs.keys()).await;
            let sentence = format!("Created topic {name}{}.", given.context_suffix());
            given.report(&json!({"created": [name]}), &sentence, out)
        }
        Some(refusal)
            if refusal.error == ResponseError::TopicAlreadyExists && given.has("if-not-exists") =>
        {
            given.output()?.print(&json!({"created": []}), out).map(drop)
        }
        Some(refusal) => Err(refusal.into()),
    }
}

/// Builds the topic from the options, validating them in the same order as Kafka's tool.
fn new_topic(given: &ParsedArgs) -> Result<NewTopic, Stop> {
    let name = given.value("topic")?.unwrap_or_default();
    let mut topic = NewTopic::new(name, given.number::<i32>("partitions")?.unwrap_or(-1));
    if let Some(factor) = given.number::<i32>("replication-factor")? {
        // A value that does not fit `i16` becomes -1 here; `create` rejects it before sending the
        // request.
        topic.replication_factor = i16::try_from(factor).unwrap_or(-1);
    }
    topic.assignments = assignment(given)?;
    topic.configs = configs(given, &given.values("config"))?;
    Ok(topic)
}

/// Parses the `--config name=value` settings.
fn configs(given: &ParsedArgs, words: &[&str]) -> Result<BTreeMap<String, String>, Stop> {
    let mut configs = BTreeMap::new();
    for word in words {
        // Ignore trailing `=` signs, because Java's `split` in Kafka's tool drops trailing empty
        // strings.
        let parts: Vec<&str> = word.trim_end_matches('=').split('=').collect();
        let [key, value] = parts.as_slice() else { return Err(bad_config()) };
        configs.insert(key.trim().to_owned(), given.setting_value(key.trim(), value.trim()));
    }
    let checked = validate_topic(&Settings::default(), &configs);
    checked.map_err(Stop::error)?;
    Ok(configs)
}

fn bad_config() -> Stop {
    Stop::error("--config must be name=value, such as retention.ms=86400000")
}

/// Parses a replica assignment such as `1:2,2:3`.
fn assignment(given: &ParsedArgs) -> Result<Assignment, Stop> {
    let Some(text) = given.value("replica-assignment")?.filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };
    let mut all: Assignment = Vec::new();
    for (index, partition) in text.split(',').enumerate() {
        let mut brokers: Vec<i32> = Vec::new();
        let mut twice: Vec<String> = Vec::new();
        for word in partition.split(':').map(str::trim) {
            let id = word.parse().map_err(|_| {
                Stop::error(format!("--replica-assignment: '{word}' is not a broker id"))
            })?;
            if brokers.contains(&id) && !twice.contains(&id.to_string()) {
                twice.push(id.to_string());
            }
            brokers.push(id);
        }
        if !twice.is_empty() {
            let twice = twice.join(",");
            return Err(Stop::error(format!("partition {index} would be on broker {twice} twice")));
        }
        if all.first().is_some_and(|first| first.len() != brokers.len()) {
            return Err(Stop::error(format!(
                "partition {index} would be on {} brokers, partition 0 on another number",
                brokers.len()
            )));
        }
        all.push(brokers);
    }
    Ok(all)
}

/// Applies `--config` and `--delete-config`, and then `--partitions` if it is given too.
pub(super) async fn alter_settings(
    admin: &Admin,
    given: &ParsedArgs,
    out: &mut Out,
) -> Result<(), Stop> {
    let configs = configs(given, &given.values("config"))?;
    let set = configs.clone().into_iter();
    let deleted = given.values("delete-config").into_iter();
    let changes: Vec<_> = set
        .map(|(key, value)| ConfigChange::Set(key, value))
        .chain(deleted.map(|key| ConfigChange::Delete(key.trim().to_owned())))
        .collect();
    let names = existing(admin, given).await?;
    for name in &names {
        admin.alter_configs(ResourceKind::Topic, name, &changes).await??;
        warn_of_size_limit(admin, given, name, configs.keys()).await;
        out.line(format!("Updated config for topic {name}."))?;
    }
    if given.has("partitions") {
        return alter(admin, given, out).await;
    }
    given.output()?.print(&json!({"altered": names}), out).map(drop)
}

pub(super) async fn alter(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let count = given.number::<i32>("partitions")?.unwrap_or_default();
    let brokers = assignment(given)?;
    let names = existing(admin, given).await?;
    let result = json!({"altered": names, "partitions": count});
    if names.is_empty() {
        return given.output()?.print(&result, out).map(drop);
    }
    if given.is_native() {
        for name in &names {
            let checked = growth::check(admin, name, count, &given.values("ignore")).await;
            // This command prints only the first line of an error.
            checked.map_err(|it| Stop::error(String::from(Stop::from(it)).replace('\n', ". ")))?;
        }
    }
    let mut assignments: Vec<Option<Assignment>> = vec![None; names.len()];
    if !brokers.is_empty() {
        let described = admin.describe_topics(&names, i32::MAX).await?;
        for (name, new_replicas) in names.iter().zip(&mut assignments) {
            let topic = described.iter().flatten().find(|topic| topic.name == *name);
            let present = topic.map_or(0, |topic| topic.partitions.len());
            *new_replicas = Some(brokers.iter().skip(present).cloned().collect());
        }
    }
    let counts: Vec<_> = names
        .iter()
        .zip(&assignments)
        .map(|(name, new_replicas)| (name.as_str(), count, new_replicas.as_deref()))
        .collect();
    refused(admin.place_partitions(&counts).await?)?;
    if !given.output()?.print(&result, out)? && given.is_native() {
        let now = counted(usize::try_from(count).unwrap_or(0), "partition");
        let names = names.join(", ");
        out.line(format!("Altered topic {names}: {now} on {}.", given.cluster_label()))?;
    }
    Ok(())
}

pub(super) async fn delete(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let found = existing_with_size(admin, given).await?;
    if found.is_empty() {
        return given.output()?.print(&json!({"deleted": []}), out).map(drop);
    }
    let named = |(name, size): &Found| format!("topic {name} ({})", counted(*size, "partition"));
    let all: Vec<String> = found.iter().map(named).collect();
    given.confirm(&format!("Delete {}", all.join(", ")))?;
    let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
    let results = admin.delete_topics(&names).await?;
    let deleted: Vec<_> = results.iter().filter(|(_, it)| it.is_ok()).map(|it| &it.0).collect();
    if !given.output()?.print(&json!({"deleted": deleted}), out)? && given.is_native() {
        for topic in found.iter().filter(|(name, _)| deleted.contains(&name)) {
            out.line(format!("Deleted {} on {}.", named(topic), given.cluster_label()))?;
        }
    }
    refused(results)
}

fn refused(results: Vec<(String, Result<(), Refusal>)>) -> Result<(), Stop> {
    first_refusal(results).map_or(Ok(()), |refusal| Err(refusal.into()))
}

fn first_refusal(results: Vec<(String, Result<(), Refusal>)>) -> Option<Refusal> {
    results.into_iter().find_map(|(_, result)| result.err())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(words: &str) -> ParsedArgs {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        super::super::TOOL.parse("ottla topics", &words).expect("understood")
    }

    #[test]
    fn settings_are_pairs_with_a_value() {
        let configs = |words: &[&str]| configs(&given("--create"), words);
        assert_eq!(configs(&["retention.ms=7d"]).expect("a pair")["retention.ms"], "604800000");
        assert!(configs(&["retention.bytes=7d"]).is_err());
        let pairs = configs(&["retention.ms = 5", "cleanup.policy=compact"]).expect("two pairs");
        assert_eq!(pairs["retention.ms"], "5");
        assert!(configs(&["retention.ms=1="]).is_ok());
        for bad in ["a", "a=", "a=b=c"] {
            assert!(configs(&[bad]).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_assignment_names_brokers_by_partition() {
        let said = |text: &str| {
            let given = given(&format!("--create --replica-assignment {text}"));
            assignment(&given).map_err(|stop| stop.message().unwrap_or_default().to_owned())
        };
        assert_eq!(said("1:2,2:3"), Ok(vec![vec![1, 2], vec![2, 3]]));
        assert_eq!(said("1,a"), Err("--replica-assignment: 'a' is not a broker id".into()));
        assert!(said("1:2,1").is_err_and(|said| said.starts_with("partition 1 would be on 1 ")));
        assert_eq!(said("1:1"), Err("partition 0 would be on broker 1 twice".into()));
    }
}
