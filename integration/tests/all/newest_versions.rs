//! What the newest request versions add to their predecessors.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeLogDirsRequest, FindCoordinatorRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    UnregisterControllerRequest,
};
use ottla_integration::ottla::OttlaOptions;
use ottla_integration::raw::RawClient;
use ottla_integration::wait_for;
use ottla_wire::base::TopicId;
use ottla_wire::codec::text;

use crate::cluster_faults::command_output;

/// Commits offset 7 for partition 0, and returns the error code.
fn commit(client: &mut RawClient, id: TopicId) -> i16 {
    let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(7)];
    let topic = OffsetCommitRequestTopic::default().with_topic_id(id).with_partitions(partitions);
    let request = OffsetCommitRequest::default().with_group_id(text("g").into());
    let response = client.call(10, &request.with_topics(vec![topic])).unwrap();
    assert_eq!(response.topics[0].topic_id, id);
    response.topics[0].partitions[0].error_code
}

/// The offset and the error code of partition 0 of each topic, from one request.
fn fetch(client: &mut RawClient, ids: &[TopicId]) -> Vec<(i64, i16)> {
    let topic = OffsetFetchRequestTopics::default().with_partition_indexes(vec![0]);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(text("g").into())
        .with_topics(Some(ids.iter().map(|id| topic.clone().with_topic_id(*id)).collect()));
    let response = client.call(10, &OffsetFetchRequest::default().with_groups(vec![group]));
    let topics = response.unwrap().groups.remove(0).topics;
    assert_eq!(topics.len(), ids.len());
    let found = ids.iter().map(|id| topics.iter().find(|it| it.topic_id == *id).unwrap());
    found.map(|it| (it.partitions[0].committed_offset, it.partitions[0].error_code)).collect()
}

fn create_topic(client: &mut RawClient) -> TopicId {
    assert_eq!(client.create_topic("t", 1).unwrap(), 0);
    let all = client.call(12, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    all.iter().find(|topic| !topic.is_internal).unwrap().topic_id
}

#[test]
fn offsets_by_topic_id_do_not_reach_a_new_topic_of_the_same_name() {
    const UNKNOWN_TOPIC_ID: i16 = 100;
    let broker = OttlaOptions::default().set("offsets.topic.num.partitions", 1).start();
    let client = &mut RawClient::connect(broker.port()).unwrap();
    let old = create_topic(client);
    wait_for("a coordinator", Duration::from_secs(60), || {
        client.call(1, &FindCoordinatorRequest::default().with_key("g".into())).unwrap();
        (commit(client, old) == 0).then_some(())
    });
    assert_eq!(fetch(client, &[old]), [(7, 0)]);
    command_output("topics --delete --topic t", &broker.bootstrap());
    let new = create_topic(client);
    assert_eq!(commit(client, old), UNKNOWN_TOPIC_ID);
    assert_eq!(fetch(client, &[old, new]), [(-1, UNKNOWN_TOPIC_ID), (-1, 0)]);
}

#[test]
fn a_log_directory_says_whether_it_is_cordoned() {
    for (cordoned, flag) in [("", false), ("*", true)] {
        let broker = OttlaOptions::default().set("cordoned.log.dirs", cordoned).start();
        let mut client = RawClient::connect(broker.port()).unwrap();
        let response = client.call(5, &DescribeLogDirsRequest::default()).unwrap();
        assert_eq!(response.results[0].is_cordoned, flag);
    }
}

#[test]
fn a_client_that_means_another_node_is_told_to_bootstrap_again() {
    use ResponseError as E;
    let broker = OttlaOptions::default().start();
    let client = &mut RawClient::connect(broker.port()).unwrap();
    let metadata = client.call(12, &MetadataRequest::default()).unwrap();
    let (cluster, node) = (metadata.cluster_id, metadata.brokers[0].node_id.0);
    for (cluster, node, error) in [
        (None, -1, None),
        (cluster.clone(), node, None),
        (cluster.clone(), node + 1, Some(E::RebootstrapRequired)),
        (Some(text("other")), node, Some(E::RebootstrapRequired)),
        (cluster, -1, Some(E::InvalidRequest)),
        (None, node, Some(E::InvalidRequest)),
    ] {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("test"))
            .with_client_software_version(text("1"))
            .with_cluster_id(cluster)
            .with_node_id(node);
        let code = client.call(5, &request).unwrap().error_code;
        assert_eq!(E::try_from_code(code), error, "{request:?}");
    }
}

#[test]
fn a_standalone_broker_keeps_no_description_and_has_no_controller_to_unregister() {
    use ResponseError as E;
    let broker = OttlaOptions::default().set("node.id", 1).start();
    let client = &mut RawClient::connect(broker.port()).unwrap();
    let update = StreamsGroupTopologyDescriptionUpdateRequest::default();
    assert_eq!(client.call(0, &update).unwrap().error_code, E::UnsupportedVersion.code());
    for (id, error) in [(1, E::InvalidRequest), (9, E::ControllerIdNotRegistered)] {
        let request = UnregisterControllerRequest::default().with_controller_id(id);
        assert_eq!(client.call(0, &request).unwrap().error_code, error.code());
    }
}
