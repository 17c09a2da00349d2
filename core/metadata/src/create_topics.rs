//! Handles CreateTopics: validates each topic, assigns its partitions and builds the response.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_config::Holder;
use ottla_wire::base::{BrokerId, TopicId};

use super::alter_configs::{check_values, text_to_store};
use super::assignment::{new_partition, validate_manual};
use super::decision::{Decision, DecisionContext, MAX_PARTITIONS_PER_REQUEST};
use super::image::ConfigResource;
use super::names::{CLUSTER_METADATA, validate_topic_name};
use super::placement::Placer;
use super::record::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};
use super::{ApiError, ResourceType};

struct PlannedTopic {
    id: TopicId,
    partitions: Vec<PartitionRecord>,
    replication_factor: usize,
    settings: BTreeMap<String, String>,
}

/// Handles `request`; with validate-only, the response is the same but no records are produced.
pub fn create_topics(
    context: &mut DecisionContext<'_>,
    request: &CreateTopicsRequest,
) -> Decision<CreateTopicsResponse> {
    let mut seen = BTreeSet::new();
    let mut duplicated = BTreeSet::new();
    for topic in &request.topics {
        if !seen.insert(&*topic.name) {
            duplicated.insert(&*topic.name);
        }
    }
    let excessive = total_partitions(context, request) > MAX_PARTITIONS_PER_REQUEST;
    // No topic is created if one must wait, so that the request can be repeated as it is.
    let takes_default =
        |it: &CreatableTopic| it.replication_factor == -1 && it.assignments.is_empty();
    let too_early =
        context.defaults.replicas().err().filter(|_| request.topics.iter().any(takes_default));
    let refusal = excessive.then(too_many_partitions).or(too_early);
    let mut records = Vec::new();
    let mut results = Vec::new();
    let mut created = Vec::new();
    for topic in request.topics.iter().filter(|t| !duplicated.contains(&*t.name)) {
        let planned = if let Some(refusal) = &refusal {
            Err(refusal.clone())
        } else {
            check_case(context, &topic.name, created.iter().copied())
                .and_then(|()| plan(context, topic))
        };
        results.push(match planned {
            Ok(planned) => {
                let result = success_result(topic, &planned);
                created.push(topic.name.as_str());
                push_records(topic, planned, &mut records);
                result
            }
            Err(error) => error_result(&topic.name, &error),
        });
    }
    let duplicate =
        ApiError::new(ResponseError::InvalidRequest, "the topic appears twice in the request");
    results.extend(duplicated.into_iter().map(|name| error_result(name, &duplicate)));
    if request.validate_only {
        records.clear();
    }
    Decision { records, response: CreateTopicsResponse::default().with_topics(results) }
}

/// The error for a request that exceeds [`MAX_PARTITIONS_PER_REQUEST`].
#[must_use]
pub fn too_many_partitions() -> ApiError {
    let text = "too many partitions for one request";
    ApiError::new(ResponseError::PolicyViolation, text)
}

fn total_partitions(context: &DecisionContext<'_>, request: &CreateTopicsRequest) -> usize {
    let count = |topic: &CreatableTopic| match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(context.defaults.partitions).unwrap_or(0),
        n => usize::try_from(n).unwrap_or(0),
    };
    request.topics.iter().map(count).fold(0, usize::saturating_add)
}

/// Checks that a topic named `name` can be created.
pub(super) fn check_new_name(context: &DecisionContext<'_>, name: &str) -> Result<(), ApiError> {
    let image = context.image;
    if name == CLUSTER_METADATA {
        let text = format!("{name} is reserved for internal use");
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    }
    validate_topic_name(name)?;
    if image.topic(name).is_some() {
        let text = format!("Topic '{name}' already exists.");
        return Err(ApiError::new(ResponseError::TopicAlreadyExists, text));
    }
    if let Some(other) = image.colliding_topic(name) {
        let text = format!("Topic '{name}' collides with existing topic: {other}");
        return Err(ApiError::new(ResponseError::InvalidTopicException, text));
    }
    let existing = image.topics().map(|topic| &*topic.name);
    check_case(context, name, existing.chain([CLUSTER_METADATA]))
}

/// Checks that the disk can tell `name` from the `others`.
fn check_case<'a>(
    context: &DecisionContext<'_>,
    name: &str,
    mut others: impl Iterator<Item = &'a str>,
) -> Result<(), ApiError> {
    if context.rules.ignores_case() && others.any(|other| other.eq_ignore_ascii_case(name)) {
        // The caller may have no right to know the other topic.
        let text = format!(
            "Topic '{name}' differs from another topic only in case, which this disk ignores."
        );
        return Err(ApiError::new(ResponseError::InvalidTopicException, text));
    }
    Ok(())
}

fn plan(
    context: &mut DecisionContext<'_>,
    topic: &CreatableTopic,
) -> Result<PlannedTopic, ApiError> {
    check_new_name(context, &topic.name)?;
    let settings = settings(context, topic)?;
    let id = context.rng.topic_id();
    let partitions = if topic.assignments.is_empty() {
        place(context, topic, id)?
    } else {
        assigned(context, topic, id)?
    };
    let replication_factor = partitions.first().map_or(0, |p| p.replicas.len());
    Ok(PlannedTopic { id, partitions, replication_factor, settings })
}

fn settings(
    context: &DecisionContext<'_>,
    topic: &CreatableTopic,
) -> Result<BTreeMap<String, String>, ApiError> {
    let nulls: Vec<&str> =
        topic.configs.iter().filter(|c| c.value.is_none()).map(|c| &*c.name).collect();
    if !nulls.is_empty() {
        let text = format!("configs without a value: {}", nulls.join(", "));
        return Err(ApiError::new(ResponseError::InvalidConfig, text));
    }
    let settings: BTreeMap<String, String> = topic
        .configs
        .iter()
        .filter_map(|c| Some((c.name.to_string(), c.value.as_ref()?)))
        .map(|(key, text)| (key.clone(), text_to_store(Holder::Topic, &key, text)))
        .collect();
    check_values(settings.values().map(String::as_str))?;
    let resource = ConfigResource::topic(&topic.name);
    context.rules.validate(&resource, &settings, &BTreeMap::new())?;
    context.rules.check_supported(context.image, &resource, &settings)?;
    Ok(settings)
}

/// Creates the partitions of a topic whose replica placement is left to the controller.
fn place(
    context: &mut DecisionContext<'_>,
    topic: &CreatableTopic,
    id: TopicId,
) -> Result<Vec<PartitionRecord>, ApiError> {
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        return Err(ApiError::new(
            ResponseError::InvalidReplicationFactor,
            "replication factor must be at least 1 (-1: the default)",
        ));
    }
    if topic.num_partitions < -1 || topic.num_partitions == 0 {
        return Err(ApiError::new(
            ResponseError::InvalidPartitions,
            "partition count must be at least 1 (-1: the default)",
        ));
    }
    let count = match topic.num_partitions {
        -1 => context.defaults.partitions,
        n => n,
    };
    let replicas = match topic.replication_factor {
        -1 => context.defaults.replicas()?,
        n => n,
    };
    let mut placer = Placer::new(context.image, context.rng);
    (0..count)
        .map(|index| {
            let replicas = placer.place(usize::try_from(replicas).unwrap_or(0), context.rng)?;
            new_partition(context.image, id, index, replicas)
        })
        .collect()
}

/// Creates the partitions of a topic with a manual replica assignment.
fn assigned(
    context: &DecisionContext<'_>,
    topic: &CreatableTopic,
    id: TopicId,
) -> Result<Vec<PartitionRecord>, ApiError> {
    let mixed = |what| {
        let text = format!("{what} must be -1 when replicas are assigned manually");
        Err(ApiError::new(ResponseError::InvalidRequest, text))
    };
    if topic.replication_factor != -1 {
        return mixed("the replication factor");
    }
    if topic.num_partitions != -1 {
        return mixed("the number of partitions");
    }
    let invalid = |text| Err(ApiError::new(ResponseError::InvalidReplicaAssignment, text));
    let mut by_index = BTreeMap::new();
    let mut replication_factor = None;
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if by_index.contains_key(&index) {
            return invalid(format!("duplicate replica assignment for partition {index}"));
        }
        let replicas: Vec<BrokerId> =
            assignment.broker_ids.iter().map(|id| BrokerId(id.0)).collect();
        validate_manual(context.image, &replicas, replication_factor)?;
        context.image.reject_cordoned(&replicas)?;
        replication_factor = Some(replicas.len());
        by_index.insert(index, new_partition(context.image, id, index, replicas)?);
    }
    let consecutive = by_index.keys().zip(0..).all(|(index, expected)| *index == expected);
    if !consecutive {
        return invalid("partitions must be numbered from 0, without gaps".to_owned());
    }
    Ok(by_index.into_values().collect())
}

fn push_records(topic: &CreatableTopic, planned: PlannedTopic, records: &mut Vec<MetadataRecord>) {
    let name = topic.name.to_string();
    let topic = TopicRecord { name: name.as_str().into(), topic_id: planned.id };
    records.push(MetadataRecord::Topic(topic));
    records.extend(planned.settings.into_iter().map(|(key, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: name.clone(),
            name: key,
            value: Some(value),
        })
    }));
    records.extend(planned.partitions.into_iter().map(MetadataRecord::Partition));
}

/// The result lacks the topic's settings, which depend on the broker that responds to the client.
fn success_result(topic: &CreatableTopic, planned: &PlannedTopic) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(topic.name.clone())
        .with_topic_id(planned.id)
        .with_error_message(None)
        .with_num_partitions(i32::try_from(planned.partitions.len()).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(planned.replication_factor).unwrap_or(i16::MAX))
        .with_configs(Some(Vec::new()))
}

fn error_result(name: &str, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_error_code(error.code.code())
        .with_error_message(error.message.clone().map(StrBytes::from_string))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

#[cfg(test)]
#[path = "create_topics_tests.rs"]
mod tests;
