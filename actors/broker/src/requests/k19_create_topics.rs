//! CreateTopics (key 19), versions 0–7.
//!
//! | version | added |
//! |---|---|
//! | 4 | -1 partitions and replicas mean the broker's defaults (KIP-464) |
//! | 5 | flexible; the response has partitions, replicas and settings (KIP-525) |
//! | 7 | topic ids (KIP-516) |

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::ApiError;
use ottla_metadata::acl::{Operation, Resource};

use super::admin::{message, text};
use super::throttling::Mutations;
use super::{Request, denied};
use crate::controller::config_entries::topic_entries;

/// The first version whose response has the topic's settings.
const SETTINGS: i16 = 5;
/// The first version with THROTTLING_QUOTA_EXCEEDED.
const THROTTLED: i16 = 6;

/// Forwards the topics that the client may create to the controller.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<CreateTopicsRequest>() else { return };
    let (mut rejected, mut mutations) = (Vec::new(), Mutations::new(&request, THROTTLED));
    let (may_create_all, is_real) = (request.is_authorized(Resource::CLUSTER), !body.validate_only);
    body.topics.retain(|topic| {
        let resource = Resource::topic(&topic.name);
        let admitted = if may_create_all { Ok(()) } else { request.authorize(resource) };
        let partitions = if is_real { new_partitions(&request, topic) } else { 0 };
        let error =
            admitted.and_then(|()| mutations.charge(&request, &topic.name, partitions)).err();
        rejected.extend(error.map(|code| failed(topic.name.clone(), denied::error(code))));
        error.is_none()
    });
    let mut response = CreateTopicsResponse::default().with_throttle_time_ms(mutations.time_ms);
    if body.topics.is_empty() && !rejected.is_empty() {
        return request.respond(&response.with_topics(rejected));
    }
    let names: Vec<_> = body.topics.iter().map(|topic| topic.name.clone()).collect();
    let described = body.topics.iter().filter(|_| request.header.version >= SETTINGS);
    let mut overrides: BTreeMap<_, _> =
        described.map(|it| (it.name.clone(), overrides_of(it))).collect();
    ottla_runtime::spawn(async move {
        response.topics = match request.node.controller.create_topics(body).await {
            Ok(created) => {
                if is_real {
                    request.requester().created(&created);
                }
                let failed = created.topics.iter().filter(|it| it.error_code != 0);
                mutations.refund(&request, failed.map(|it| it.name.as_str()));
                created.topics
            }
            Err(error) => {
                let error = ApiError::new(error.code(), error.to_string());
                names.into_iter().map(|name| failed(name, error.clone())).collect()
            }
        };
        for result in &mut response.topics {
            if let Some(overrides) =
                overrides.remove(&result.name).filter(|_| result.error_code == 0)
            {
                let (image, replicas) = (request.node.image.load(), result.replication_factor);
                let overrides =
                    image.with_default_min_isr(overrides, replicas.unsigned_abs().into());
                result.configs = Some(effective_settings(&request, &overrides));
            }
            hide_unauthorized(&request, result);
        }
        response.topics.extend(rejected);
        request.respond(&response);
    });
}

fn overrides_of(topic: &CreatableTopic) -> BTreeMap<String, String> {
    let configs = topic.configs.iter();
    configs.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string()))).collect()
}

/// The settings of a topic with these overrides, on this broker.
fn effective_settings(
    request: &Request,
    overrides: &BTreeMap<String, String>,
) -> Vec<CreatableTopicConfigs> {
    let entries = topic_entries(&request.node.dynamic.load(), overrides).into_iter();
    let configs = entries.map(|entry| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_string(entry.name))
            .with_value(entry.value.map(StrBytes::from_string))
            .with_read_only(entry.read_only)
            .with_config_source(entry.source)
            .with_is_sensitive(entry.sensitive)
    });
    configs.collect()
}

/// How many partitions the creation of `topic` adds to the cluster.
fn new_partitions(request: &Request, topic: &CreatableTopic) -> usize {
    let count = match topic.num_partitions {
        _ if request.node.image.load().topic(&topic.name).is_some() => 0,
        _ if !topic.assignments.is_empty() => return topic.assignments.len(),
        -1 => request.node.dynamic.load().num_partitions,
        count => count,
    };
    usize::try_from(count).unwrap_or(0)
}

/// Removes what the right to create a topic does not reveal: its settings, and another topic whose
/// name it collides with.
pub(super) fn hide_unauthorized(request: &Request, result: &mut CreatableTopicResult) {
    let may_see_settings =
        || request.may(Operation::DescribeConfigs, Resource::topic(&result.name));
    if result.error_code == 0 && request.header.version >= SETTINGS && !may_see_settings() {
        result.topic_config_error_code = ResponseError::TopicAuthorizationFailed.code();
        (result.num_partitions, result.replication_factor) = (-1, -1);
        result.configs = Some(Vec::new());
    }
    if result.error_code == ResponseError::InvalidTopicException.code()
        && let Some(other) = request.node.image.load().colliding_topic(&result.name)
        && !request.may(Operation::Describe, Resource::topic(other))
    {
        result.error_message = Some(text("the name collides with that of another topic"));
    }
}

fn failed(name: TopicName, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(error.code.code())
        .with_error_message(message(Some(error)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
