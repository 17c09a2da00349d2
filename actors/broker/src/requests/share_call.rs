//! The call to the group coordinator behind the three requests about a share group's offsets.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_coordinator::group::{self, Response, ShareRequest, ShareResponse};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::TopicId;
use uuid::Uuid;

use super::{Request, group_call};
use crate::node::Node;

/// Checks the client's right to the group.
pub(super) fn admit(request: &Request, group: &str) -> Result<(), ResponseError> {
    request.authorize(Resource::group(group))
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
    match call(node, caller, group, what).await {
        Some(Response::Share(ShareResponse::Topics(topics))) => topics,
        _ => Err(ResponseError::NotCoordinator),
    }
}

/// Returns the partitions whose start offsets a mirror has set.
pub(super) async fn list_copied(
    request: &Request,
    group: &str,
) -> Result<BTreeMap<TopicId, BTreeSet<i32>>, ResponseError> {
    let caller = group_call::caller(request, Uuid::nil());
    match call(&request.node, caller, group, ShareRequest::ListCopied).await {
        Some(Response::Share(ShareResponse::Copied(partitions))) => Ok(partitions),
        Some(Response::Share(ShareResponse::Topics(Err(error)))) => Err(error),
        _ => Err(ResponseError::NotCoordinator),
    }
}

async fn call(
    node: &Node,
    caller: group::Caller,
    group: &str,
    what: ShareRequest,
) -> Option<Response> {
    let (reply, response) = ReplyPort::oneshot();
    let what = group::Request::Share(group.into(), what);
    node.call_group(group, caller, what, |response| reply.send(Some(response)));
    response.await
}
