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

use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, consumer_group_describe_response as consumer,
};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashSet;
use ottla_wire::codec::text;
use ottla_wire::messages::consumer_protocol::{Assignment, Subscription, TopicPartitions};
use ottla_wire::messages::prefixed;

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
        let mut group = match response {
            Response::Describe(group) => group,
            Response::ConsumerDescribe(group) => as_classic_group(&request, group),
            _ => return None,
        };
        if body.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                request.authorized_operations(Resource::group(&group.group_id));
        }
        Some(group)
    });
    let response = DescribeGroupsResponse::default().with_groups(groups.collect());
    request.respond(&response);
}

/// Describes a consumer group in the terms of the classic protocol. The topics that the client may
/// not describe are left out, because clients fail the whole call for the error of one group.
fn as_classic_group(request: &Request, group: consumer::DescribedGroup) -> DescribedGroup {
    let state = match group.group_state.as_str() {
        "Assigning" => "PreparingRebalance",
        "Reconciling" => "CompletingRebalance",
        same => same,
    };
    let members = group.members.into_iter().map(|member| as_classic_member(request, member));
    DescribedGroup::default()
        .with_group_id(group.group_id)
        .with_group_state(text(state))
        .with_protocol_type(text("consumer"))
        .with_protocol_data(group.assignor_name)
        .with_members(members.collect())
}

fn as_classic_member(request: &Request, mut member: consumer::Member) -> DescribedGroupMember {
    let is_visible = |name: &str| request.is_authorized(Resource::topic(name));
    member.subscribed_topic_names.retain(|name| is_visible(name));
    member.assignment.topic_partitions.retain(|it| is_visible(&it.topic_name));
    let topics = member.subscribed_topic_names.iter().map(|name| name.as_str().into());
    let subscription = Subscription { topics: topics.collect(), ..Subscription::default() };
    let assigned = member.assignment.topic_partitions.into_iter().map(|it| TopicPartitions {
        topic: it.topic_name.as_str().into(),
        partitions: it.partitions,
    });
    let assignment = Assignment { assigned_partitions: Some(assigned.collect()), user_data: None };
    DescribedGroupMember::default()
        .with_member_id(member.member_id)
        .with_group_instance_id(member.instance_id)
        .with_client_id(member.client_id)
        .with_client_host(member.client_host)
        .with_member_metadata(prefixed::encode_value(
            Subscription::SCHEMA.version(0),
            &subscription,
        ))
        .with_member_assignment(prefixed::encode_value(Assignment::SCHEMA.version(0), &assignment))
}
