//! ConsumerGroupHeartbeat (key 68), versions 0–1: membership in a consumer group (KIP-848).
//!
//! | version | added |
//! |---|---|
//! | 1 | subscription by pattern; the client chooses its member id (KIP-1082) |

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{self, Response, TopicFilter};
use ottla_metadata::acl::{Operation, Resource, Subject};
use ottla_runtime::new_id;
use uuid::Uuid;

use super::{Request, group_call};
use crate::access::Attempt;

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ConsumerGroupHeartbeatRequest>() else { return };
    let refusal = |error: ResponseError| {
        ConsumerGroupHeartbeatResponse::default().with_error_code(error.code())
    };
    if let Some(reason) = group_call::why_disabled(&request.node, "consumer") {
        request.warn_once(format_args!("{reason}"));
        let message = Some(StrBytes::from_string(reason));
        return request
            .respond(&refusal(ResponseError::UnsupportedVersion).with_error_message(message));
    }
    if let Err(denied) = authorize_subscription(&request, &body) {
        return request.respond(&refusal(denied));
    }
    let fresh_id = if body.member_id.is_empty() { new_id() } else { Uuid::nil() };
    let group_id = body.group_id.clone();
    let what = group::Request::ConsumerHeartbeat(Box::new(body), describable_topics(&request));
    group_call::forward(request, &group_id, fresh_id, what, |reply, _| match reply {
        Response::ConsumerHeartbeat(response) => Some(response),
        _ => None,
    });
}

fn authorize_subscription(
    request: &Request,
    body: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ResponseError> {
    let Some(names) = &body.subscribed_topic_names else { return Ok(()) };
    // A denied group is reported before a denied topic.
    request.authorize(Resource::group(&body.group_id))?;
    names.iter().try_for_each(|name| request.authorize(Resource::topic(name)))
}

/// The topics that the client's pattern may match; `None` for all.
fn describable_topics(request: &Request) -> Option<TopicFilter> {
    if request.node.access.is_none() || request.is_from_node() {
        return None;
    }
    let (node, session) = (Arc::clone(&request.node), Arc::clone(&request.session));
    Some(TopicFilter(Arc::new(move |topic| {
        let subject = Subject { principal: session.principal(), host: session.acl_host() };
        let attempt =
            Attempt { subject, operation: Operation::Describe, resource: Resource::topic(topic) };
        node.access.as_ref().is_some_and(|it| it.decide(&node.image.load(), attempt).is_allowed())
    })))
}
