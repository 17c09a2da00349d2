//! Fits a topology to the cluster's topics (Kafka: `InternalTopicManager`).
//!
//! Unlike in Kafka, an existing repartition topic keeps its partition count unless the topology or
//! a join needs another. Any count gives correct results there, so its source topic may grow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request::{TopicInfo, Topology};
use kafka_protocol::messages::streams_group_heartbeat_response::Status;
use ottla_wire::base::TopicName;

use super::topology::{self, Counts};
use crate::group::Topic;
use crate::group::coordinator::wire_string;

/// The conditions that a heartbeat reports without failing.
#[derive(Clone, Copy)]
pub(super) enum Condition {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl Condition {
    pub(super) fn status(self, detail: &str) -> Status {
        Status::default().with_status_code(self as i8).with_status_detail(wire_string(detail))
    }
}

/// The tasks of one subtopology.
#[derive(Debug)]
pub(super) struct Tasks {
    pub(super) count: i32,
    pub(super) has_state: bool,
    pub(super) inputs: Vec<Topic>,
}

/// A topology's tasks, or what keeps it from having any.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// By subtopology; empty while there is an obstacle.
    pub(super) tasks: BTreeMap<Arc<str>, Tasks>,
    pub(super) obstacle: Option<Status>,
    /// The internal topics to create, with their partition counts.
    pub(super) missing: Vec<TopicInfo>,
}

impl Layout {
    pub(super) fn of(topology: &Topology, topics: &BTreeMap<TopicName, Topic>) -> Self {
        let existing = topics.values().map(|topic| (&*topic.name, topic.partitions)).collect();
        let missing = match missing_topics(topology, &existing) {
            Ok(missing) => missing,
            Err(status) => return Self { obstacle: Some(status), ..Self::default() },
        };
        if !missing.is_empty() {
            let names = summary(missing.iter().map(|topic| topic.name.as_str()).collect());
            let detail = format!("Internal topics are missing: {names}");
            let obstacle = Some(Condition::MissingInternalTopics.status(&detail));
            return Self { obstacle, missing, ..Self::default() };
        }
        let tasks = topology.subtopologies.iter().map(|sub| {
            let tasks = Tasks {
                count: topology::width(sub, &existing).unwrap_or(0),
                has_state: !sub.state_changelog_topics.is_empty(),
                inputs: topology::inputs(sub).filter_map(|it| topics.get(it).cloned()).collect(),
            };
            (Arc::from(sub.subtopology_id.as_str()), tasks)
        });
        Self { tasks: tasks.collect(), ..Self::default() }
    }
}

/// The internal topics that do not exist, provided that all other topics fit.
fn missing_topics<'a>(
    topology: &'a Topology,
    existing: &Counts<'a>,
) -> Result<Vec<TopicInfo>, Status> {
    let counts = input_counts(topology, existing)?;
    let mut missing = BTreeMap::new();
    for sub in &topology.subtopologies {
        let tasks = topology::width(sub, &counts).unwrap_or(1);
        for topic in sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics) {
            let name = topic.name.as_str();
            // A table's source topic can serve as its changelog.
            let needed = counts.get(name).copied().unwrap_or(tasks);
            match existing.get(name) {
                Some(found) if *found == needed => {}
                Some(found) => {
                    let detail =
                        format!("Topic {name} has {found} partitions, but needs {needed}.");
                    return Err(Condition::IncorrectlyPartitionedTopics.status(&detail));
                }
                None => _ = missing.insert(name, topic.clone().with_partitions(needed)),
            }
        }
    }
    Ok(missing.into_values().collect())
}

/// The partition count of every input. Creating some of the topics does not change the result.
fn input_counts<'a>(topology: &'a Topology, existing: &Counts<'a>) -> Result<Counts<'a>, Status> {
    let absent: Vec<_> =
        topology::sources(topology).filter(|name| !existing.contains_key(name)).collect();
    if !absent.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(absent));
        return Err(Condition::MissingSourceTopics.status(&detail));
    }
    let found = |name: &'a str| Some((name, *existing.get(name)?));
    let mut settled: Counts<'a> = topology::sources(topology).filter_map(found).collect();
    let mut counts = topology::propagate(topology, settled.clone());
    settled.extend(topology::repartition_topics(topology).filter_map(|it| match it.partitions {
        0 => found(it.name.as_str()),
        fixed => Some((it.name.as_str(), fixed)),
    }));
    for sub in &topology.subtopologies {
        for group in &sub.copartition_groups {
            let joined = topology::copartitioned(sub, group).unwrap_or_default();
            let widest = || joined.iter().filter_map(|name| counts.get(name).copied()).max();
            let count = common_count(&joined, &settled)?.or_else(widest).unwrap_or(1);
            settled.extend(joined.into_iter().map(|name| (name, count)));
        }
    }
    counts.extend(settled);
    Ok(counts)
}

/// The partition count of those joined topics whose count cannot be chosen.
fn common_count(joined: &BTreeSet<&str>, settled: &Counts<'_>) -> Result<Option<i32>, Status> {
    let mut known = joined.iter().filter_map(|name| Some((name, *settled.get(*name)?)));
    let Some((first, count)) = known.next() else { return Ok(None) };
    match known.find(|(_, other)| *other != count) {
        Some((second, other)) => Err(Condition::IncorrectlyPartitionedTopics.status(&format!(
            "Topics {first} and {second} are joined, but have {count} and {other} partitions."
        ))),
        None => Ok(Some(count)),
    }
}

fn summary(names: Vec<&str>) -> String {
    match names.split_at_checked(3) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
