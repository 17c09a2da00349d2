//! Checks the topics of a running cluster: their leaders and replicas.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{ConfigEntry, Reassignment, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_log::storage::check::Severity;
use ottla_tools::kit::counted;

use super::report::Section;

/// Checks all topics. `brokers` are the live brokers, and `settings` are those of one of them.
pub(super) async fn check(
    admin: &Admin,
    mut brokers: BTreeSet<i32>,
    settings: &[ConfigEntry],
) -> Result<Section, ClientError> {
    let mut section = Section::new("topics");
    // Older brokers do not support ListPartitionReassignments, so treat a failure as no
    // reassignments in progress.
    let moving = admin.all_reassignments().await.unwrap_or_default();
    let listed = admin.list_topics().await?;
    topic_states(&listed, &moving, &mut section);
    let names: Vec<String> = listed.iter().map(|topic| name_of(topic).to_owned()).collect();
    let of_topics = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
    under_min_isr(&listed, &of_topics, &mut section);
    offsets_topic(&listed, settings, brokers.len(), &mut section);
    // Also count brokers that are down but host replicas, because new topics can be assigned
    // replicas on them too.
    let partitions = listed.iter().flat_map(|topic| &topic.partitions);
    brokers.extend(partitions.flat_map(|it| &it.replica_nodes).map(|id| id.0));
    new_topics(settings, brokers.len(), &mut section);
    Ok(section)
}

fn topic_states(topics: &[MetadataResponseTopic], moving: &[Reassignment], section: &mut Section) {
    // A replica that a reassignment is adding has yet to catch up, so its absence from the ISR is
    // not reported.
    let is_coming = |topic: &str, index: i32, id: i32| {
        let is_it =
            |it: &&Reassignment| &*it.partition.topic == topic && it.partition.partition == index;
        moving.iter().find(is_it).is_some_and(|it| it.adding.contains(&id))
    };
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
                let advice =
                    "start the brokers that host its replicas, or check their log directories";
                section.add(Severity::Error, &*place, "is offline: it has no leader", advice);
            } else if partition.error_code == ResponseError::KafkaStorageError.code() {
                let what = "is offline: its log is corrupt, or its leader failed repeatedly";
                let advice = "check the leader's log, then restart the leader or delete the topic";
                section.add(Severity::Error, &*place, what, advice);
            }
            for id in &partition.replica_nodes {
                if partition.leader_id.0 >= 0
                    && !partition.isr_nodes.contains(id)
                    && !is_coming(name, partition.partition_index, id.0)
                {
                    missing.entry(id.0).or_default().push(place.clone());
                }
            }
        }
    }
    for (id, places) in missing {
        let (count, first) = (places.len(), places.into_iter().next().unwrap_or_default());
        let what = format!(
            "is not in the ISR of {count} of its partitions (under-replicated), including {first}"
        );
        let advice = "start it if it is down, or find out why it is lagging";
        section.add(Severity::Warning, format!("broker {id}"), what, advice);
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default()
}

/// Reports partitions below `min.insync.replicas`, which reject writes with acks=all. `settings`
/// holds the topics' settings in the same order, where available.
fn under_min_isr(
    topics: &[MetadataResponseTopic],
    settings: &[Result<Vec<ConfigEntry>, impl Sized>],
    section: &mut Section,
) {
    for (topic, settings) in topics.iter().zip(settings) {
        let min = settings.iter().flatten().find(|it| it.name == "min.insync.replicas");
        let min = min.and_then(|it| it.value.as_deref()?.parse::<usize>().ok()).unwrap_or(1);
        let refuses = topic.partitions.iter().filter(|partition| {
            let min = min.min(partition.replica_nodes.len());
            partition.leader_id.0 >= 0 && partition.isr_nodes.len() < min
        });
        let refuses: Vec<_> = refuses.map(|it| it.partition_index.to_string()).collect();
        if refuses.is_empty() {
            continue;
        }
        let (count, first) = (refuses.len(), refuses.into_iter().next().unwrap_or_default());
        let what = format!(
            "{count} of its partitions reject writes with acks=all, including partition \
             {first}: the ISR is smaller than min.insync.replicas={min}"
        );
        let advice =
            "start the brokers of the missing replicas, or lower the topic's min.insync.replicas";
        section.add(Severity::Error, name_of(topic), what, advice);
    }
}

/// Checks that there are enough brokers to auto-create a topic with the default replication factor.
fn new_topics(settings: &[ConfigEntry], brokers: usize, section: &mut Section) {
    let of = |name| value_of(settings, name);
    let replicas = of("default.replication.factor").and_then(|text| text.parse::<usize>().ok());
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

/// Reports if the offsets topic has fewer replicas than it could, as after a single broker has
/// grown into a cluster.
fn offsets_topic(
    topics: &[MetadataResponseTopic],
    settings: &[ConfigEntry],
    brokers: usize,
    section: &mut Section,
) {
    const TOPIC: &str = "__consumer_offsets";
    let wanted = value_of(settings, "offsets.topic.replication.factor");
    let wanted = wanted.and_then(|text| text.parse().ok()).unwrap_or(1).min(brokers);
    let partitions = topics.iter().filter(|it| name_of(it) == TOPIC).flat_map(|it| &it.partitions);
    if let Some(has) = partitions.map(|it| it.replica_nodes.len()).min().filter(|n| *n < wanted) {
        let what = format!("the offsets topic has {} instead of {wanted}", counted(has, "replica"));
        section.add(Severity::Warning, TOPIC, what, "`ottla cluster balance --execute` adds them");
    }
}

fn value_of<'a>(settings: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    settings.iter().find(|it| it.name == name)?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
    use kafka_protocol::protocol::StrBytes;
    use ottla_client::admin::ConfigSource;

    use super::*;

    #[test]
    fn partitions_without_leader_or_with_few_replicas_are_found() {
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
        topic_states(&[topic], &[], &mut section);
        let found: Vec<_> =
            section.findings.iter().map(|line| (line.severity, line.place.as_str())).collect();
        let expected =
            [(Severity::Error, "t-2"), (Severity::Error, "t-3"), (Severity::Warning, "broker 2")];
        assert_eq!(found, expected);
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
            let settings = vec![entry("min.insync.replicas", min)];
            under_min_isr(std::slice::from_ref(&topic), &[Ok::<_, ()>(settings)], &mut section);
            section.findings.into_iter().map(|line| line.what).collect::<String>()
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
                entry("default.replication.factor", replicas),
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
        let found = |wanted: &str, brokers| {
            let mut section = Section::new("topics");
            let settings = [entry("offsets.topic.replication.factor", wanted)];
            offsets_topic(&topics, &settings, brokers, &mut section);
            section.findings.len()
        };
        assert_eq!([found("3", 3), found("3", 1), found("1", 3)], [1, 0, 0]);
    }
}
