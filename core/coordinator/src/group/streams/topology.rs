//! What can be told from a topology alone, without the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, TopicInfo, Topology,
};

const MAX_SUBTOPOLOGIES: usize = 1_000;
/// The most mentions of topics in a topology.
const MAX_TOPICS: usize = 20_000;

/// Partition counts by topic.
pub(super) type Counts<'a> = BTreeMap<&'a str, i32>;

/// Every topic that a topology names, some of them repeatedly.
pub fn topics_of_topology(topology: &Topology) -> impl Iterator<Item = &str> {
    topology.subtopologies.iter().flat_map(|sub| {
        let sinks = sub.repartition_sink_topics.iter().map(|name| name.as_str());
        inputs(sub).chain(sinks).chain(names(&sub.state_changelog_topics))
    })
}

fn names(topics: &[TopicInfo]) -> impl Iterator<Item = &str> {
    topics.iter().map(|topic| topic.name.as_str())
}

/// The topics that a subtopology reads.
pub(super) fn inputs(sub: &Subtopology) -> impl Iterator<Item = &str> {
    sub.source_topics.iter().map(|name| name.as_str()).chain(names(&sub.repartition_source_topics))
}

/// The inputs that the user provides.
pub(super) fn sources(topology: &Topology) -> impl Iterator<Item = &str> {
    topology.subtopologies.iter().flat_map(|sub| &sub.source_topics).map(|name| name.as_str())
}

pub(super) fn repartition_topics(topology: &Topology) -> impl Iterator<Item = &TopicInfo> {
    topology.subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics)
}

/// The topics of a copartition group; `None` if an index is out of range.
pub(super) fn copartitioned<'a>(
    sub: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<BTreeSet<&'a str>> {
    let index = |at: &i16| usize::try_from(*at).ok();
    let sources = group.source_topics.iter().map(|at| sub.source_topics.get(index(at)?));
    let internal = group.repartition_source_topics.iter();
    let internal = internal.map(|at| Some(&sub.repartition_source_topics.get(index(at)?)?.name));
    sources.chain(internal).map(|name| Some(name?.as_str())).collect()
}

/// The partition count of a subtopology's widest input, among those that have one.
pub(super) fn width(sub: &Subtopology, counts: &Counts<'_>) -> Option<i32> {
    inputs(sub).filter_map(|name| counts.get(name).copied()).max()
}

/// Adds the repartition topics to the counts of the sources. One without a count of its own is as
/// wide as the first subtopology that writes it.
pub(super) fn propagate<'a>(topology: &'a Topology, mut counts: Counts<'a>) -> Counts<'a> {
    let fixed = repartition_topics(topology).filter(|topic| topic.partitions > 0);
    counts.extend(fixed.map(|topic| (topic.name.as_str(), topic.partitions)));
    let mut waiting: Vec<_> = topology.subtopologies.iter().collect();
    loop {
        let before = waiting.len();
        waiting.retain(|&sub| {
            let Some(width) = width(sub, &counts) else { return true };
            for sink in &sub.repartition_sink_topics {
                counts.entry(sink.as_str()).or_insert(width);
            }
            false
        });
        if waiting.len() == before {
            return counts;
        }
    }
}

/// Says why no set of topics could make the topology run.
pub(super) fn validate(topology: &Topology) -> Result<(), String> {
    if topology.epoch < 0 {
        return Err("The topology's epoch is negative.".to_owned());
    }
    if topology.subtopologies.len() > MAX_SUBTOPOLOGIES
        || topics_of_topology(topology).count() > MAX_TOPICS
    {
        return Err(format!(
            "The limits are {MAX_SUBTOPOLOGIES} subtopologies and {MAX_TOPICS} topics."
        ));
    }
    let (mut ids, mut read) = (BTreeSet::new(), BTreeSet::new());
    for sub in &topology.subtopologies {
        let id = sub.subtopology_id.as_str();
        let fault = if ids.insert(id) { fault_of(sub) } else { Some("appears twice") };
        if let Some(fault) = fault {
            return Err(format!("Subtopology {id} {fault}."));
        }
        // Two tasks would commit offsets for the same partition.
        if let Some(topic) = inputs(sub).find(|topic| !read.insert(*topic)) {
            return Err(format!("Topic {topic} is read twice."));
        }
    }
    let counts = propagate(topology, sources(topology).map(|name| (name, 1)).collect());
    match read.into_iter().find(|topic| !counts.contains_key(topic)) {
        Some(topic) => Err(format!("No source topic leads to repartition topic {topic}.")),
        None => Ok(()),
    }
}

fn fault_of(sub: &Subtopology) -> Option<&'static str> {
    if inputs(sub).next().is_none() {
        Some("reads no topic")
    } else if sub.state_changelog_topics.iter().any(|topic| topic.partitions != 0) {
        Some("sets the partition count of a changelog, which follows from its tasks")
    } else if sub.repartition_source_topics.iter().any(|topic| topic.partitions < 0) {
        Some("has a negative partition count")
    } else if sub.copartition_groups.iter().any(|group| copartitioned(sub, group).is_none()) {
        Some("copartitions a topic that it does not read")
    } else {
        None
    }
}
