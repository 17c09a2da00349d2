//! ConsumerGroupDescribe (key 69), versions 0–1: the members of consumer groups (KIP-848).
//!
//! | version | added |
//! |---|---|
//! | 1 | the protocol that each member uses (KIP-1099) |

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashSet;

use super::{Request, group_call};

/// Queries the coordinator of each group. A group that is named again appears once.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<ConsumerGroupDescribeRequest>() else { return };
    let mut seen = HashSet::default();
    body.group_ids.retain(|group| seen.insert(group.clone()));
    if let Some(reason) = group_call::why_disabled(&request.node, "consumer") {
        // Clients then fall back to DescribeGroups.
        let reason = StrBytes::from_string(reason);
        let refuse = |id| refusal(id, ResponseError::UnsupportedVersion, reason.clone());
        let groups = body.group_ids.into_iter().map(refuse).collect();
        return request.respond(&ConsumerGroupDescribeResponse::default().with_groups(groups));
    }
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: ConsumerGroupDescribeRequest) {
    let calls =
        body.group_ids.iter().map(|id| group::Request::ConsumerDescribe(Arc::from(id.as_str())));
    let Some((request, responses)) = group_call::query_each(request, calls).await else { return };
    let groups = responses.filter_map(|response| {
        let Response::ConsumerDescribe(mut group) = response else { return None };
        if has_hidden_topic(&request, &group) {
            let reason = "The group consumes a topic that the client may not describe.";
            let error = ResponseError::TopicAuthorizationFailed;
            return Some(refusal(group.group_id, error, StrBytes::from_static_str(reason)));
        }
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                request.authorized_operations(Resource::group(&group.group_id));
        }
        Some(group)
    });
    let response = ConsumerGroupDescribeResponse::default().with_groups(groups.collect());
    request.respond(&response);
}

fn has_hidden_topic(request: &Request, group: &DescribedGroup) -> bool {
    let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let names: HashSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    names.into_iter().any(|name| request.authorize(Resource::topic(name)).is_err())
}

fn refusal(id: GroupId, error: ResponseError, reason: StrBytes) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(id)
        .with_error_code(error.code())
        .with_error_message(Some(reason))
}
