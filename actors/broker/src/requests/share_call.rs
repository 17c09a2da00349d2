//! The call to the group coordinator behind the three requests about a share group's offsets.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_coordinator::group::{self, Response, ShareRequest, ShareResponse};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicId;
use uuid::Uuid;

use super::{Request, group_call};
use crate::node::Node;

/// Checks the client's right to the group, and the metadata level.
pub(super) fn admit(request: &Request, group: &str) -> Result<(), ResponseError> {
    request.authorize(Resource::group(group))?;
    request.node.image.load().require_group_protocols().map_err(|error| error.code)
}

/// Returns the topics whose state was listed, reset or deleted.
pub(super) async fn ask(
    request: &Request,
    group: &str,
    what: ShareRequest,
) -> Result<BTreeSet<TopicId>, ResponseError> {
    ask_as(&request.node, group_call::caller(request, Uuid::nil()), group, what).await
}

/// Like [`ask`], without a client's request.
pub(super) async fn ask_as(
    node: &Node,
    caller: group::Caller,
    group: &str,
    what: ShareRequest,
) -> Result<BTreeSet<TopicId>, ResponseError> {
    let (reply, response) = ReplyPort::oneshot();
    let what = group::Request::Share(group.into(), what);
    node.call_group(group, caller, what, |response| reply.send(Some(response)));
    match response.await {
        Some(Response::Share(ShareResponse::Topics(topics))) => topics,
        _ => Err(ResponseError::NotCoordinator),
    }
}
