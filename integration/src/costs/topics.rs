//! Requests about topics, their partitions, and settings.

use bytes::Bytes;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest as ProducersTopic;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource as ChangedResource, AlterableConfig,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterConfigsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, DescribeConfigsRequest, DescribeLogDirsRequest, DescribeProducersRequest,
    DescribeTopicPartitionsRequest, FetchRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, ListOffsetsRequest, MetadataRequest, OffsetForLeaderEpochRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression};

use super::shapes::{Elements, frame};
use crate::raw::{batch, now_ms};

/// Kafka's resource type codes for settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

pub(super) fn produce(version: i16, elements: &Elements) -> Vec<u8> {
    with_records(version, elements, &batch(None, &[Bytes::from_static(b"v")]))
}

/// A compressed batch of many records, all with timestamps too far in the future.
pub(super) fn produce_late(version: i16, elements: &Elements) -> Vec<u8> {
    let mut late = BatchBuilder::new();
    for _ in 0..2_000 {
        late.push(now_ms() + 86_400_000, None, None, &[]);
    }
    // Use gzip, since zstd requires Produce version 7 and older versions are measured too.
    let records = late.build(Offset::ZERO, LeaderEpoch::NONE, Compression::Gzip);
    with_records(version, elements, &records)
}

fn with_records(version: i16, elements: &Elements, records: &Bytes) -> Vec<u8> {
    let partition = PartitionProduceData::default().with_records(Some(records.clone()));
    let topics = elements.map(|topic| {
        let data = TopicProduceData::default().with_partition_data(topic.each(partition.clone()));
        if version >= 13 { data.with_topic_id(topic.id) } else { data.with_name(topic.topic()) }
    });
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(5_000);
    frame(version, &request.with_topic_data(topics))
}

pub(super) fn fetch(version: i16, elements: &Elements) -> Vec<u8> {
    let partition = FetchPartition::default().with_partition_max_bytes(1);
    let topics = elements.map(|topic| {
        let data = FetchTopic::default().with_partitions(topic.each(partition.clone()));
        if version >= 13 { data.with_topic_id(topic.id) } else { data.with_topic(topic.topic()) }
    });
    frame(version, &FetchRequest::default().with_max_bytes(1).with_topics(topics))
}

pub(super) fn list_offsets(version: i16, elements: &Elements) -> Vec<u8> {
    let partition = ListOffsetsPartition::default().with_timestamp(1);
    let topics = elements.map(|topic| {
        ListOffsetsTopic::default()
            .with_name(topic.topic())
            .with_partitions(topic.each(partition.clone()))
    });
    frame(version, &ListOffsetsRequest::default().with_topics(topics))
}

pub(super) fn metadata(version: i16, elements: &Elements) -> Vec<u8> {
    let topics =
        elements.map(|topic| MetadataRequestTopic::default().with_name(Some(topic.topic())));
    let request = MetadataRequest::default().with_topics(Some(topics));
    // Metadata has no auto-creation flag before version 4. There the broker's
    // `auto.create.topics.enable` decides, which is disabled for this measurement.
    let request =
        if version >= 4 { request.with_allow_auto_topic_creation(false) } else { request };
    frame(version, &request)
}

pub(super) fn create_topics(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        CreatableTopic::default()
            .with_name(topic.topic())
            .with_num_partitions(1)
            .with_replication_factor(1)
    });
    frame(version, &CreateTopicsRequest::default().with_topics(topics).with_validate_only(true))
}

pub(super) fn delete_topics(version: i16, elements: &Elements) -> Vec<u8> {
    // Name the existing topic by both id and name, so that the deletion is rejected.
    let by_state = |topic: &super::shapes::Topic| {
        DeleteTopicState::default().with_name(Some(topic.topic())).with_topic_id(topic.id)
    };
    let request = DeleteTopicsRequest::default();
    if version >= 6 {
        return frame(version, &request.with_topics(elements.map(by_state)));
    }
    // Alter the names, so that the only existing topic is not deleted.
    let name = |topic: &super::shapes::Topic| StrBytes::from_string(format!("{}?", topic.name));
    frame(version, &request.with_topic_names(elements.map(|topic| name(topic).into())))
}

pub(super) fn delete_records(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        DeleteRecordsTopic::default()
            .with_name(topic.topic())
            .with_partitions(topic.each(DeleteRecordsPartition::default()))
    });
    frame(version, &DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(5_000))
}

pub(super) fn epoch_ends(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        OffsetForLeaderTopic::default()
            .with_topic(topic.topic())
            .with_partitions(topic.each(OffsetForLeaderPartition::default()))
    });
    frame(version, &OffsetForLeaderEpochRequest::default().with_topics(topics))
}

pub(super) fn describe_brokers(version: i16, elements: &Elements) -> Vec<u8> {
    describe(version, BROKER, elements)
}

pub(super) fn describe_groups(version: i16, elements: &Elements) -> Vec<u8> {
    describe(version, GROUP, elements)
}

fn describe(version: i16, kind: i8, elements: &Elements) -> Vec<u8> {
    let resources = elements.map(|topic| {
        // For a broker resource, replace the name of the existing topic "t" with that of the
        // existing broker, "1". The nonexistent names are already numeric, as broker ids must be.
        let own = kind == BROKER && topic.name == "t";
        let name = if own { StrBytes::from_static_str("1") } else { topic.text() };
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(name)
            .with_configuration_keys(None)
    });
    let request =
        DescribeConfigsRequest::default().with_resources(resources).with_include_synonyms(true);
    let documented = version >= 3;
    frame(version, &if documented { request.with_include_documentation(true) } else { request })
}

pub(super) fn alter_configs(version: i16, elements: &Elements) -> Vec<u8> {
    let resources = elements.map(|topic| {
        AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(topic.text())
    });
    let request = AlterConfigsRequest::default().with_resources(resources);
    frame(version, &request.with_validate_only(true))
}

pub(super) fn change_configs(version: i16, elements: &Elements) -> Vec<u8> {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str("cleanup.policy"))
        .with_config_operation(2)
        .with_value(Some(StrBytes::from_static_str("compact")));
    let resources = elements.map(|topic| {
        ChangedResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(topic.text())
            .with_configs(vec![config.clone()])
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
    frame(version, &request.with_validate_only(true))
}

pub(super) fn log_dirs(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        DescribableLogDirTopic::default().with_topic(topic.topic()).with_partitions(topic.each(0))
    });
    frame(version, &DescribeLogDirsRequest::default().with_topics(Some(topics)))
}

pub(super) fn create_partitions(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        CreatePartitionsTopic::default()
            .with_name(topic.topic())
            .with_count(2)
            .with_assignments(None)
    });
    let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(5_000);
    frame(version, &request.with_validate_only(true))
}

pub(super) fn producers(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| {
        ProducersTopic::default().with_name(topic.topic()).with_partition_indexes(topic.each(0))
    });
    frame(version, &DescribeProducersRequest::default().with_topics(topics))
}

pub(super) fn config_resources(version: i16, elements: &Elements) -> Vec<u8> {
    let types = elements.map(|topic| if topic.name == "t" { TOPIC } else { GROUP });
    frame(version, &ListConfigResourcesRequest::default().with_resource_types(types))
}

pub(super) fn describe_topics(version: i16, elements: &Elements) -> Vec<u8> {
    let topics = elements.map(|topic| TopicRequest::default().with_name(topic.topic()));
    frame(version, &DescribeTopicPartitionsRequest::default().with_topics(topics))
}
