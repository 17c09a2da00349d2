//! Requests about groups and their offsets.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId, JoinGroupRequest,
    LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::shapes::{Elements, frame};

fn group() -> GroupId {
    StrBytes::from_static_str("g").into()
}

pub(super) fn offset_commit(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        OffsetCommitRequestTopic::default()
            .with_topic_id(topic.id)
            .with_name(topic.topic())
            .with_partitions(topic.each(OffsetCommitRequestPartition::default()))
    });
    frame(version, &OffsetCommitRequest::default().with_group_id(group()).with_topics(topics))
}

pub(super) fn offset_fetch(version: i16, elements: &Elements) -> Vec<u8> {
    let request = OffsetFetchRequest::default();
    if version < 8 {
        let topics = elements.map(|topic| {
            OffsetFetchRequestTopic::default()
                .with_name(topic.topic())
                .with_partition_indexes(topic.each(0))
        });
        return frame(version, &request.with_group_id(group()).with_topics(Some(topics)));
    }
    let topics = elements.map(|topic| {
        OffsetFetchRequestTopics::default()
            .with_topic_id(topic.id)
            .with_name(topic.topic())
            .with_partition_indexes(topic.each(0))
    });
    let one = OffsetFetchRequestGroup::default().with_group_id(group()).with_topics(Some(topics));
    frame(version, &request.with_groups(vec![one]))
}

pub(super) fn find_coordinator(version: i16, elements: &Elements) -> Vec<u8> {
    frame(version, &FindCoordinatorRequest::default().with_coordinator_keys(elements.texts()))
}

/// A JoinGroup that is rejected for its session timeout, since a successful join would wait for
/// other members.
pub(super) fn join(version: i16, elements: &Elements) -> Vec<u8> {
    let protocols = elements.map(|topic| {
        JoinGroupRequestProtocol::default().with_name(topic.text()).with_metadata(Bytes::new())
    });
    let request = JoinGroupRequest::default()
        .with_group_id(group())
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(protocols);
    frame(version, &request)
}

pub(super) fn leave(version: i16, elements: &Elements) -> Vec<u8> {
    let members = elements.map(|topic| MemberIdentity::default().with_member_id(topic.text()));
    frame(version, &LeaveGroupRequest::default().with_group_id(group()).with_members(members))
}

pub(super) fn sync(version: i16, elements: &Elements) -> Vec<u8> {
    let assignments =
        elements.map(|topic| SyncGroupRequestAssignment::default().with_member_id(topic.text()));
    let request = SyncGroupRequest::default().with_group_id(group());
    frame(version, &request.with_assignments(assignments))
}

pub(super) fn describe(version: i16, elements: &Elements) -> Vec<u8> {
    let groups = elements.map(|topic| topic.text().into());
    frame(version, &DescribeGroupsRequest::default().with_groups(groups))
}

pub(super) fn list(version: i16, elements: &Elements) -> Vec<u8> {
    frame(version, &ListGroupsRequest::default().with_states_filter(elements.texts()))
}

pub(super) fn delete(version: i16, elements: &Elements) -> Vec<u8> {
    let groups = elements.map(|topic| topic.text().into());
    frame(version, &DeleteGroupsRequest::default().with_groups_names(groups))
}

pub(super) fn offset_delete(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        OffsetDeleteRequestTopic::default()
            .with_name(topic.topic())
            .with_partitions(topic.each(OffsetDeleteRequestPartition::default()))
    });
    frame(version, &OffsetDeleteRequest::default().with_group_id(group()).with_topics(topics))
}
