//! `__share_group_state` gains replicas, stays short, and keeps a large state through a failover.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::write_share_group_state_request::{
    PartitionData, StateBatch, WriteStateData,
};
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, GroupId, ShareFetchRequest, TopicName,
    WriteShareGroupStateRequest, describe_share_group_offsets_request as query,
};
use ottla_integration::OttlaCluster;
use ottla_integration::raw::{self, RawClient};
use ottla_integration::wait::wait_for;
use ottla_wire::base::TopicId;

use crate::cluster::replicated;
use crate::cluster_faults::{command_output, wait_for_line};

const STATE: &str = "__share_group_state";
const LIMIT: Duration = Duration::from_secs(90);

/// With every other one acknowledged, the ranges fill more than one page of a read.
const RECORDS: i64 = 17_000;

/// Waits until the group `g` has this lag in `t`, and returns the topic's id.
fn wait_for_lag(port: u16, lag: i64) -> TopicId {
    let topic = query::DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(TopicName("t".into()))
        .with_partitions(vec![0]);
    let group = query::DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(GroupId("g".into()))
        .with_topics(Some(vec![topic]));
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
    wait_for("the lag", LIMIT, || {
        let response = RawClient::connect(port).ok()?.call(1, &request).ok()?;
        let topic = response.groups[0].topics.first()?;
        // A topic that the broker does not know yet has no id, and a lag of -1.
        (topic.partitions[0].lag == lag && !topic.topic_id.is_nil()).then_some(topic.topic_id)
    })
}

fn acknowledge_odd_offsets(topic: TopicId) -> WriteShareGroupStateRequest {
    let ranges = (1..RECORDS).step_by(2).map(|offset| {
        StateBatch::default()
            .with_first_offset(offset)
            .with_last_offset(offset)
            .with_delivery_state(2)
    });
    let partition = PartitionData::default()
        .with_state_epoch(-1)
        .with_leader_epoch(-1)
        .with_state_batches(ranges.collect());
    let topic = WriteStateData::default().with_topic_id(topic).with_partitions(vec![partition]);
    WriteShareGroupStateRequest::default().with_group_id("g".into()).with_topics(vec![topic])
}

/// Accepts records in a new session until the offset `last` has arrived. Returns all offsets.
fn consume(port: u16, member: &'static str, topic_id: TopicId, last: i64) -> Vec<i64> {
    let mut client = RawClient::connect(port).unwrap();
    let mut request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId("g".into())))
        .with_member_id(Some(member.into()))
        .with_max_wait_ms(200)
        .with_min_bytes(1)
        .with_max_records(2_000)
        .with_batch_size(2_000)
        .with_topics(vec![
            FetchTopic::default()
                .with_topic_id(topic_id)
                .with_partitions(vec![FetchPartition::default()]),
        ]);
    let mut offsets = Vec::new();
    wait_for("the last record", LIMIT, || {
        let is_complete = offsets.contains(&last);
        let response = client.call(1, &request).unwrap();
        request.share_session_epoch += 1;
        let accepted = &mut request.topics[0].partitions[0].acknowledgement_batches;
        accepted.clear();
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        for range in partitions.flat_map(|partition| &partition.acquired_records) {
            let (first_offset, last_offset) = (range.first_offset, range.last_offset);
            offsets.extend(first_offset..=last_offset);
            accepted.push(
                AcknowledgementBatch::default()
                    .with_first_offset(first_offset)
                    .with_last_offset(last_offset)
                    .with_acknowledge_types(vec![1]),
            );
        }
        is_complete.then_some(())
    });
    offsets
}

#[test]
#[ignore = "gate"]
fn a_pruned_state_outlives_its_first_broker_and_a_reset_reaches_the_leader() {
    let options = replicated()
        .set("offsets.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.num.partitions", 1)
        .set("share.coordinator.state.topic.replication.factor", 3)
        .set("share.coordinator.state.topic.segment.bytes", 1 << 20)
        .set("log.initial.task.delay.ms", 0)
        .set("log.retention.check.interval.ms", 200);
    let mut cluster = OttlaCluster::start_single(&options);
    let first = cluster.node(1).bootstrap();
    let reset = |topic: &str, bootstrap: &str| {
        let words = format!(
            "share-groups --group g --reset-offsets --topic {topic} --to-earliest --execute"
        );
        wait_for_line("NEW-OFFSET", || command_output(&words, bootstrap));
    };
    command_output("topics --create --topic _schemas --replication-factor 1", &first);
    reset("_schemas", &first);
    cluster.join(&options, true);
    cluster.join(&options, true);
    for topic in [STATE, "__consumer_offsets", "_schemas"] {
        cluster.wait_for_isr(topic, 3);
    }
    let quorum = "metadata-quorum describe --replication";
    wait_for_line("2", || command_output(quorum, &first).matches("Follower").count().to_string());

    // Node 2 will take over the state, so the partition's leader always reads it remotely.
    let (leader, third) = (cluster.node(3).port(), cluster.node(3).bootstrap());
    command_output("topics --create --topic t --replica-assignment 3", &third);
    // Once there is state, this would make the leader load it before the writes below.
    let topic = wait_for_lag(leader, -1);
    reset("t", &third);
    let mut producer = RawClient::connect(leader).unwrap();
    for _ in 0..RECORDS / 1_000 {
        producer.send_batch("t", 0, 1, raw::batch(None, &vec![Bytes::new(); 1_000])).unwrap();
        producer.produced().unwrap();
    }
    let (mut coordinator, write) =
        (RawClient::connect(cluster.node(1).port()).unwrap(), acknowledge_odd_offsets(topic));
    let segment = format!("{STATE}-0/00000000000000000000.log");
    let segments = [1, 2, 3].map(|id| cluster.node(id).data_dir().join(&segment));
    assert!(segments.iter().all(|path| path.exists()));
    wait_for("the first segment to be deleted", LIMIT, || {
        coordinator.call(0, &write).unwrap();
        segments.iter().all(|path| !path.exists()).then_some(())
    });

    cluster.node(1).kill();
    wait_for_lag(cluster.node(2).port(), RECORDS / 2);
    assert!(consume(leader, "a", topic, RECORDS - 2).into_iter().eq((0..RECORDS).step_by(2)));
    wait_for_lag(leader, 0);
    reset("t", &third);
    assert_eq!(consume(leader, "b", topic, 0)[..3], [0, 1, 2]);
}
