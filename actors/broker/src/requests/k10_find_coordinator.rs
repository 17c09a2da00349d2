//! FindCoordinator (key 10), versions 0–6: the coordinator of a group, transaction or share state.
//!
//! | version | added |
//! |---|---|
//! | 1 | key types; throttle time; error message |
//! | 3 | flexible |
//! | 4 | several keys (KIP-699) |
//! | 6 | share groups (KIP-932) |
//!
//! The first request creates the coordinator's topic and gets its response once the topic exists.
//!
//! A coordinator that will be ready soon is reported as "not available", which clients retry. One
//! that will never exist gets a non-retriable error with the reason.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::acl::Resource;
use ottla_metadata::{
    ApiError, BrokerEndpoint, CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use ottla_wire::codec::reason;

use super::{Request, advertise};
use crate::coordinator::coordinator_of;

/// The first version whose request has several keys.
const BATCHED: i16 = 4;

/// The first version whose response has an error message.
const WITH_MESSAGE: i16 = 1;

/// The first version that allows share partition keys.
const SHARE: i16 = 6;

/// The node id in an error response.
const NO_NODE: i32 = -1;

/// Looks up the coordinators, creating their topic first if necessary.
pub(crate) fn handle(request: Request) {
    request.after_failover(look_up);
}

/// The key type of groups; 1 is transactions, 2 is share partitions.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE_PARTITION: i8 = 2;

fn look_up(mut request: Request) {
    let Ok(body) = request.decode::<FindCoordinatorRequest>() else { return };
    let keys = match request.header.version {
        BATCHED.. => &body.coordinator_keys[..],
        _ => std::slice::from_ref(&body.key),
    };
    let is_denied = |key: &StrBytes| {
        resource(body.key_type, key).is_some_and(|resource| !request.is_authorized(resource))
    };
    if request.node.access.is_some() && keys.iter().all(is_denied) {
        // A client without rights must not create the coordinator's topic.
        return reject(request, &body, ApiError::bare(ResponseError::CoordinatorNotAvailable));
    }
    let refusal = match body.key_type {
        GROUP => return create_and_find(request, body, CONSUMER_OFFSETS),
        TRANSACTION => return create_and_find(request, body, TRANSACTION_STATE),
        SHARE_PARTITION if request.header.version >= SHARE => {
            if keys.iter().any(|key| is_share_key(key)) {
                return create_and_find(request, body, SHARE_GROUP_STATE);
            }
            ApiError::new(ResponseError::InvalidRequest, "expected group:topicId:partition")
        }
        SHARE_PARTITION => ApiError::new(ResponseError::InvalidRequest, ""),
        _ => ApiError::new(ResponseError::InvalidRequest, INVALID_REQUEST),
    };
    reject(request, &body, refusal);
}

/// The resource that protects a key; `None` for an unknown key type.
fn resource(key_type: i8, key: &str) -> Option<Resource<'_>> {
    match key_type {
        GROUP => Some(Resource::group(key)),
        TRANSACTION => Some(Resource::transactional_id(key)),
        SHARE_PARTITION => Some(Resource::CLUSTER),
        _ => None,
    }
}

fn create_and_find(request: Request, body: FindCoordinatorRequest, topic: &'static str) {
    if request.node.image.load().topic(topic).is_some() {
        return find_and_respond(request, &body, topic);
    }
    ottla_runtime::spawn(async move {
        match request.node.controller.create_internal_topic(topic).await {
            Err(refusal) if !refusal.code.is_retriable() => reject(request, &body, refusal),
            _ => find_and_respond(request, &body, topic),
        }
    });
}

fn find_and_respond(request: Request, body: &FindCoordinatorRequest, topic: &str) {
    let image = request.node.image.load_full();
    let (node, peer) = (Arc::clone(&request.node), request.peer);
    let listener = Arc::clone(&request.session.listener);
    respond(request, body, "", |key| {
        if topic == SHARE_GROUP_STATE && !is_share_key(key) {
            return Err(ResponseError::InvalidRequest);
        }
        let unavailable = ResponseError::CoordinatorNotAvailable;
        let leader = coordinator_of(&image, topic, key).ok_or(unavailable)?;
        let endpoint = image.broker(leader).and_then(|it| it.endpoint(&listener.name));
        let endpoint = endpoint.ok_or(unavailable)?;
        let host = advertise::host(&node, peer, leader, endpoint).to_owned();
        Ok((leader.0, BrokerEndpoint { host, ..endpoint.clone() }))
    });
}

/// Responds with the same error for every key.
fn reject(request: Request, body: &FindCoordinatorRequest, refusal: ApiError) {
    let message = refusal.message.unwrap_or_default();
    respond(request, body, &message, |_| Err(refusal.code));
}

/// Responds for each key, with `message` for those without a coordinator.
fn respond(
    request: Request,
    body: &FindCoordinatorRequest,
    message: &str,
    find: impl Fn(&str) -> Found,
) {
    let version = request.header.version;
    let look_up = |key: &StrBytes| match resource(body.key_type, key)
        .map_or(Ok(()), |it| request.authorize(it))
    {
        Ok(()) => (coordinator(key, find(key)), message.to_owned()),
        Err(denied) => (coordinator(key, Err(denied)), reason(denied).into_owned()),
    };
    let response = if version >= BATCHED {
        let found = body.coordinator_keys.iter().map(look_up).map(|(found, message)| {
            let text = if found.error_code == 0 { String::new() } else { message };
            found.with_error_message(Some(StrBytes::from_string(text)))
        });
        FindCoordinatorResponse::default().with_coordinators(found.collect())
    } else {
        let (found, message) = look_up(&body.key);
        single(found, version, &message)
    };
    request.respond(&response);
}

/// A coordinator's broker id and endpoint, or an error.
type Found = Result<(i32, BrokerEndpoint), ResponseError>;

/// Whether `key` has the form `group:topicId:partition` of Kafka's `SharePartitionKey`.
fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    let partition = parts.next().is_some_and(|part| part.parse::<i32>().is_ok_and(|n| n >= 0));
    let topic = parts.next().is_some_and(|part| part.len() == 22);
    partition && topic && parts.next().is_some_and(|group| !group.is_empty())
}

fn coordinator(key: &StrBytes, found: Found) -> Coordinator {
    let answer = Coordinator::default().with_key(key.clone());
    match found {
        Ok((node, endpoint)) => answer
            .with_node_id(BrokerId(node))
            .with_host(StrBytes::from_string(endpoint.host))
            .with_port(i32::from(endpoint.port)),
        Err(error) => {
            answer.with_node_id(BrokerId(NO_NODE)).with_port(-1).with_error_code(error.code())
        }
    }
}

/// Builds the single-key response of older versions. On success the error message is "NONE", the
/// name of error code 0, as in Kafka.
fn single(found: Coordinator, version: i16, message: &str) -> FindCoordinatorResponse {
    let message = match ResponseError::try_from_code(found.error_code) {
        None => "NONE",
        Some(ResponseError::InvalidRequest) => INVALID_REQUEST,
        Some(ResponseError::CoordinatorNotAvailable) if message.is_empty() => {
            "coordinator not available; try again"
        }
        Some(_) => message,
    };
    let message = StrBytes::from_string(message.to_owned());
    let message = if version >= WITH_MESSAGE { Some(message) } else { Some(StrBytes::default()) };
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

const INVALID_REQUEST: &str = "unknown coordinator key type";
