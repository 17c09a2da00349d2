//! Checks the topics of a running cluster: their leaders and replicas.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_client::admin::{ConfigEntry, ConfigSource, Reassignment, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_log::storage::check::Severity;
use ottla_metadata::{INTERNAL_TOPICS, InternalTopic};

use super::min_isr::Replication;
use super::offline::{self, start_or_replace};
use super::report::Section;
use crate::counted;
use crate::space::{SIZE_KEYS, oversized_segments};

/// The maximum number of partitions per DescribeTopicPartitions response.
const PARTITIONS_PER_RESPONSE: i32 = 2_000;

/// Checks all topics. `live` are the unfenced brokers, and `settings` are those of one of them.
/// `controllers` are the nodes without the broker role.
pub(super) async fn check(
    admin: &Admin,
    live: BTreeSet<i32>,
    controllers: BTreeSet<i32>,
    settings: &[ConfigEntry],
) -> Result<Section, ClientError> {
    let mut section = Section::new("topics");
    // Older brokers do not support ListPartitionReassignments, so treat a failure as no
    // reassignments in progress.
    let moving = admin.all_reassignments().await.unwrap_or_default();
    let listed = admin.list_topics().await?;
    replicas_on_controllers(&listed, &controllers, &mut section);
    let offline = listed.iter().filter(|it| it.partitions.iter().any(|it| it.leader_id.0 < 0));
    let offline: Vec<String> = offline.map(|topic| name_of(topic).to_owned()).collect();
    if !offline.is_empty() {
        // Metadata responses lack the eligible leader replicas.
        let described = admin.describe_topics(&offline, PARTITIONS_PER_RESPONSE).await?;
        let described: Vec<_> = described.into_iter().flatten().collect();
        offline::check(&described, &live, &controllers, &mut section);
    }
    topic_states(&listed, &moving, &live, &controllers, &mut section);
    let names: Vec<String> = listed.iter().map(|topic| name_of(topic).to_owned()).collect();
    let keys = [["min.insync.replicas"].as_slice(), &SIZE_KEYS].concat();
    let of_topics = admin.describe_config_keys(ResourceKind::Topic, &names, &keys, false).await?;
    let mut oversized = Vec::new();
    for (topic, settings) in listed.iter().zip(&of_topics) {
        let Ok(settings) = settings else { continue };
        min_isr(topic, &moving, settings, &mut section);
        oversized.extend(oversized_segments(settings).map(|_| name_of(topic)));
    }
    size_limits(&oversized, &mut section);
    let errors = of_topics.iter().filter_map(|it| Some(it.as_ref().err()?.error));
    if let count @ 1.. = errors.filter(|it| *it == ResponseError::TopicAuthorizationFailed).count()
    {
        let what = format!(
            "cannot tell whether the ISRs of {} reach min.insync.replicas: that needs \
             DescribeConfigs on the topic",
            counted(count, "topic")
        );
        section.add(Severity::Note, "cluster", what, "");
    }
    super::replicas::check(admin, &listed, &mut section).await;
    for internal in INTERNAL_TOPICS {
        internal_topic(internal, &listed, settings, live.len(), &mut section);
    }
    // Also count brokers that are down but host replicas, because new topics can be assigned
    // replicas on them too.
    let mut brokers = live;
    let partitions = listed.iter().flat_map(|topic| &topic.partitions);
    brokers.extend(partitions.flat_map(|it| &it.replica_nodes).map(|id| id.0));
    new_topics(settings, brokers.len(), &mut section);
    Ok(section)
}

/// Reports the nodes that have lost the broker role before their replicas were moved.
fn replicas_on_controllers(
    topics: &[MetadataResponseTopic],
    controllers: &BTreeSet<i32>,
    section: &mut Section,
) {
    for id in controllers {
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let count = partitions.filter(|it| it.replica_nodes.iter().any(|it| it.0 == *id)).count();
        if count > 0 {
            let replicas = counted(count, "replica");
            let what = format!("is only a controller, but still has {replicas}, and serves none");
            let advice = "give it the broker role back in process.roles, or move its replicas with \
                 `ottla cluster balance --execute`. That needs a leader for each partition, and \
                 enough brokers for its replication factor";
            section.add(Severity::Warning, format!("node {id}"), what, advice);
        }
    }
}

/// Returns the replicas that a reassignment is adding to a partition.
fn adding<'a>(moving: &'a [Reassignment], topic: &str, index: i32) -> &'a [i32] {
    let is_it =
        |it: &&Reassignment| &*it.partition.topic == topic && it.partition.partition == index;
    moving.iter().find(is_it).map_or(&[], |it| it.adding.as_slice())
}

fn topic_states(
    topics: &[MetadataResponseTopic],
    moving: &[Reassignment],
    live: &BTreeSet<i32>,
    controllers: &BTreeSet<i32>,
    section: &mut Section,
) {
    let partitions = topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
    section.summary = format!("{} with {partitions} partitions", topics.len());
    let mut missing: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for topic in topics {
        let name = name_of(topic);
        if let Some(error) = ResponseError::try_from_code(topic.error_code)
            && topic.partitions.is_empty()
        {
            section.add(Severity::Warning, name, error.to_string(), "");
        }
        for partition in &topic.partitions {
            let place = format!("{name}-{}", partition.partition_index);
            if partition.leader_id.0 < 0 {
                continue;
            }
            if partition.error_code == ResponseError::KafkaStorageError.code() {
                let what = "is offline: its log is corrupt, or its leader failed repeatedly";
                let advice = "check the leader's log, then restart the leader or delete the topic";
                section.add(Severity::Error, &*place, what, advice);
            }
            let adding = adding(moving, name, partition.partition_index);
            for id in &partition.replica_nodes {
                // A new replica has yet to catch up, which is no problem while its broker runs.
                let is_catching_up = adding.contains(&id.0) && live.contains(&id.0);
                if !partition.isr_nodes.contains(id) && !is_catching_up {
                    missing.entry(id.0).or_default().push(place.clone());
                }
            }
        }
    }
    missing.retain(|id, _| !controllers.contains(id));
    for (id, places) in missing {
        let (count, first) = (places.len(), places.into_iter().next().unwrap_or_default());
        let what = format!(
            "is not in the ISR of {count} of its partitions (under-replicated), including {first}"
        );
        let advice = match live.contains(&id) {
            true => "wait until it has caught up, or find out from its log why it lags".to_owned(),
            false => start_or_replace(id),
        };
        section.add(Severity::Warning, format!("broker {id}"), what, advice);
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default()
}

/// Reports a topic's partitions below `min.insync.replicas`, which reject writes with acks=all.
fn min_isr(
    topic: &MetadataResponseTopic,
    moving: &[Reassignment],
    settings: &[ConfigEntry],
    section: &mut Section,
) {
    let name = name_of(topic);
    let min_isr = value_of(settings, "min.insync.replicas").and_then(|it| it.parse().ok());
    let min_isr = min_isr.unwrap_or(1);
    let replication = |partition: &MetadataResponsePartition| {
        let adding = adding(moving, name, partition.partition_index).len();
        Replication { replicas: partition.replica_nodes.len().saturating_sub(adding), min_isr }
    };
    // The broker itself gives some internal topics a minimum that a small cluster cannot reach.
    if let Some(lowest) = topic.partitions.iter().map(replication).min_by_key(|it| it.replicas)
        && !InternalTopic::find(name).is_some_and(|it| it.has_min_isr)
    {
        lowest.note_if_capped(name, section);
    }
    let rejecting = topic.partitions.iter().filter(|partition| {
        let needed = replication(partition).effective_min_isr();
        partition.leader_id.0 >= 0 && partition.isr_nodes.len() < needed
    });
    let rejecting: Vec<_> = rejecting.map(|partition| partition.partition_index).collect();
    let Some(first) = rejecting.first() else { return };
    let what = format!(
        "{} of its partitions reject writes with acks=all, including partition {first}: the ISR \
         is smaller than min.insync.replicas={min_isr}",
        rejecting.len()
    );
    let advice =
        "start the brokers of the missing replicas, or lower the topic's min.insync.replicas";
    section.add(Severity::Error, name, what, advice);
}

/// Reports the topics whose segments are larger than their size limit.
fn size_limits(topics: &[&str], section: &mut Section) {
    let place = match topics {
        [] => return,
        [only] => (*only).to_owned(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
    };
    let what = "retention.bytes is below segment.bytes, so a partition grows to a whole segment";
    section.add(Severity::Note, place, what, "lower segment.bytes too");
}

/// Checks that there are enough brokers to auto-create a topic with the default replication factor.
fn new_topics(settings: &[ConfigEntry], brokers: usize, section: &mut Section) {
    let of = |name| value_of(settings, name);
    let factor = settings.iter().find(|it| it.name == "default.replication.factor");
    // The default never exceeds the registered brokers, of which `brokers` may lack some.
    let factor = factor.filter(|it| it.source != ConfigSource::DEFAULT);
    let replicas = factor.and_then(|it| it.value.as_ref()?.parse::<usize>().ok());
    if let Some(replicas) = replicas.filter(|replicas| *replicas > brokers)
        && of("auto.create.topics.enable") == Some("true")
    {
        let what = format!(
            "{replicas} replicas need as many brokers, but there are only {brokers}: topics \
             cannot be auto-created"
        );
        let advice = "lower it, start the other brokers, or create topics with fewer replicas";
        section.add(Severity::Warning, "default.replication.factor", what, advice);
    }
}

/// Reports if an internal topic has fewer replicas than configured, as after a single broker has
/// grown into a cluster.
fn internal_topic(
    topic: InternalTopic,
    topics: &[MetadataResponseTopic],
    settings: &[ConfigEntry],
    brokers: usize,
    section: &mut Section,
) {
    let (name, label, key) = (topic.name, topic.label, topic.setting("replication.factor"));
    let Some(entry) = settings.iter().find(|entry| entry.name == key) else { return };
    let configured = entry.value.as_ref().and_then(|text| text.parse().ok()).unwrap_or(1);
    // The default asks for three replicas, which is no fault of a cluster with fewer brokers.
    let is_default = entry.source == ConfigSource::DEFAULT;
    let wanted = if is_default { brokers.min(configured) } else { configured };
    let partitions = topics.iter().filter(|it| name_of(it) == name).flat_map(|it| &it.partitions);
    if let Some(has) = partitions.map(|it| it.replica_nodes.len()).min().filter(|n| *n < wanted) {
        let what = format!("the {label} has {} instead of {wanted}", counted(has, "replica"));
        let advice = match has < brokers {
            true => "the controller adds them, as does `ottla cluster balance --execute`".into(),
            false => format!("start more brokers, and the controller adds them; or lower {key}"),
        };
        section.add(Severity::Warning, name, what, advice);
    }
}

pub(super) fn value_of<'a>(settings: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    settings.iter().find(|it| it.name == name)?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn failed_and_under_replicated_partitions_are_found() {
        let partition = |index: i32, leader: i32, in_sync: &[i32]| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(leader.into())
                .with_replica_nodes(vec![1.into(), 2.into()])
                .with_isr_nodes(in_sync.iter().map(|id| (*id).into()).collect())
        };
        let topic = MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
            .with_partitions(vec![
                partition(0, 1, &[1, 2]),
                partition(1, 1, &[1]),
                partition(2, -1, &[2]),
                partition(3, 1, &[1, 2]).with_error_code(ResponseError::KafkaStorageError.code()),
            ]);
        let mut section = Section::new("topics");
        topic_states(&[topic], &[], &BTreeSet::from([1]), &BTreeSet::new(), &mut section);
        let found: Vec<_> =
            section.findings.iter().map(|line| (line.severity, line.place.as_str())).collect();
        assert_eq!(found, [(Severity::Error, "t-3"), (Severity::Warning, "broker 2")]);
        assert!(section.findings[1].advice.contains("`ottla cluster decommission 2`"));
    }

    #[test]
    fn a_controller_that_still_has_replicas_is_found_and_not_taken_for_a_dead_broker() {
        let partition = MetadataResponsePartition::default()
            .with_leader_id(1.into())
            .with_replica_nodes(vec![1.into(), 8.into()])
            .with_isr_nodes(vec![1.into()]);
        let topics = [MetadataResponseTopic::default().with_partitions(vec![partition])];
        let (mut section, controllers) = (Section::new("topics"), BTreeSet::from([8, 9]));
        replicas_on_controllers(&topics, &controllers, &mut section);
        topic_states(&topics, &[], &BTreeSet::from([1]), &controllers, &mut section);
        let places: Vec<_> = section.findings.iter().map(|line| line.place.as_str()).collect();
        assert_eq!(places, ["node 8"]);
        assert!(section.findings[0].advice.contains("`ottla cluster balance --execute`"));
    }

    #[test]
    fn partitions_that_refuse_records_are_found() {
        let partition = |index: i32, in_sync: &[i32]| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(1.into())
                .with_replica_nodes(vec![1.into(), 2.into(), 3.into()])
                .with_isr_nodes(in_sync.iter().map(|id| (*id).into()).collect())
        };
        let topic = MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
            .with_partitions(vec![
                partition(0, &[1, 2, 3]),
                partition(1, &[1]),
                partition(2, &[1]),
            ]);
        let found = |min: &str| {
            let mut section = Section::new("topics");
            min_isr(&topic, &[], &[entry("min.insync.replicas", min)], &mut section);
            let errors = section.findings.into_iter().filter(|it| it.severity == Severity::Error);
            errors.map(|line| line.what).collect::<String>()
        };
        assert_eq!(found("1"), "");
        assert!(found("2").starts_with(
            "2 of its partitions reject writes with acks=all, including partition 1:"
        ));
        // `min.insync.replicas=9` is capped at the 3 replicas, so the partition with a full ISR is
        // not reported.
        assert!(found("9").starts_with("2 of its partitions"));
    }

    fn entry(name: &str, value: &str) -> ConfigEntry {
        ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source: ConfigSource::DEFAULT,
            sensitive: false,
            read_only: true,
            synonyms: Vec::new(),
        }
    }

    #[test]
    fn replicas_that_no_new_topic_can_have_are_found() {
        let found = |replicas: &str, automatic: &str, brokers| {
            let settings = [
                ConfigEntry {
                    source: ConfigSource::STATIC_BROKER,
                    ..entry("default.replication.factor", replicas)
                },
                entry("auto.create.topics.enable", automatic),
            ];
            let mut section = Section::new("topics");
            new_topics(&settings, brokers, &mut section);
            section.findings.len()
        };
        assert_eq!(found("3", "true", 1), 1);
        assert_eq!(found("3", "true", 3), 0);
        assert_eq!(found("3", "false", 1), 0);
        assert_eq!(found("1", "true", 1), 0);
    }

    #[test]
    fn offsets_with_fewer_replicas_than_they_could_have_are_found() {
        let partition = MetadataResponsePartition::default().with_replica_nodes(vec![1.into()]);
        let topics = [MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str("__consumer_offsets"))))
            .with_partitions(vec![partition])];
        let found_from = |source, wanted: &str, brokers| {
            let mut section = Section::new("topics");
            let entry = entry("offsets.topic.replication.factor", wanted);
            let settings = [ConfigEntry { source, ..entry }];
            internal_topic(INTERNAL_TOPICS[0], &topics, &settings, brokers, &mut section);
            section.findings.len()
        };
        assert_eq!(found_from(ConfigSource::STATIC_BROKER, "3", 1), 1);
        let found = |wanted, brokers| found_from(ConfigSource::DEFAULT, wanted, brokers);
        assert_eq!([found("3", 3), found("3", 1), found("1", 3)], [1, 0, 0]);
    }
}
