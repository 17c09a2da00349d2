//! The topics of a running cluster: who leads them, and whether they have their replicas.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{ConfigEntry, Reassignment, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_log::storage::check::Severity;
use ottla_tools::kit::counted;

use super::report::Section;

/// Looks at all topics of a cluster in which these `brokers` run, one of them with `settings`.
pub(super) async fn check(
    admin: &Admin,
    mut brokers: BTreeSet<i32>,
    settings: &[ConfigEntry],
) -> Result<Section, ClientError> {
    let mut section = Section::new("topics");
    // an older broker does not know the question
    let moving = admin.all_reassignments().await.unwrap_or_default();
    let listed = admin.list_topics().await?;
    topic_states(&listed, &moving, &mut section);
    let names: Vec<String> = listed.iter().map(|topic| name_of(topic).to_owned()).collect();
    let of_topics = admin.describe_configs(ResourceKind::Topic, &names, false).await?;
    too_few_in_sync(&listed, &of_topics, &mut section);
    offsets_of_groups(&listed, settings, brokers.len(), &mut section);
    // those that are down get replicas, too
    let partitions = listed.iter().flat_map(|topic| &topic.partitions);
    brokers.extend(partitions.flat_map(|it| &it.replica_nodes).map(|id| id.0));
    new_topics(settings, brokers.len(), &mut section);
    Ok(section)
}

fn topic_states(topics: &[MetadataResponseTopic], moving: &[Reassignment], section: &mut Section) {
    // a replica that is being made has yet to get its records
    let is_coming = |topic: &str, index: i32, id: i32| {
        let is_it =
            |it: &&Reassignment| &*it.partition.topic == topic && it.partition.partition == index;
        moving.iter().find(is_it).is_some_and(|it| it.adding.contains(&id))
    };
    let partitions = topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
    section.seen = format!("{} with {partitions} partitions", topics.len());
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
                let advice = "start the brokers of its replicas, or look at their log directories";
                section.add(Severity::Error, &*place, "is offline: it has no leader", advice);
            } else if partition.error_code == ResponseError::KafkaStorageError.code() {
                let what = "is offline: its log is damaged, or its leader failed again and again";
                let advice = "look at the leader's log, then start it again, or delete the topic";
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
        let what = format!("is not in sync with {count} of its partitions, {first} among them");
        let advice = "start it if it is down, or look why it lags";
        section.add(Severity::Warning, format!("broker {id}"), what, advice);
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map(|name| name.as_str()).unwrap_or_default()
}

/// Partitions that refuse records sent with acks=all. `settings` are those of the topics, in their
/// order, as far as they are told.
fn too_few_in_sync(
    topics: &[MetadataResponseTopic],
    settings: &[Result<Vec<ConfigEntry>, impl Sized>],
    section: &mut Section,
) {
    for (topic, settings) in topics.iter().zip(settings) {
        let least = settings.iter().flatten().find(|it| it.name == "min.insync.replicas");
        let least = least.and_then(|it| it.value.as_deref()?.parse::<usize>().ok()).unwrap_or(1);
        let refuses = topic.partitions.iter().filter(|partition| {
            let least = least.min(partition.replica_nodes.len());
            partition.leader_id.0 >= 0 && partition.isr_nodes.len() < least
        });
        let refuses: Vec<_> = refuses.map(|it| it.partition_index.to_string()).collect();
        if refuses.is_empty() {
            continue;
        }
        let (count, first) = (refuses.len(), refuses.into_iter().next().unwrap_or_default());
        let what = format!(
            "{count} of its partitions refuse records with acks=all, {first} among them: \
             min.insync.replicas asks for {least} replicas in sync"
        );
        let advice = "start the brokers of the others; or lower min.insync.replicas of the topic";
        section.add(Severity::Error, name_of(topic), what, advice);
    }
}

/// Whether a topic that nobody has created can have its replicas when a client asks for it.
fn new_topics(settings: &[ConfigEntry], brokers: usize, section: &mut Section) {
    let of = |name| value_of(settings, name);
    let replicas = of("default.replication.factor").and_then(|text| text.parse::<usize>().ok());
    if let Some(replicas) = replicas.filter(|replicas| *replicas > brokers)
        && of("auto.create.topics.enable") == Some("true")
    {
        let what = format!(
            "{replicas} replicas need as many brokers, and there are {brokers}: no topic is \
             created automatically"
        );
        let advice = "lower it, start the other brokers, or create topics with fewer replicas";
        section.add(Severity::Warning, "default.replication.factor", what, advice);
    }
}

/// Whether the offsets of groups have fewer replicas than they could, as after a broker has grown
/// into a cluster.
fn offsets_of_groups(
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
        let what =
            format!("the offsets of groups have {} instead of {wanted}", counted(has, "replica"));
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
            section.lines.iter().map(|line| (line.severity, line.place.as_str())).collect();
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
        let found = |least: &str| {
            let mut section = Section::new("topics");
            let settings = vec![entry("min.insync.replicas", least)];
            too_few_in_sync(std::slice::from_ref(&topic), &[Ok::<_, ()>(settings)], &mut section);
            section.lines.into_iter().map(|line| line.what).collect::<String>()
        };
        assert_eq!(found("1"), "");
        assert!(found("2").starts_with("2 of its partitions refuse records with acks=all, 1 "));
        // it cannot ask for more than there are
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
            section.lines.len()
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
            offsets_of_groups(&topics, &settings, brokers, &mut section);
            section.lines.len()
        };
        assert_eq!([found("3", 3), found("3", 1), found("1", 3)], [1, 0, 0]);
    }
}
