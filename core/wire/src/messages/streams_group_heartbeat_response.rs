//! The response of StreamsGroupHeartbeat (key 88).

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

pub use super::streams_group_heartbeat_request::{Endpoint, TaskIds};

crate::flexible_structs! {
    pub struct StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        member_id: StrBytes;
        member_epoch: i32;
        heartbeat_interval_ms: i32;
        acceptable_recovery_lag: i32;
        task_offset_interval_ms: i32;
        status: Option<Vec<Status>> = Some(Vec::default());
        active_tasks: Option<Vec<TaskIds>>;
        standby_tasks: Option<Vec<TaskIds>>;
        warmup_tasks: Option<Vec<TaskIds>>;
        endpoint_information_epoch: i32;
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>;
    }

    pub struct Status {
        status_code: i8;
        status_detail: StrBytes;
    }

    pub struct TopicPartition {
        topic: TopicName;
        partitions: Vec<i32>;
    }

    pub struct EndpointToPartitions {
        user_endpoint: Endpoint;
        active_partitions: Vec<TopicPartition>;
        standby_partitions: Vec<TopicPartition>;
    }
}
