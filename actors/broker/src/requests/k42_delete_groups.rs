//! DeleteGroups (key 42), versions 0–3: deletes empty groups and their offsets.
//!
//! | version | added |
//! |---|---|
//! | 2 | flexible |
//! | 3 | an error message, which only a plug-in for topology descriptions causes (KIP-1331) |

use std::sync::Arc;

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use ottla_wire::base::HashSet;
use uuid::Uuid;

use super::{Request, group_call};
use crate::node::Node;

/// Calls the coordinator of each group. Responds once all tombstones are in the log.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DeleteGroupsRequest>() else { return };
    let mut seen = HashSet::default();
    body.groups_names.retain(|group| seen.insert(group.clone()));
    ottla_runtime::spawn(serve(request, body.groups_names));
}

async fn serve(request: Request, mut groups: Vec<GroupId>) {
    let mut denied = Vec::new();
    groups.retain(|group| {
        let Err(error) = request.authorize(Resource::group(group)) else { return true };
        let result = DeletableGroupResult::default().with_group_id(group.clone());
        denied.push(result.with_error_code(error.code()));
        false
    });
    let (caller, requester) = (group_call::caller(&request, Uuid::nil()), request.requester());
    let send = |node: &Node, group: GroupId, reply: ReplyPort<Option<DeletableGroupResult>>| {
        let what = group::Request::Delete(Arc::from(group.as_str()));
        let result = DeletableGroupResult::default().with_group_id(group.clone());
        let requester = requester.clone();
        node.call_group(&group, caller.clone(), what, move |response| {
            reply.send(match response {
                Response::Delete(Ok(())) => {
                    requester.deleted_group(&result.group_id);
                    Some(result)
                }
                Response::Delete(Err(error)) => Some(result.with_error_code(error.code())),
                _ => None,
            });
        });
    };
    // The results need no more memory (`|_| 0`): it was reserved before the handler ran, in
    // proportion to the request's size.
    let Some((request, results)) = request.fan_out(groups, |_| 0, send).await else { return };
    let results = results.into_iter().flatten().chain(denied).collect();
    request.respond(&DeleteGroupsResponse::default().with_results(results));
}
