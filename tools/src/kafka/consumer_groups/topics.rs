//! Resolves the partitions of the topics that an action applies to.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Admin, ClientError, Route};
use ottla_wire::base::TopicPartition;

use super::ActionError;

/// For each topic, its partitions with whether they have a leader, or the error.
pub(crate) type Described = BTreeMap<String, Result<Vec<(i32, bool)>, ResponseError>>;

/// Fetches the partitions of these topics.
pub(crate) async fn describe(
    admin: &Admin,
    topics: impl IntoIterator<Item = &str>,
) -> Result<Described, ClientError> {
    let names: std::collections::BTreeSet<&str> = topics.into_iter().collect();
    if names.is_empty() {
        return Ok(Described::new());
    }
    let wanted = names.iter().map(|name| {
        let name = StrBytes::from_string((*name).to_owned());
        MetadataRequestTopic::default().with_name(Some(name.into()))
    });
    let request = MetadataRequest::default()
        .with_topics(Some(wanted.collect()))
        .with_allow_auto_topic_creation(false);
    let response = admin.ask(Route::Any, request).await?;
    let described = response.topics.iter().filter_map(|topic| {
        let name = topic.name.as_ref()?.as_str().to_owned();
        let mut partitions: Vec<(i32, bool)> = topic
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, partition.leader_id.0 >= 0))
            .collect();
        partitions.sort_unstable();
        match ResponseError::try_from_code(topic.error_code) {
            Some(error) if partitions.is_empty() => Some((name, Err(error))),
            _ => Some((name, Ok(partitions))),
        }
    });
    Ok(described.collect())
}

/// The value of `--topic`: a topic, or some of its partitions (`t:0,1,2`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Topic(String),
    Partitions(Vec<TopicPartition>),
}

/// Parses one `--topic` value.
pub(crate) fn scope(text: &str) -> Result<Scope, ActionError> {
    if !text.contains(':') {
        return Ok(Scope::Topic(text.to_owned()));
    }
    // Like Java's `split`, drop trailing empty strings.
    let mut parts: Vec<&str> = text.split(':').collect();
    while parts.last().is_some_and(|part| part.is_empty()) {
        parts.pop();
    }
    let [topic, partitions] = parts[..] else {
        let message = format!("--topic '{text}': write a topic, or topic:0,1 for some partitions");
        return Err(ActionError::Usage(message));
    };
    let partitions = partitions.split(',').map(|index| {
        let wrong = || format!("--topic '{text}': '{index}' is not a partition");
        let index: i32 = index.parse().map_err(|_| ActionError::Usage(wrong()))?;
        Ok(TopicPartition::new(topic, index))
    });
    Ok(Scope::Partitions(partitions.collect::<Result<_, ActionError>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_may_name_their_partitions() {
        assert_eq!(scope("t"), Ok(Scope::Topic("t".to_owned())));
        let two = vec![TopicPartition::new("t", 0), TopicPartition::new("t", 12)];
        assert_eq!(scope("t:0,12"), Ok(Scope::Partitions(two)));
        let wrong = |text: &str| match scope(text) {
            Err(ActionError::Usage(message)) => message,
            other => panic!("{other:?}"),
        };
        assert_eq!(wrong("t:x"), "--topic 't:x': 'x' is not a partition");
        assert!(wrong("t:0:1").starts_with("--topic 't:0:1': write"));
        assert!(wrong("t:").starts_with("--topic 't:': write"));
    }
}
