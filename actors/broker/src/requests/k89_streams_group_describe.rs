//! StreamsGroupDescribe (key 89), versions 0–1: the topology and members of a group (KIP-1071).
//!
//! | version | added |
//! |---|---|
//! | 1 | the assignor (KIP-1357); the topology's description, which is never stored (KIP-1331) |

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashSet;

use super::{Request, group_call};

/// The status of a topology description that was asked for and does not exist.
const NOT_STORED: i8 = 1;

/// Queries the coordinator of each group. A group that is named again appears once.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<StreamsGroupDescribeRequest>() else { return };
    let mut seen = HashSet::default();
    body.group_ids.retain(|group| seen.insert(group.clone()));
    if let Some(reason) = group_call::why_disabled(&request.node, "streams") {
        let reason = StrBytes::from_string(reason);
        let refuse = |id| refusal(id, ResponseError::UnsupportedVersion, reason.clone());
        let groups = body.group_ids.into_iter().map(refuse).collect();
        return request.respond(&StreamsGroupDescribeResponse::default().with_groups(groups));
    }
    ottla_runtime::spawn(serve(request, body));
}

async fn serve(request: Request, body: StreamsGroupDescribeRequest) {
    let calls =
        body.group_ids.iter().map(|id| group::Request::StreamsDescribe(Arc::from(id.as_str())));
    let Some((request, responses)) = group_call::query_each(request, calls).await else { return };
    let groups = responses.filter_map(|response| {
        let Response::StreamsDescribe(mut group) = response else { return None };
        if has_hidden_topic(&request, &group) {
            let reason = "The topology has a topic that the client may not describe.";
            let error = ResponseError::TopicAuthorizationFailed;
            return Some(refusal(group.group_id, error, StrBytes::from_static_str(reason)));
        }
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                request.authorized_operations(Resource::group(&group.group_id));
        }
        if body.include_topology_description && group.error_code == 0 {
            group.topology_description_status = NOT_STORED;
        }
        Some(group)
    });
    let response = StreamsGroupDescribeResponse::default().with_groups(groups.collect());
    request.respond(&response);
}

fn has_hidden_topic(request: &Request, group: &DescribedGroup) -> bool {
    let subtopologies = group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
    let mut names = subtopologies.flat_map(|sub| {
        let internal = sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics);
        internal.map(|it| &it.name).chain(&sub.source_topics).chain(&sub.repartition_sink_topics)
    });
    names.any(|name| request.authorize(Resource::topic(name)).is_err())
}

fn refusal(id: GroupId, error: ResponseError, reason: StrBytes) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(id)
        .with_error_code(error.code())
        .with_error_message(Some(reason))
}
