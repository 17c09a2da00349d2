//! `--describe`: shows topics, their partitions and their replication problems.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{
    ConfigEntry, ConfigSource, PartitionDescription, Reassignment, ResourceKind, TopicDescription,
};
use ottla_client::{Admin, ClientError};
use ottla_log::storage::{base64_uuid, parse_base64_uuid};
use serde_json::{Value, json};
use uuid::Uuid;

use super::existing;
use crate::kit::{Out, ParsedArgs, Stop, java, warn_if_stale};

/// The default maximum number of partitions per response.
const PARTITION_LIMIT: i32 = 2_000;

/// The report filters that the options select.
#[derive(Debug)]
struct Filters {
    under_replicated: bool,
    unavailable: bool,
    under_min_isr: bool,
    at_min_isr: bool,
    overridden: bool,
    /// Whether `min.insync.replicas` is capped at the replication factor, as brokers do. Kafka's
    /// tool compares with the configured value.
    caps_min_isr: bool,
}

impl Filters {
    fn new(given: &ParsedArgs) -> Self {
        Self {
            under_replicated: given.has("under-replicated-partitions"),
            unavailable: given.has("unavailable-partitions"),
            under_min_isr: given.has("under-min-isr-partitions"),
            at_min_isr: given.has("at-min-isr-partitions"),
            overridden: given.has("topics-with-overrides"),
            caps_min_isr: given.is_native(),
        }
    }

    /// Whether all partitions are shown, not only those with problems.
    fn everything(&self) -> bool {
        !(self.under_replicated || self.unavailable || self.under_min_isr || self.at_min_isr)
    }
}

/// A topic's description, settings and reassignments in progress.
struct Topic {
    description: TopicDescription,
    configs: Vec<ConfigEntry>,
    reassignments: BTreeMap<i32, Reassignment>,
}

pub(super) async fn describe(admin: &Admin, given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let output = given.output()?;
    let topics = described(admin, given).await?;
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let configs = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
    let cluster = admin.describe_cluster().await?;
    let live: Vec<i32> = cluster.brokers.iter().map(|broker| broker.broker_id.0).collect();
    let is_stale = warn_if_stale(admin, out).await;
    // Reassignments are listed by the controller, which may be among the dead nodes.
    let reassignments = if is_stale { Ok(Vec::new()) } else { admin.reassignments(&topics).await };
    let reassignments = match reassignments {
        // Listing them needs a right on the cluster, which describing a topic does not.
        Err(
            ClientError::Unsupported { .. }
            | ClientError::Refused(ResponseError::ClusterAuthorizationFailed),
        ) => Vec::new(),
        reassignments => reassignments?,
    };
    let wanted = Filters::new(given);
    // Scripts take an empty list of problems for a healthy cluster.
    if !wanted.everything() && !given.has("topic") && !given.has("topic-id") {
        crate::kit::warn_of_hidden_topics(admin).await;
    }
    let mut all = Vec::with_capacity(topics.len());
    for (description, configs) in topics.into_iter().zip(configs) {
        let own = reassignments.iter().filter(|one| *one.partition.topic == *description.name);
        let reassignments = own.map(|one| (one.partition.partition, one.clone())).collect();
        // Order the settings as a Java `HashMap` would, because Kafka's tool prints them from one.
        let configs = java::hash_order(16, configs?, |entry| java::string_hash(&entry.name));
        all.push(Topic { description, configs, reassignments });
    }
    let shown: Vec<Value> = all.iter().map(|topic| topic.json(&wanted, &live)).collect();
    if !output.print(&Value::from(shown), out)? {
        all.iter().try_for_each(|topic| topic.print(&wanted, &live, out))?;
    }
    // Kafka's tool fails without a quorum too, so the exit code is the same under its name.
    if is_stale { Err(Stop::Exit(1)) } else { Ok(()) }
}

/// Describes the selected topics, in the order of the hash map in which Kafka's tool collects them.
async fn described(admin: &Admin, given: &ParsedArgs) -> Result<Vec<TopicDescription>, Stop> {
    let id = given.value("topic-id")?.map(parse_id).transpose()?.filter(|id| !id.is_nil());
    let results = match id {
        Some(id) => {
            let known = admin.list_topics().await?;
            if !known.iter().any(|topic| topic.topic_id == id) {
                return match given.has("if-exists") {
                    true => Ok(Vec::new()),
                    false => {
                        let id = base64_uuid(id);
                        Err(Stop::error(format!("TopicId '{id}' does not exist")))
                    }
                };
            }
            admin.describe_topic_ids(&[id]).await?
        }
        None => {
            let names = existing(admin, given).await?;
            let limit = given.number("partition-size-limit-per-response")?;
            if names.is_empty() {
                return Ok(Vec::new());
            }
            admin.describe_topics(&names, limit.unwrap_or(PARTITION_LIMIT)).await?
        }
    };
    let mut topics = Vec::with_capacity(results.len());
    for result in results {
        topics.push(result?);
    }
    let hash = |topic: &TopicDescription| java::string_hash(&topic.name);
    Ok(java::hash_order(topics.len(), topics, hash))
}

/// Parses a topic id in Kafka's base64 form.
fn parse_id(text: &str) -> Result<Uuid, Stop> {
    parse_base64_uuid(text.trim_end_matches('='))
        .ok_or_else(|| Stop::error(format!("'{text}' is not a topic id: --describe prints them")))
}

/// Formats broker ids as a comma-separated list.
fn joined(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

impl Topic {
    fn overrides(&self) -> impl Iterator<Item = &ConfigEntry> {
        self.configs.iter().filter(|entry| entry.source != ConfigSource::DEFAULT)
    }

    fn min_isr(&self) -> usize {
        let entry = self.configs.iter().find(|entry| entry.name == "min.insync.replicas");
        let value = entry.and_then(|entry| entry.value.as_deref()?.parse().ok());
        value.unwrap_or(1)
    }

    /// Returns a partition's replication factor, excluding replicas that a reassignment is adding.
    fn replication_factor(&self, partition: &PartitionDescription) -> usize {
        let moving = self.reassignments.get(&partition.partition).filter(|moving| {
            let mut changing = moving.removing.iter().chain(&moving.adding);
            changing.any(|id| partition.replicas.contains(id))
        });
        match moving {
            Some(moving) => moving.replicas.len().saturating_sub(moving.adding.len()),
            None => partition.replicas.len(),
        }
    }

    /// Whether the partition matches the report filters.
    fn shows(&self, partition: &PartitionDescription, wanted: &Filters, live: &[i32]) -> bool {
        let cap = if wanted.caps_min_isr { self.replication_factor(partition) } else { usize::MAX };
        let (isr, min_isr) = (partition.isr.len(), self.min_isr().min(cap));
        let led = partition.leader.is_some();
        wanted.everything()
            || wanted.under_replicated && self.replication_factor(partition) > isr
            || wanted.unavailable && !partition.leader.is_some_and(|id| live.contains(&id))
            || wanted.under_min_isr && (!led || isr < min_isr)
            || wanted.at_min_isr && isr == min_isr
    }

    /// Returns whether to show the topic's header line, and whether to consider its partitions.
    fn parts(&self, wanted: &Filters) -> (bool, bool) {
        let overridden = self.overrides().next().is_some();
        let head = wanted.everything() && (!wanted.overridden || overridden);
        (head, !wanted.overridden)
    }

    fn print(&self, wanted: &Filters, live: &[i32], out: &mut Out) -> Result<(), Stop> {
        let (head, partitions) = self.parts(wanted);
        if head {
            out.line(self.head())?;
        }
        let shown = self.description.partitions.iter().filter(|_| partitions);
        for partition in shown.filter(|partition| self.shows(partition, wanted, live)) {
            out.line(self.row(partition))?;
        }
        Ok(())
    }

    fn head(&self) -> String {
        let topic = &self.description;
        let id = match topic.id.is_nil() {
            true => String::new(),
            false => format!("\tTopicId: {}", base64_uuid(topic.id)),
        };
        let factor = topic.partitions.first().map_or(0, |first| self.replication_factor(first));
        let value = |entry: &ConfigEntry| entry.value.clone().unwrap_or_else(|| "null".to_owned());
        let configs: Vec<String> =
            self.overrides().map(|entry| format!("{}={}", entry.name, value(entry))).collect();
        format!(
            "Topic: {}{id}\tPartitionCount: {}\tReplicationFactor: {factor}\tConfigs: {}",
            topic.name,
            topic.partitions.len(),
            configs.join(",")
        )
    }

    fn row(&self, partition: &PartitionDescription) -> String {
        let leader = partition.leader.map_or("none".to_owned(), |id| id.to_string());
        let moving = self.reassignments.get(&partition.partition).map(|moving| {
            let (adding, removing) = (joined(&moving.adding), joined(&moving.removing));
            format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
        });
        let listed = |ids: &Option<Vec<i32>>| ids.as_deref().map_or("N/A".to_owned(), joined);
        format!(
            "\tTopic: {}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}{}\tElr: {}\
             \tLastKnownElr: {}",
            self.description.name,
            partition.partition,
            joined(&partition.replicas),
            joined(&partition.isr),
            moving.unwrap_or_default(),
            listed(&partition.eligible_leaders),
            listed(&partition.last_eligible_leaders)
        )
    }

    fn json(&self, wanted: &Filters, live: &[i32]) -> Value {
        let topic = &self.description;
        let (_, partitions) = self.parts(wanted);
        let shown = topic.partitions.iter().filter(|_| partitions);
        let shown = shown.filter(|partition| self.shows(partition, wanted, live));
        let partitions: Vec<Value> = shown
            .map(|partition| {
                json!({
                    "partition": partition.partition,
                    "leader": partition.leader,
                    "replicas": partition.replicas,
                    "isr": partition.isr,
                    "elr": partition.eligible_leaders,
                    "lastKnownElr": partition.last_eligible_leaders,
                })
            })
            .collect();
        let configs: serde_json::Map<String, Value> =
            self.overrides().map(|e| (e.name.clone(), Value::from(e.value.clone()))).collect();
        json!({
            "topic": topic.name,
            "topicId": base64_uuid(topic.id),
            "partitionCount": topic.partitions.len(),
            "replicationFactor": topic.partitions.first().map(|p| self.replication_factor(p)),
            "configs": configs,
            "partitions": partitions,
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::TopicPartition;

    use super::*;

    fn topic(isr: &[i32], leader: Option<i32>) -> Topic {
        let partition = PartitionDescription {
            partition: 0,
            leader,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
            eligible_leaders: Some(Vec::new()),
            last_eligible_leaders: None,
        };
        let description = TopicDescription {
            name: "t".to_owned(),
            id: Uuid::from_u128(1),
            internal: false,
            partitions: vec![partition],
        };
        Topic { description, configs: Vec::new(), reassignments: BTreeMap::new() }
    }

    fn rows(topic: &Topic, option: &str) -> usize {
        let words: Vec<String> = ["--describe", option].map(str::to_owned).to_vec();
        let given = super::super::TOOL.parse("ottla topics", &words).expect("understood");
        let wanted = Filters::new(&given);
        let partitions = topic.description.partitions.iter();
        partitions.filter(|partition| topic.shows(partition, &wanted, &[1])).count()
    }

    #[test]
    fn lines_are_kafkas() {
        let topic = topic(&[1], None);
        assert_eq!(
            topic.head(),
            "Topic: t\tTopicId: AAAAAAAAAAAAAAAAAAAAAQ\tPartitionCount: 1\tReplicationFactor: 2\
             \tConfigs: "
        );
        assert_eq!(
            topic.row(&topic.description.partitions[0]),
            "\tTopic: t\tPartition: 0\tLeader: none\tReplicas: 1,2\tIsr: 1\tElr: \
             \tLastKnownElr: N/A"
        );
    }

    #[test]
    fn reports_show_unhealthy_partitions() {
        let well = topic(&[1, 2], Some(1));
        let ill = topic(&[], Some(2));
        for (option, of_well, of_ill) in [
            ("--under-replicated-partitions", 0, 1),
            ("--unavailable-partitions", 0, 1),
            ("--under-min-isr-partitions", 0, 1),
            ("--at-min-isr-partitions", 0, 0),
            ("--exclude-internal", 1, 1),
        ] {
            assert_eq!((rows(&well, option), rows(&ill, option)), (of_well, of_ill), "{option}");
        }
        assert_eq!(rows(&topic(&[1], Some(1)), "--at-min-isr-partitions"), 1);
    }

    #[test]
    fn replicas_on_the_move_do_not_count() {
        let mut topic = topic(&[1, 2], Some(1));
        let moving = Reassignment {
            partition: TopicPartition::new("t", 0),
            replicas: vec![2, 1],
            adding: vec![2],
            removing: Vec::new(),
        };
        topic.reassignments.insert(0, moving);
        assert_eq!(topic.replication_factor(&topic.description.partitions[0]), 1);
    }

    #[test]
    fn ids_are_sixteen_bytes() {
        assert_eq!(parse_id("AAAAAAAAAAAAAAAAAAAAAQ").ok(), Some(Uuid::from_u128(1)));
        for wrong in ["xyz", "AAAAAAAAAAAAAAAAAAAAAQAAAA"] {
            let said = parse_id(wrong).expect_err("not of sixteen bytes");
            assert!(said.message().is_some_and(|said| said.contains(wrong)));
        }
    }
}
