//! ShareGroupHeartbeat (key 76), version 1: membership in a share group (KIP-932).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_coordinator::group::{self, Response, ShareRequest, ShareResponse};
use ottla_metadata::acl::Resource;
use uuid::Uuid;

use super::{Request, group_call};

/// Forwards the request to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ShareGroupHeartbeatRequest>() else { return };
    let refusal =
        |error: ResponseError| ShareGroupHeartbeatResponse::default().with_error_code(error.code());
    let id = body.group_id.clone();
    if let Some(names) = &body.subscribed_topic_names {
        let topics = names.iter().map(|name| Resource::topic(name));
        let allowed = [Resource::group(&id)]
            .into_iter()
            .chain(topics)
            .try_for_each(|it| request.authorize(it));
        if let Err(denied) = allowed {
            return request.respond(&refusal(denied));
        }
    }
    let what = group::Request::Share(id.as_str().into(), ShareRequest::Heartbeat(Box::new(body)));
    group_call::forward(request, &id, Uuid::nil(), what, |reply, _| match reply {
        Response::Share(ShareResponse::Heartbeat(response)) => Some(response),
        _ => None,
    });
}
