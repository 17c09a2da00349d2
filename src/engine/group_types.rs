//! Describes share and streams groups, for which the admin client has no call.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ShareGroupDescribeRequest, StreamsGroupDescribeRequest, share_group_describe_response as share,
    streams_group_describe_response as streams,
};
use kafka_protocol::protocol::Request;
use ottla_client::{Admin, Route};
use ottla_coordinator::group::GroupType;

use super::{EngineError, Group, GroupDescription, GroupMemberDescription};

impl Group {
    /// Describes a share or streams group; `None` if there is none.
    pub(super) async fn describe_other_types(
        &self,
    ) -> Result<Option<GroupDescription>, EngineError> {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![self.wire_id()]);
        if let Some(found) = self.ask(request, |it| Some(it.groups.first()?.error_code)).await? {
            return Ok(found.groups.first().map(of_share));
        }
        let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![self.wire_id()]);
        let found = self.ask(request, |it| Some(it.groups.first()?.error_code)).await?;
        Ok(found.and_then(|it| it.groups.first().map(of_streams)))
    }

    /// Sends the request for one type of group; `None` if this is not such a group.
    async fn ask<R>(
        &self,
        request: R,
        code: fn(&R::Response) -> Option<i16>,
    ) -> Result<Option<R::Response>, EngineError>
    where
        R: Request<Response: Send + 'static> + Clone + Send + 'static,
    {
        let code = move |it: &R::Response| code(it).unwrap_or(0);
        let (route, build) = (Route::Coordinator(self.id().to_owned()), move |_| request.clone());
        let send = |it: Admin| async move { it.request_with(route, i16::MAX, build, code).await };
        let response = self.shared().at_coordinator(send).await;
        let absent = [ResponseError::GroupIdNotFound, ResponseError::UnsupportedVersion];
        match response.and_then(|it| EngineError::check(code(&it), None).map(|()| it)) {
            Err(error) if absent.contains(&error.code()) => Ok(None),
            result => result.map(Some),
        }
    }
}

fn of_share(group: &share::DescribedGroup) -> GroupDescription {
    let members = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        GroupMemberDescription {
            id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment: topics
                .map(|it| (it.topic_name.to_string(), it.partitions.clone()))
                .collect(),
        }
    });
    described(GroupType::Share, &group.group_state, &group.assignor_name, members.collect())
}

/// A member's assignment is the input partitions of its active tasks.
fn of_streams(group: &streams::DescribedGroup) -> GroupDescription {
    let members = group.members.iter().map(|member| {
        let mut assignment = BTreeMap::new();
        for part in group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten()) {
            let mut tasks = member.assignment.active_tasks.iter();
            let Some(own) = tasks.find(|it| it.subtopology_id == part.subtopology_id) else {
                continue;
            };
            let internal = part.repartition_source_topics.iter().map(|it| it.name.to_string());
            let topics = part.source_topics.iter().map(|it| it.to_string()).chain(internal);
            assignment.extend(topics.map(|topic| (topic, own.partitions.clone())));
        }
        GroupMemberDescription {
            id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment,
        }
    });
    described(GroupType::Streams, &group.group_state, "", members.collect())
}

fn described(
    kind: GroupType,
    state: &str,
    assignor: &str,
    members: Vec<GroupMemberDescription>,
) -> GroupDescription {
    let protocol_type = kind.name().to_ascii_lowercase();
    GroupDescription { state: state.into(), protocol_type, protocol: assignor.into(), members }
}
