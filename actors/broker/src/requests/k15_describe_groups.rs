//! DescribeGroups (key 15), versions 0–6: state, members and assignments.
//!
//! | version | added |
//! |---|---|
//! | 1 | throttle time |
//! | 3 | authorized operations (KIP-430) |
//! | 4 | static members (KIP-345) |
//! | 5 | flexible |
//! | 6 | GROUP_ID_NOT_FOUND and error messages (KIP-1043) |

use std::sync::Arc;

use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashSet;

use super::{Request, group_call};

/// Queries the coordinator of each group. Kafka repeats the description of a group that is named
/// again; here it appears once, since clients look groups up by id.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeGroupsRequest>() else { return };
    let mut seen = HashSet::default();
    body.groups.retain(|group| seen.insert(group.clone()));
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: DescribeGroupsRequest) {
    let calls = body.groups.iter().map(|id| group::Request::Describe(Arc::from(id.as_str())));
    let Some((request, responses)) = group_call::query_each(request, calls).await else { return };
    let groups = responses.filter_map(|response| {
        let Response::Describe(mut group) = response else { return None };
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                request.authorized_operations(Resource::group(&group.group_id));
        }
        Some(group)
    });
    let response = DescribeGroupsResponse::default().with_groups(groups.collect());
    request.respond(&response);
}
