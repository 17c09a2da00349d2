//! Kafka's layouts of the records in `__consumer_offsets`. Tools print the names of these fields.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{TopicId, TopicName};
use ottla_wire::messages::field::{Explicit, Field};
use ottla_wire::messages::schema::{RecordType, Schema};

use super::modern::Keys;

pub(super) const LEGACY_OFFSET_KEY: i16 = 0;
pub(super) const OFFSET_KEY: i16 = 1;
/// The key type of a classic group's metadata.
pub const GROUP_KEY: i16 = 2;
/// The key type of the partition counts that Kafka 4.0 stored. It is only ever deleted.
const PARTITION_METADATA_KEY: i16 = 4;
/// The key type of the topics in which a share group has state.
pub(super) const TOPICS_KEY: i16 = 15;
/// The key type of a pattern's topics.
pub(super) const PATTERN_KEY: i16 = 16;
/// The key type of a streams group's topology.
pub(super) const TOPOLOGY_KEY: i16 = 23;

pub(super) const CONSUMER_KEYS: Keys = Keys {
    epoch: 3,
    member: 5,
    target_epoch: 6,
    target: 7,
    current: 8,
    others: &[PARTITION_METADATA_KEY, PATTERN_KEY],
};
pub(super) const SHARE_KEYS: Keys = Keys {
    epoch: 11,
    member: 10,
    target_epoch: 12,
    target: 13,
    current: 14,
    others: &[TOPICS_KEY],
};
pub(super) const STREAMS_KEYS: Keys = Keys {
    epoch: 17,
    member: 19,
    target_epoch: 20,
    target: 21,
    current: 22,
    others: &[TOPOLOGY_KEY],
};

pub(super) const OFFSET_VALUE: Schema =
    Schema { newest: 4, flexible: 4, ..Schema::classic(OffsetCommitValue::KIND) };
/// The layout of a classic group's metadata.
pub const GROUP_VALUE: Schema =
    Schema { newest: 4, flexible: 4, ..Schema::classic(ClassicGroupValue::KIND) };

/// The record types of `__consumer_offsets`.
pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::versioned::<OffsetCommitKey>(LEGACY_OFFSET_KEY, OFFSET_VALUE),
    RecordType::versioned::<OffsetCommitKey>(OFFSET_KEY, OFFSET_VALUE),
    RecordType::versioned::<ClassicGroupKey>(GROUP_KEY, GROUP_VALUE),
    RecordType::of::<GroupKey, ConsumerEpochValue>(CONSUMER_KEYS.epoch),
    RecordType::of::<MemberKey, ConsumerMemberValue>(CONSUMER_KEYS.member),
    RecordType::of::<GroupKey, TargetEpochValue>(CONSUMER_KEYS.target_epoch),
    RecordType::of::<MemberKey, TargetValue>(CONSUMER_KEYS.target),
    RecordType::of::<MemberKey, ConsumerCurrentValue>(CONSUMER_KEYS.current),
    RecordType::of::<PatternKey, PatternValue>(PATTERN_KEY),
    RecordType::of::<GroupKey, ShareEpochValue>(SHARE_KEYS.epoch),
    RecordType::of::<MemberKey, ShareMemberValue>(SHARE_KEYS.member),
    RecordType::of::<GroupKey, TargetEpochValue>(SHARE_KEYS.target_epoch),
    RecordType::of::<MemberKey, TargetValue>(SHARE_KEYS.target),
    RecordType::of::<MemberKey, ShareCurrentValue>(SHARE_KEYS.current),
    RecordType::of::<GroupKey, ShareTopicsValue>(TOPICS_KEY),
    RecordType::of::<GroupKey, StreamsEpochValue>(STREAMS_KEYS.epoch),
    RecordType::of::<MemberKey, StreamsMemberValue>(STREAMS_KEYS.member),
    RecordType::of::<GroupKey, TargetEpochValue>(STREAMS_KEYS.target_epoch),
    RecordType::of::<MemberKey, Assignment>(STREAMS_KEYS.target),
    RecordType::of::<MemberKey, StreamsCurrentValue>(STREAMS_KEYS.current),
    RecordType::of::<GroupKey, Topology>(TOPOLOGY_KEY),
];

// Offsets and classic groups.
ottla_wire::flexible_structs! {
    pub(super) struct OffsetCommitKey {
        group: Arc<str>;
        topic: TopicName;
        partition: i32;
    }

    pub(super) struct OffsetCommitValue {
        offset: i64;
        leader_epoch: i32 = -1, since 3;
        metadata: Arc<str>;
        commit_timestamp: i64;
        expire_timestamp: i64 = -1, since 1, until 1;
        topic_id: TopicId, tag 0;
    }

    pub(super) struct ClassicGroupKey {
        group: Arc<str>;
    }

    pub(super) struct ClassicGroupValue {
        protocol_type: Arc<str>;
        generation: i32;
        protocol: Option<Arc<str>>;
        leader: Option<Arc<str>>;
        current_state_timestamp: i64 = -1, since 2;
        members: Vec<ClassicGroupMember>;
    }

    pub(super) struct ClassicGroupMember {
        member_id: Arc<str>;
        group_instance_id: Option<Arc<str>>, since 3;
        client_id: Arc<str>;
        client_host: Arc<str>;
        rebalance_timeout: i32 = -1, since 1;
        session_timeout: i32;
        subscription: Bytes;
        assignment: Bytes;
    }
}

// What consumer, share and streams groups have in common.
ottla_wire::flexible_structs! {
    pub(super) struct GroupKey {
        group_id: Arc<str>;
    }

    pub(super) struct MemberKey {
        group_id: Arc<str>;
        member_id: Arc<str>;
    }

    pub(super) struct TargetEpochValue {
        assignment_epoch: i32;
        assignment_timestamp: Explicit<i64>, tag 0;
    }

    pub(super) struct TargetValue {
        topic_partitions: Vec<TopicPartitions>;
    }

    pub(super) struct TopicPartitions {
        topic_id: TopicId;
        partitions: Vec<i32>;
        /// Only in the current assignment of a consumer, since Kafka 4.3.
        assignment_epochs: Option<Vec<i32>>, tag 0;
    }
}

// Consumer groups.
ottla_wire::flexible_structs! {
    pub(super) struct ConsumerEpochValue {
        epoch: i32;
        metadata_hash: Explicit<i64>, tag 0;
    }

    pub(super) struct ConsumerMemberValue {
        instance_id: Option<Arc<str>>;
        rack_id: Option<Arc<str>>;
        client_id: Arc<str>;
        client_host: Arc<str>;
        subscribed_topic_names: Vec<TopicName>;
        subscribed_topic_regex: Option<Arc<str>>;
        rebalance_timeout_ms: i32;
        server_assignor: Option<Arc<str>>;
        /// Null must be written: without the tag, Kafka takes the member for a classic one.
        classic_member_metadata: Explicit<Option<ClassicMemberMetadata>>, tag 0;
    }

    pub(super) struct ClassicMemberMetadata {
        session_timeout_ms: i32;
        supported_protocols: Vec<ClassicProtocol>;
    }

    pub(super) struct ClassicProtocol {
        name: Arc<str>;
        metadata: Bytes;
    }

    pub(super) struct ConsumerCurrentValue {
        member_epoch: i32;
        previous_member_epoch: i32;
        state: i8;
        assigned_partitions: Vec<TopicPartitions>;
        partitions_pending_revocation: Vec<TopicPartitions>;
    }

    pub(super) struct PatternKey {
        group_id: Arc<str>;
        regular_expression: Arc<str>;
    }

    pub(super) struct PatternValue {
        topics: Vec<TopicName>;
        version: i64;
        timestamp: i64;
    }
}

// Share groups.
ottla_wire::flexible_structs! {
    pub(super) struct ShareEpochValue {
        epoch: i32;
        metadata_hash: i64;
    }

    pub(super) struct ShareMemberValue {
        rack_id: Option<Arc<str>>;
        client_id: Arc<str>;
        client_host: Arc<str>;
        subscribed_topic_names: Vec<TopicName>;
    }

    pub(super) struct ShareCurrentValue {
        member_epoch: i32;
        previous_member_epoch: i32;
        state: i8;
        assigned_partitions: Vec<TopicPartitions>;
    }

    pub(super) struct ShareTopicsValue {
        initializing_topics: Vec<ShareTopic>;
        initialized_topics: Vec<ShareTopic>;
        deleting_topics: Vec<DeletingTopic>;
    }

    pub(super) struct ShareTopic {
        topic_id: TopicId;
        topic_name: TopicName;
        partitions: Vec<i32>;
        copied_partitions: Vec<i32>, tag 10_000;
    }

    pub(super) struct DeletingTopic {
        topic_id: TopicId;
        topic_name: TopicName;
    }
}

// Streams groups. The structs that messages have too are encoded as in their version 0.
ottla_wire::flexible_structs! {
    pub(super) struct StreamsEpochValue {
        epoch: i32;
        metadata_hash: i64;
        validated_topology_epoch: i32 = -1, tag 0;
        last_assignment_configs: Option<Vec<KeyValue>>, tag 1;
    }

    pub(super) struct StreamsMemberValue {
        instance_id: Option<Arc<str>>;
        rack_id: Option<Arc<str>>;
        client_id: Arc<str>;
        client_host: Arc<str>;
        rebalance_timeout_ms: i32;
        topology_epoch: i32;
        process_id: StrBytes;
        user_endpoint: Option<Endpoint>;
        client_tags: Vec<KeyValue>;
    }

    pub(super) struct StreamsCurrentValue {
        member_epoch: i32;
        previous_member_epoch: i32;
        state: i8;
        active_tasks: Vec<HeldTasks>;
        standby_tasks: Vec<HeldTasks>;
        warmup_tasks: Vec<HeldTasks>;
        active_tasks_pending_revocation: Vec<HeldTasks>;
        standby_tasks_pending_revocation: Vec<HeldTasks>;
        warmup_tasks_pending_revocation: Vec<HeldTasks>;
    }

    pub(super) struct HeldTasks {
        subtopology_id: StrBytes;
        partitions: Vec<i32>;
        assignment_epochs: Option<Vec<i32>>, tag 0;
    }

    pub(super) struct Assignment {
        active_tasks: Vec<TaskIds>;
        standby_tasks: Vec<TaskIds>;
        warmup_tasks: Vec<TaskIds>;
    }

    pub(super) struct TaskIds {
        subtopology_id: StrBytes;
        partitions: Vec<i32>;
    }

    pub(super) struct Endpoint {
        host: StrBytes;
        port: u16;
    }

    pub(super) struct KeyValue {
        key: StrBytes;
        value: StrBytes;
    }

    pub(super) struct Topology {
        epoch: i32;
        subtopologies: Vec<Subtopology>;
    }

    pub(super) struct Subtopology {
        subtopology_id: StrBytes;
        source_topics: Vec<StrBytes>;
        source_topic_regex: Vec<StrBytes>;
        state_changelog_topics: Vec<TopicInfo>;
        repartition_sink_topics: Vec<StrBytes>;
        repartition_source_topics: Vec<TopicInfo>;
        copartition_groups: Vec<CopartitionGroup>;
    }

    pub(super) struct TopicInfo {
        name: StrBytes;
        partitions: i32;
        replication_factor: i16;
        topic_configs: Vec<KeyValue>;
    }

    pub(super) struct CopartitionGroup {
        source_topics: Vec<i16>;
        source_topic_regex: Vec<i16>;
        repartition_source_topics: Vec<i16>;
    }
}
