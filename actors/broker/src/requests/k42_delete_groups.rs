//! DeleteGroups (key 42), versions 0–2: deletes empty groups and their offsets.
//!
//! | version | added |
//! |---|---|
//! | 2 | flexible |

use std::sync::Arc;

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_coordinator::group::{self, Response};
use ottla_runtime::Join;
use ottla_wire::base::HashSet;
use uuid::Uuid;

use super::{Request, group_call};

/// Calls the coordinator of each group. Responds once all tombstones are in the log.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DeleteGroupsRequest>() else { return };
    let mut seen = HashSet::default();
    body.groups_names.retain(|group| seen.insert(group.clone()));
    let caller = group_call::caller(&request, Uuid::nil());
    let node = Arc::clone(&request.node);
    let (count, asker) = (body.groups_names.len(), request.requester());
    let join = Join::new(count, move |replies: Vec<Option<DeletableGroupResult>>| {
        let results = replies.into_iter().flatten().collect();
        request.respond(&DeleteGroupsResponse::default().with_results(results));
    });
    for (index, group) in body.groups_names.into_iter().enumerate() {
        let join = Arc::clone(&join);
        let what = group::Request::Delete(Arc::from(group.as_str()));
        let result = DeletableGroupResult::default().with_group_id(group.clone());
        let (asker, name) = (asker.clone(), group.clone());
        node.call_group(&group, caller.clone(), what, move |reply| {
            let reply = match reply {
                Response::Delete(Ok(())) => {
                    asker.deleted_group(&name);
                    Some(result)
                }
                Response::Delete(Err(error)) => Some(result.with_error_code(error.code())),
                _ => None,
            };
            join.fill(index, reply);
        });
    }
}
