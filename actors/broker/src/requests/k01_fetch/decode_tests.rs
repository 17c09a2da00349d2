//! Tests of the fetch decoder against the encoder of `kafka-protocol`.

use bytes::BytesMut;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use uuid::Uuid;

use super::*;

const ID: Uuid = Uuid::from_u128(7);

/// A follower's request with a distinct value in every field that `version` has.
fn encoded(version: i16) -> BytesMut {
    let since = |first: i16, value: i32| if version >= first { value } else { -1 };
    let partition = |index| {
        FetchPartition::default()
            .with_partition(index)
            .with_current_leader_epoch(since(9, 11))
            .with_fetch_offset(12)
            .with_last_fetched_epoch(since(12, 13))
            .with_log_start_offset(since(5, 14).into())
            .with_partition_max_bytes(15)
            .with_replica_directory_id(if version >= 17 { ID } else { Uuid::nil() })
    };
    let (name, id) = if version >= TOPIC_IDS { ("", ID) } else { ("t", Uuid::nil()) };
    let name = StrBytes::from_static_str(name);
    let topic = FetchTopic::default().with_topic(name.clone().into()).with_topic_id(id);
    let mut request = FetchRequest::default()
        .with_max_wait_ms(2)
        .with_min_bytes(3)
        .with_max_bytes(4)
        .with_isolation_level(1)
        .with_topics(
            [0, 2]
                .map(|at| topic.clone().with_partitions(vec![partition(at), partition(at + 1)]))
                .into(),
        );
    if version >= REPLICA_STATE {
        request.replica_state =
            ReplicaState::default().with_replica_id(9.into()).with_replica_epoch(8);
    } else {
        request.replica_id = 9.into();
    }
    if version >= SESSIONS {
        (request.session_id, request.session_epoch) = (5, 6);
        let forgotten = ForgottenTopic::default().with_topic(name.into()).with_topic_id(id);
        request.forgotten_topics_data = vec![forgotten.with_partitions(vec![21, 22])];
    }
    if version >= 11 {
        request.rack_id = StrBytes::from_static_str("r");
    }
    if version >= FLEXIBLE {
        request.cluster_id = Some(StrBytes::from_static_str("c"));
    }
    let mut body = BytesMut::new();
    request.encode(&mut body, version).unwrap();
    body
}

#[test]
fn every_field_of_every_version_is_read() {
    for version in 4..=18 {
        let since = |first: i16, value: i32| if version >= first { value } else { -1 };
        let (parameters, session) = decode(&encoded(version), version).unwrap();
        let expected = Parameters {
            replica_id: 9,
            replica_epoch: since(REPLICA_STATE, 8).into(),
            max_wait_ms: 2,
            min_bytes: 3,
            max_bytes: 4,
            isolation_level: 1,
            rack: if version >= 11 { "r" } else { "" }.to_owned(),
            asks_dropped_ends: false,
        };
        assert_eq!(parameters, expected, "version {version}");
        let uses_topic_ids = version >= TOPIC_IDS;
        let topic = if uses_topic_ids { TopicRef::Id(ID) } else { TopicRef::Name("t".into()) };
        let partition = |partition| FetchRequestPartition {
            topic: topic.clone(),
            partition,
            fetch_offset: Offset(12),
            max_bytes: 15,
            current_leader_epoch: LeaderEpoch(since(9, 11)),
            last_fetched_epoch: LeaderEpoch(since(12, 13)),
            log_start: Offset(since(5, 14).into()),
        };
        let forgotten = [21, 22].into_iter().filter(|_| version >= SESSIONS);
        let expected = SessionRequest {
            id: since(SESSIONS, 5).max(0),
            epoch: since(SESSIONS, 6),
            uses_topic_ids,
            privileged: false,
            partitions: (0..4).map(partition).collect(),
            forgotten: forgotten.map(|index| (topic.clone(), index)).collect(),
        };
        assert_eq!(session, expected, "version {version}");
    }
}

#[test]
fn a_truncated_request_is_rejected_and_a_corrupt_one_causes_no_panic() {
    for version in 4..=18 {
        let body = encoded(version);
        for at in 0..body.len() {
            assert!(decode(&body[..at], version).is_err(), "version {version}, {at} bytes");
            for byte in [0, 0x7f, 0x80, 0xff] {
                let mut corrupt = body.clone();
                corrupt[at] = byte;
                drop(decode(&corrupt, version));
            }
        }
    }
}

#[test]
fn the_entries_of_all_topics_together_are_limited() {
    let forgotten = ForgottenTopic::default().with_partitions(vec![0; MAX_COUNT]);
    let mut body = BytesMut::new();
    let request = FetchRequest::default().with_forgotten_topics_data(vec![forgotten; 2]);
    request.encode(&mut body, 12).unwrap();
    assert!(matches!(decode(&body, 12), Err(WireError::Count { .. })));
}

#[test]
fn a_long_name_cannot_be_repeated_for_very_many_partitions() {
    for (length, is_accepted) in [(249, true), (LONGEST_TEXT, false)] {
        let name = StrBytes::from_string("t".repeat(length));
        let topic = ForgottenTopic::default().with_topic(name.into());
        let topics = vec![topic.with_partitions(vec![0; 10_000])];
        let mut body = BytesMut::new();
        FetchRequest::default().with_forgotten_topics_data(topics).encode(&mut body, 12).unwrap();
        assert_eq!(decode(&body, 12).is_ok(), is_accepted);
    }
}
