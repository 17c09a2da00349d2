//! The response of StreamsGroupDescribe (key 89).

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;

pub use super::streams_group_heartbeat_request::{
    Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo,
};

crate::flexible_structs! {
    pub struct StreamsGroupDescribeResponse {
        throttle_time_ms: i32;
        groups: Vec<DescribedGroup>;
    }

    pub struct Assignment {
        active_tasks: Vec<TaskIds>;
        standby_tasks: Vec<TaskIds>;
        warmup_tasks: Vec<TaskIds>;
    }

    pub struct DescribedGroup {
        error_code: i16;
        error_message: Option<StrBytes>;
        group_id: GroupId;
        group_state: StrBytes;
        group_epoch: i32;
        assignment_epoch: i32;
        topology: Option<Topology>;
        members: Vec<Member>;
        authorized_operations: i32 = i32::MIN;
    }

    pub struct Topology {
        epoch: i32;
        subtopologies: Option<Vec<Subtopology>>;
    }

    pub struct Member {
        member_id: StrBytes;
        member_epoch: i32;
        instance_id: Option<StrBytes>;
        rack_id: Option<StrBytes>;
        client_id: StrBytes;
        client_host: StrBytes;
        topology_epoch: i32;
        process_id: StrBytes;
        user_endpoint: Option<Endpoint>;
        client_tags: Vec<KeyValue>;
        task_offsets: Vec<TaskOffset>;
        task_end_offsets: Vec<TaskOffset>;
        assignment: Assignment;
        target_assignment: Assignment;
        is_classic: bool;
    }

    pub struct Subtopology {
        subtopology_id: StrBytes;
        source_topics: Vec<TopicName>;
        repartition_sink_topics: Vec<TopicName>;
        state_changelog_topics: Vec<TopicInfo>;
        repartition_source_topics: Vec<TopicInfo>;
    }
}
