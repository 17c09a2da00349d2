//! ShareGroupDescribe (key 77), version 1: the members of share groups (KIP-932).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{self, Response, ShareRequest, ShareResponse};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashSet;

use super::{Request, group_call};

const HIDDEN_TOPIC: &str = "The group consumes a topic that the client may not describe.";

/// Queries the coordinator of each group. A group that is named again appears once.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<ShareGroupDescribeRequest>() else { return };
    let mut seen = HashSet::default();
    body.group_ids.retain(|group| seen.insert(group.clone()));
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: ShareGroupDescribeRequest) {
    let ids = body.group_ids.iter();
    let calls = ids.map(|id| group::Request::Share(id.as_str().into(), ShareRequest::Describe));
    let Some((request, responses)) = group_call::query_each(request, calls).await else { return };
    let groups = responses.filter_map(|response| {
        let Response::Share(ShareResponse::Describe(mut group)) = response else { return None };
        let topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        let names: HashSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
        if names.into_iter().any(|name| request.authorize(Resource::topic(name)).is_err()) {
            group = DescribedGroup::default()
                .with_group_id(group.group_id)
                .with_error_code(ResponseError::TopicAuthorizationFailed.code())
                .with_error_message(Some(StrBytes::from_static_str(HIDDEN_TOPIC)));
        }
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                request.authorized_operations(Resource::group(&group.group_id));
        }
        Some(group)
    });
    let response = ShareGroupDescribeResponse::default().with_groups(groups.collect());
    request.respond(&response);
}
