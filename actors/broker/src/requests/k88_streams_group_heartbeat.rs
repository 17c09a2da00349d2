//! StreamsGroupHeartbeat (key 88), versions 0–1: membership in a streams group (KIP-1071).
//!
//! | version | added |
//! |---|---|
//! | 1 | the acceptable recovery lag; the status about missing client tags |
//!
//! The internal topics that the coordinator misses are created here, with the rights and the quota
//! of the member.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::streams_group_heartbeat_request::TopicInfo;
use kafka_protocol::messages::{
    CreateTopicsRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{self, Response, topics_of_topology};
use ottla_metadata::acl::{Operation, Resource};
use ottla_metadata::{
    ApiError, MAX_PARTITIONS_PER_REQUEST, is_internal_topic, validate_topic_name,
};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::k19_create_topics::hide_unauthorized;
use super::throttling::Mutations;
use super::{Request, denied, group_call};

/// The least time before a member's next heartbeat tries a failed creation again.
const RETRY_MS: i32 = 1_000;

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<StreamsGroupHeartbeatRequest>() else { return };
    if let Err(error) = check(&request, &body) {
        let response = StreamsGroupHeartbeatResponse::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.map(StrBytes::from_string));
        return request.respond(&response);
    }
    let (group_id, caller) = (body.group_id.clone(), group_call::caller(&request, Uuid::nil()));
    let (call, (done, reply)) =
        (group::Request::StreamsHeartbeat(Box::new(body)), oneshot::channel());
    request.node.call_group(&group_id, caller, call, |response| _ = done.send(response));
    ottla_runtime::spawn(async move {
        let Ok(Response::StreamsHeartbeat(mut response, missing)) = reply.await else { return };
        if !missing.is_empty()
            && let Err(reason) = create(&request, missing).await
            && let Some(status) = response.status.as_mut().and_then(|all| all.last_mut())
        {
            let detail = format!("{}; {reason:.1000}", status.status_detail.as_str());
            request.warn_once(format_args!("streams group {:?}: {detail:?}", group_id.as_str()));
            status.status_detail = StrBytes::from_string(detail);
            response.heartbeat_interval_ms = response.heartbeat_interval_ms.max(RETRY_MS);
        }
        request.respond(&*response);
    });
}

fn check(request: &Request, body: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    if let Some(reason) = group_call::why_disabled(&request.node, "streams") {
        request.warn_once(format_args!("{reason}"));
        return Err(ApiError::new(ResponseError::UnsupportedVersion, reason));
    }
    request.authorize(Resource::group(&body.group_id)).map_err(denied::error)?;
    for name in body.topology.iter().flat_map(topics_of_topology) {
        if is_internal_topic(name) || validate_topic_name(name).is_err() {
            let text = format!("The topic name '{name:.300}' is invalid or reserved.");
            return Err(ApiError::new(ResponseError::StreamsInvalidTopology, text));
        }
        request.authorize(Resource::topic(name)).map_err(denied::error)?;
    }
    Ok(())
}

/// Creates as many of the topics as one request and the quota allow; later heartbeats do the rest.
async fn create(request: &Request, missing: Vec<TopicInfo>) -> Result<(), String> {
    if !request.may(Operation::Create, Resource::CLUSTER) {
        for name in missing.iter().map(|topic| topic.name.as_str()) {
            let allowed = request.check(Operation::Create, Resource::topic(name));
            allowed.map_err(|_| format!("the application has no right to create {name}"))?;
        }
    }
    let (mut mutations, mut total) = (Mutations::automatic(), 0);
    let admitted = missing.into_iter().take_while(|topic| {
        let partitions = usize::try_from(topic.partitions).unwrap_or(0);
        total += partitions;
        (total == partitions || total <= MAX_PARTITIONS_PER_REQUEST)
            && mutations.charge(request, &topic.name, partitions).is_ok()
    });
    let body = CreateTopicsRequest::default().with_topics(admitted.map(creatable).collect());
    if body.topics.is_empty() {
        return Err("their creation waits for the controller_mutation_rate quota".to_owned());
    }
    let outcome = request.node.controller.create_topics(body).await;
    let mut outcome = outcome.map_err(|error| format!("cannot create them: {error}"))?;
    request.requester().created(&outcome);
    outcome.topics.retain(|topic| topic.error_code != 0);
    mutations.refund(request, outcome.topics.iter().map(|topic| topic.name.as_str()));
    // Another member's heartbeat may have come first.
    let exists = ResponseError::TopicAlreadyExists.code();
    let Some(failed) = outcome.topics.iter_mut().find(|it| it.error_code != exists) else {
        return Ok(());
    };
    hide_unauthorized(request, failed);
    let reason = failed.error_message.as_deref().unwrap_or_default();
    Err(format!("cannot create {}: {reason}", failed.name.as_str()))
}

fn creatable(topic: TopicInfo) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .into_iter()
        .map(|it| CreatableTopicConfig::default().with_name(it.key).with_value(Some(it.value)));
    let replicas = if topic.replication_factor == 0 { -1 } else { topic.replication_factor };
    CreatableTopic::default()
        .with_name(topic.name)
        .with_num_partitions(topic.partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect())
}
