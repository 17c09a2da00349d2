//! DeleteTopics (key 20), versions 0–6.
//!
//! | version | added |
//! |---|---|
//! | 3 | a dedicated error code when deletion is disabled (KIP-322) |
//! | 4 | flexible |
//! | 5 | error messages |
//! | 6 | deletion by id (KIP-516) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::deletion_disabled;
use uuid::Uuid;

use super::admin::{self, message};
use super::throttling::Mutations;
use super::{Request, denied};
use crate::controller::ControllerError;

/// The first version with THROTTLING_QUOTA_EXCEEDED.
const THROTTLED: i16 = 5;

/// Forwards the topics that the client may delete to the controller, unless `delete.topic.enable`
/// is false.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DeleteTopicsRequest>() else { return };
    if !request.node.dynamic.load().delete_topic_enable {
        let response = deletion_disabled(&body, request.header.version);
        return request.respond(&response);
    }
    let (mut rejected, mut mutations) = (Vec::new(), Mutations::new(&request, THROTTLED));
    let mut keep = |name: Option<&TopicName>, id| {
        let rejection = admit(&request, &mut mutations, name, id);
        rejection.map(|result| rejected.push(result)).is_none()
    };
    body.topic_names.retain(|name| keep(Some(name), Uuid::nil()));
    body.topics.retain(|topic| keep(topic.name.as_ref(), topic.topic_id));
    let mut response = DeleteTopicsResponse::default().with_throttle_time_ms(mutations.time_ms);
    if body.topic_names.is_empty() && body.topics.is_empty() && !rejected.is_empty() {
        return request.respond(&response.with_responses(rejected));
    }
    let requested = body.clone();
    ottla_runtime::spawn(async move {
        response.responses = match request.node.controller.delete_topics(body).await {
            Ok(deleted) => {
                request.requester().deleted(&deleted);
                let failed = deleted.responses.iter().filter(|it| it.error_code != 0);
                mutations
                    .refund(&request, failed.filter_map(|it| Some(it.name.as_ref()?.as_str())));
                deleted.responses
            }
            Err(error) => failed(&requested, error).responses,
        };
        response.responses.extend(rejected);
        request.respond(&response);
    });
}

/// Returns the result for a topic that must not reach the controller.
fn admit(
    request: &Request,
    mutations: &mut Mutations,
    name: Option<&TopicName>,
    id: Uuid,
) -> Option<DeletableTopicResult> {
    let image = request.node.image.load();
    let topic = name.map_or_else(|| image.topic_by_id(id), |name| image.topic(name));
    let may_delete_all = request.is_authorized(Resource::CLUSTER);
    let result = DeletableTopicResult::default().with_topic_id(id).with_name(name.cloned());
    let reject = |result: DeletableTopicResult, code: ResponseError| {
        let text = message(Some(denied::error(code)));
        Some(result.with_error_code(code.code()).with_error_message(text))
    };
    let Some(known) = name.map(|name| name.as_str()).or(topic.map(|topic| &*topic.name)) else {
        // The controller's image may be ahead of this one, and know the id.
        let is_unchecked = !may_delete_all && !id.is_nil();
        return if is_unchecked { reject(result, ResponseError::UnknownTopicId) } else { None };
    };
    let resource = Resource::topic(known);
    if !may_delete_all {
        let is_visible = request.may(Operation::Describe, resource);
        let result = match is_visible {
            true => result.clone().with_name(Some(admin::name(known))),
            false => result.clone(),
        };
        if is_visible && topic.is_none() && !request.is_authorized(resource) {
            return reject(result, ResponseError::UnknownTopicOrPartition);
        }
        let allowed = request.authorize(resource);
        if let Err(code) = allowed.and_then(|()| request.check(Operation::Describe, resource)) {
            return reject(result, code);
        }
    }
    let partitions = topic.map_or(0, |topic| topic.partitions.len());
    let code = mutations.charge(request, known, partitions).err()?;
    reject(result, code)
}

fn failed(requested: &DeleteTopicsRequest, error: ControllerError) -> DeleteTopicsResponse {
    let failed = DeletableTopicResult::default()
        .with_error_code(error.code().code())
        .with_error_message(Some(StrBytes::from_string(error.to_string())));
    let by_name =
        requested.topic_names.iter().map(|name| failed.clone().with_name(Some(name.clone())));
    let by_state = requested
        .topics
        .iter()
        .map(|topic| failed.clone().with_name(topic.name.clone()).with_topic_id(topic.topic_id));
    DeleteTopicsResponse::default().with_responses(by_name.chain(by_state).collect())
}
