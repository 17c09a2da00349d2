//! The response of DescribeShareGroupOffsets (key 90).

use bytes::Bytes;
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

crate::flexible_structs! {
    pub struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32;
        groups: Vec<DescribeShareGroupOffsetsResponseGroup>;
    }

    pub struct DescribeShareGroupOffsetsResponseGroup {
        group_id: GroupId;
        topics: Vec<DescribeShareGroupOffsetsResponseTopic>;
        error_code: i16;
        error_message: Option<StrBytes>;
        // On whose behalf dead letters are written, if the request asks for the state.
        dead_letter_owner: Bytes, tag 1041;
    }

    pub struct DescribeShareGroupOffsetsResponseTopic {
        topic_name: TopicName;
        topic_id: Uuid;
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition>;
    }

    pub struct DescribeShareGroupOffsetsResponsePartition {
        partition_index: i32;
        start_offset: i64;
        leader_epoch: i32;
        lag: i64 = -1, since 1;
        error_code: i16;
        error_message: Option<StrBytes>;
        // The encoded queue statistics, if the leader has any.
        statistics: Bytes, tag 1000;
        // The encoded ranges after the start offset, if the request asks for them.
        ranges: Bytes, tag 1041;
    }
}
