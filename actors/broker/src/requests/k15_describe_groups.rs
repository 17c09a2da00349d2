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
use ottla_wire::base::HashSet;

use super::{Request, group_call};

/// The operations on a group, as bits of Kafka's `AclOperation` codes: read 3, delete 6, describe
/// 8, describe configs 10, alter configs 11. Without an authorizer, all are allowed.
const ALL_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// Queries the coordinator of each group. Kafka repeats the description of a group that is named
/// again; here it appears once, since clients look groups up by id.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeGroupsRequest>() else { return };
    let mut seen = HashSet::default();
    body.groups.retain(|group| seen.insert(group.clone()));
    actix_rt::spawn(serve(request, body));
}

async fn serve(request: Request, body: DescribeGroupsRequest) {
    let calls = body.groups.iter().map(|id| group::Request::Describe(Arc::from(id.as_str())));
    let Some((request, responses)) = group_call::query_each(request, calls).await else { return };
    let groups = responses.filter_map(|response| {
        let Response::Describe(mut group) = response else { return None };
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations = ALL_OPERATIONS;
        }
        Some(group)
    });
    request.respond(&DescribeGroupsResponse::default().with_groups(groups.collect()));
}
