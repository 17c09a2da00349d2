//! Describes consumer (KIP-848), share and streams groups, each of which has its own request.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ShareGroupDescribeRequest,
    consumer_group_describe_response as consumer, share_group_describe_response as share,
};
use ottla_coordinator::group::GroupType;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::messages::{
    StreamsGroupDescribeRequest, streams_group_describe_response as streams,
};

use super::{EngineError, Group, GroupDescription, GroupMemberDescription};

impl Group {
    /// Describes a group that is not a classic one; `None` if there is none.
    pub(super) async fn describe_other_types(
        &self,
    ) -> Result<Option<GroupDescription>, EngineError> {
        if !self.shared().node()?.image.load().supports_group_protocols() {
            return Ok(None);
        }
        for kind in [GroupType::Consumer, GroupType::Share, GroupType::Streams] {
            let absent = [ResponseError::GroupIdNotFound, ResponseError::UnsupportedVersion];
            let group = match self.describe_as(kind).await {
                Err(error) if absent.contains(&error.code()) => continue,
                result => result?,
            };
            for topic in group.members.iter().flat_map(|member| member.assignment.keys()) {
                self.shared().check(Operation::Describe, Resource::topic(topic))?;
            }
            return Ok(Some(group));
        }
        Ok(None)
    }

    async fn describe_as(&self, kind: GroupType) -> Result<GroupDescription, EngineError> {
        use Operation::Describe;
        let ids = vec![self.wire_id()];
        let found = match kind {
            GroupType::Classic => return self.describe_classic().await,
            GroupType::Consumer => {
                let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
                let response =
                    self.ask(Describe, request, |it| Some(it.groups.first()?.error_code));
                response.await?.groups.first().map(|it| (it.error_code, of_consumers(it)))
            }
            GroupType::Share => {
                let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
                let response =
                    self.ask(Describe, request, |it| Some(it.groups.first()?.error_code));
                response.await?.groups.first().map(|it| (it.error_code, of_share(it)))
            }
            GroupType::Streams => {
                let request = StreamsGroupDescribeRequest::default().with_group_ids(ids);
                let response =
                    self.ask(Describe, request, |it| Some(it.groups.first()?.error_code));
                response.await?.groups.first().map(|it| (it.error_code, of_streams(it)))
            }
        };
        let (code, group) = found.ok_or_else(EngineError::unexpected)?;
        EngineError::check(code, None).map(|()| group)
    }
}

fn of_consumers(group: &consumer::DescribedGroup) -> GroupDescription {
    let members = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        GroupMemberDescription {
            id: member.member_id.to_string(),
            instance_id: member.instance_id.as_ref().map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment: topics
                .map(|it| (it.topic_name.to_string(), it.partitions.clone()))
                .collect(),
        }
    });
    described(GroupType::Consumer, &group.group_state, &group.assignor_name, members.collect())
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
