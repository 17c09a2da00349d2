//! Handles DeleteTopics: by name up to version 5, by name or id from version 6.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::TopicId;
use ottla_wire::codec::reason;

use super::ApiError;
use super::decision::Decision;
use super::image::MetadataImage;
use super::names::SCHEMAS;
use super::record::MetadataRecord;

#[derive(Default)]
struct Requested {
    names: BTreeSet<String>,
    ids: BTreeSet<TopicId>,
    duplicate_names: BTreeSet<String>,
    duplicate_ids: BTreeSet<TopicId>,
    results: Vec<DeletableTopicResult>,
}

impl Requested {
    fn name(&mut self, name: &str) {
        if self.duplicate_names.contains(name) || !self.names.insert(name.to_owned()) {
            self.names.remove(name);
            self.duplicate_names.insert(name.to_owned());
        }
    }

    fn id(&mut self, id: TopicId) {
        if self.duplicate_ids.contains(&id) || !self.ids.insert(id) {
            self.ids.remove(&id);
            self.duplicate_ids.insert(id);
        }
    }

    fn invalid(&mut self, name: Option<&str>, id: TopicId, text: &str) {
        let error = ApiError::new(ResponseError::InvalidRequest, text);
        self.results.push(topic_result(name, id, Err(&error)));
    }
}

fn topic_result(
    name: Option<&str>,
    id: TopicId,
    outcome: Result<(), &ApiError>,
) -> DeletableTopicResult {
    let result = DeletableTopicResult::default()
        .with_name(name.map(|n| StrBytes::from_string(n.to_owned()).into()))
        .with_topic_id(id);
    match outcome {
        Ok(()) => result,
        Err(error) => result
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(StrBytes::from_string)),
    }
}

fn gather(request: &DeleteTopicsRequest) -> Requested {
    let mut requested = Requested::default();
    for name in &request.topic_names {
        requested.name(name);
    }
    for topic in &request.topics {
        match (&topic.name, topic.topic_id.is_nil()) {
            (None, true) => {
                requested.invalid(None, TopicId::nil(), "specify a topic name or a topic id");
            }
            (None, false) => requested.id(topic.topic_id),
            (Some(name), true) => requested.name(name),
            (Some(name), false) => requested.invalid(
                Some(name),
                topic.topic_id,
                "specify a topic name or a topic id, not both",
            ),
        }
    }
    for name in requested.duplicate_names.clone() {
        requested.invalid(Some(&name), TopicId::nil(), "the topic appears twice in the request");
    }
    for id in requested.duplicate_ids.clone() {
        requested.invalid(None, id, "the topic id appears twice in the request");
    }
    requested
}

/// Handles `request`, producing a removal record for each topic that can be deleted.
#[must_use]
pub fn delete_topics(
    image: &MetadataImage,
    request: &DeleteTopicsRequest,
) -> Decision<DeleteTopicsResponse> {
    let mut requested = gather(request);
    let mut to_delete: BTreeMap<TopicId, String> = BTreeMap::new();
    for id in std::mem::take(&mut requested.ids) {
        match image.topic_name(id) {
            Some(name) => {
                to_delete.insert(id, name.to_string());
            }
            None => {
                let code = ResponseError::UnknownTopicId;
                let error = ApiError::new(code, reason(code));
                requested.results.push(topic_result(None, id, Err(&error)));
            }
        }
    }
    for name in std::mem::take(&mut requested.names) {
        let Some(topic) = image.topic(&name) else {
            let code = ResponseError::UnknownTopicOrPartition;
            let error = ApiError::new(code, format!("topic {name} does not exist"));
            requested.results.push(topic_result(Some(&name), TopicId::nil(), Err(&error)));
            continue;
        };
        let supplied = to_delete.insert(topic.id, name.clone()).is_some();
        if supplied || requested.duplicate_ids.contains(&topic.id) {
            to_delete.remove(&topic.id);
            requested.duplicate_ids.insert(topic.id);
            requested.invalid(
                Some(&name),
                topic.id,
                "the topic appears in the request both by name and by id",
            );
        }
    }
    let mut records = Vec::new();
    for (id, name) in to_delete {
        if holds_registry(image, &name) {
            let text = "without _schemas, records cannot be decoded and their schema ids are \
                        assigned again: to delete it anyway, first set its cleanup.policy=delete";
            let error = ApiError::new(ResponseError::PolicyViolation, text);
            requested.results.push(topic_result(Some(&name), id, Err(&error)));
            continue;
        }
        records.push(MetadataRecord::RemoveTopic { topic_id: id });
        requested.results.push(topic_result(Some(&name), id, Ok(())));
    }
    Decision {
        records,
        response: DeleteTopicsResponse::default().with_responses(requested.results),
    }
}

/// Whether a topic has the name and the settings that the brokers' schema registry gives its own.
fn holds_registry(image: &MetadataImage, topic: &str) -> bool {
    let has =
        |key: &str, value: &str| image.topic_config(topic).get(key).is_some_and(|it| it == value);
    topic == SCHEMAS && has("cleanup.policy", "compact") && has("flush.messages", "1")
}

/// The response when `delete.topic.enable` is false: every topic in the request is rejected.
#[must_use]
pub fn deletion_disabled(request: &DeleteTopicsRequest, version: i16) -> DeleteTopicsResponse {
    // TOPIC_DELETION_DISABLED only exists from version 3 on (KIP-322).
    let error = ApiError::bare(match version {
        ..3 => ResponseError::InvalidRequest,
        _ => ResponseError::TopicDeletionDisabled,
    });
    let by_name = request.topic_names.iter().map(|name| (Some(&***name), TopicId::nil()));
    let by_state = request.topics.iter().map(|t| (t.name.as_deref().map(|n| &**n), t.topic_id));
    let results = by_name.chain(by_state).map(|(name, id)| topic_result(name, id, Err(&error)));
    DeleteTopicsResponse::default().with_responses(results.collect())
}
