//! The request of DescribeShareGroupOffsets (key 90).

use kafka_protocol::messages::{GroupId, TopicName};

crate::flexible_structs! {
    pub struct DescribeShareGroupOffsetsRequest {
        groups: Vec<DescribeShareGroupOffsetsRequestGroup>;
        // Set by a broker that asks the leader of the partitions.
        is_forwarded: bool, tag 1000;
        // Set by a broker that needs only the group's topics, and must not load its partitions.
        only_topics: bool, tag 1001;
        // Set by a mirror, which asks for the start offsets that it has set itself.
        only_copied: bool, tag 1040;
        // Set by a mirror, which also copies the ranges and the owner of the dead letters.
        with_state: bool, tag 1041;
    }

    pub struct DescribeShareGroupOffsetsRequestGroup {
        group_id: GroupId;
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> = Some(Vec::default());
    }

    pub struct DescribeShareGroupOffsetsRequestTopic {
        topic_name: TopicName;
        partitions: Vec<i32>;
    }
}
