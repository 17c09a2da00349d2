//! What the request versions that `kafka-protocol` cannot encode add to their predecessors.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, OffsetCommitResponse, OffsetFetchResponse,
};
use kafka_protocol::protocol::Decodable;
use ottla_integration::ottla::OttlaOptions;
use ottla_integration::raw::RawClient;
use ottla_integration::wait_for;
use ottla_wire::codec::ApiKey;

use crate::cluster_faults::command_output;
use crate::old::wire::call;

/// Sends a body in version 10. Both headers end with an empty list of tagged fields.
fn exchange<R: Decodable>(client: &mut RawClient, key: ApiKey, body: &[&[u8]]) -> R {
    let response = call(client, key, 10, &[vec![0], body.concat()].concat());
    R::decode(&mut Bytes::from(response).slice(1..), 10).unwrap()
}

/// Commits offset 7 for partition 0, and returns the error code.
fn commit(client: &mut RawClient, id: &[u8; 16]) -> i16 {
    let group = b"\x02g\xff\xff\xff\xff\x01\0\x02";
    let partition = b"\x02\0\0\0\0\0\0\0\0\0\0\0\x07\xff\xff\xff\xff\x01\0\0\0";
    let response: OffsetCommitResponse =
        exchange(client, ApiKey::OffsetCommit, &[group, id, partition]);
    assert_eq!(response.topics[0].topic_id.as_bytes(), id);
    response.topics[0].partitions[0].error_code
}

/// The offset and the error code of partition 0.
fn fetch(client: &mut RawClient, id: &[u8; 16]) -> (i64, i16) {
    let body: [&[u8]; 3] = [b"\x02\x02g\0\xff\xff\xff\xff\x02", id, b"\x02\0\0\0\0\0\0\0\0"];
    let response: OffsetFetchResponse = exchange(client, ApiKey::OffsetFetch, &body);
    let [topic] = &response.groups[0].topics[..] else { panic!("{response:?}") };
    assert_eq!(topic.topic_id.as_bytes(), id);
    (topic.partitions[0].committed_offset, topic.partitions[0].error_code)
}

fn create_topic(client: &mut RawClient) -> [u8; 16] {
    assert_eq!(client.create_topic("t", 1).unwrap(), 0);
    let all = client.call(12, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    all.iter().find(|topic| !topic.is_internal).unwrap().topic_id.into_bytes()
}

#[test]
fn offsets_by_topic_id_do_not_reach_a_new_topic_of_the_same_name() {
    const UNKNOWN_TOPIC_ID: i16 = 100;
    let broker = OttlaOptions::default().set("offsets.topic.num.partitions", 1).start();
    let client = &mut RawClient::connect(broker.port()).unwrap();
    let old = create_topic(client);
    wait_for("a coordinator", Duration::from_secs(60), || {
        client.call(1, &FindCoordinatorRequest::default().with_key("g".into())).unwrap();
        (commit(client, &old) == 0).then_some(())
    });
    assert_eq!(fetch(client, &old), (7, 0));
    command_output("topics --delete --topic t", &broker.bootstrap());
    let new = create_topic(client);
    assert_eq!(commit(client, &old), UNKNOWN_TOPIC_ID);
    assert_eq!([fetch(client, &old), fetch(client, &new)], [(-1, UNKNOWN_TOPIC_ID), (-1, 0)]);
}

#[test]
fn a_log_directory_says_whether_it_is_cordoned() {
    for (cordoned, flag) in [("", 0), ("*", 1)] {
        let broker = OttlaOptions::default().set("cordoned.log.dirs", cordoned).start();
        let mut client = RawClient::connect(broker.port()).unwrap();
        let response = call(&mut client, ApiKey::DescribeLogDirs, 5, &[0; 3]);
        assert!(response.ends_with(&[flag, 0, 0]), "{response:?}");
    }
}
