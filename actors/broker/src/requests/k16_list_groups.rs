//! ListGroups (key 16), versions 0–5: the groups of this broker's coordinators.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | flexible |
//! | 4 | states, and a filter on them (KIP-518) |
//! | 5 | types, and a filter on them (KIP-848) |

use kafka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_runtime::ReplyPort;
use uuid::Uuid;

use super::{Request, group_call};
use crate::group::{GroupsHandle, merge_listings};
use crate::node::Node;

/// Queries every coordinator on this broker.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ListGroupsRequest>() else { return };
    ottla_runtime::spawn(serve(
        request,
        group::Request::list(&body.states_filter, &body.types_filter),
    ));
}

async fn serve(request: Request, call: group::Request) {
    let caller = group_call::caller(&request, Uuid::nil());
    let send = |node: &Node, index, reply: ReplyPort<Option<Response>>| {
        let done = |response| reply.send(Some(response));
        node.groups.call_index(index, caller.clone(), call.clone(), done);
    };
    let indexes = GroupsHandle::indexes_to_list(&request.node.image.load(), request.node.broker_id);
    let listed = request.fan_out(indexes, group_call::response_memory, send).await;
    let Some((request, responses)) = listed else { return };
    let response = ListGroupsResponse::default();
    let response = match merge_listings(responses) {
        Ok(mut groups) => {
            if !request.is_authorized(Resource::CLUSTER) {
                groups.retain(|group| request.is_authorized(Resource::group(&group.group_id)));
            }
            response.with_groups(groups)
        }
        Err(error) => response.with_error_code(error.code()),
    };
    request.respond(&response);
}
