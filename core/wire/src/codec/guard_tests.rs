//! Tests of which inputs the checks in front of the `kafka-protocol` decoders accept and reject.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, ElectLeadersRequest, EnvelopeRequest, FetchRequest,
    GroupId, JoinGroupRequest, MetadataRequest, OffsetCommitRequest, ProduceRequest,
    SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};
use proptest::prelude::*;

use super::{LONGEST_TEXT, MAX_COUNT, RequestSize, WireError, decode, measure};
use crate::codec::text;

/// Asserts that a message round-trips in every version.
fn round_trip<T>(of: impl Fn(i16) -> T)
where
    T: Encodable + Decodable + HeaderVersion + Message + PartialEq + std::fmt::Debug + 'static,
{
    for version in T::VERSIONS.min..=T::VERSIONS.max {
        let message = of(version);
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes, version).unwrap();
        bytes.put_slice(b"tail");
        let mut bytes = bytes.freeze();
        assert_eq!(decode::<T>(&mut bytes, version), Ok(message), "version {version}");
        assert_eq!(&bytes[..], b"tail", "version {version}");
    }
}

#[test]
fn numbers_larger_than_the_frame_are_just_numbers() {
    round_trip(|version| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(i32::MAX)
            .with_committed_offset(i64::MAX)
            .with_committed_metadata(Some(text("m")));
        let topic = OffsetCommitRequestTopic::default().with_partitions(vec![partition; 3]);
        let topic = if version < 10 { topic.with_name(TopicName(text("t"))) } else { topic };
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_topics(vec![topic; 2])
            .with_generation_id_or_member_epoch(1 << 30);
        if version <= 4 { request.with_retention_time_ms(1 << 40) } else { request }
    });
}

fn read<T>(message: &T, version: i16) -> Result<T, WireError>
where
    T: Encodable + Decodable + HeaderVersion + 'static,
{
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).unwrap();
    decode::<T>(&mut bytes.freeze(), version)
}

#[test]
fn texts_that_older_versions_cannot_carry_are_refused() {
    for length in [LONGEST_TEXT, LONGEST_TEXT + 1, 300_000] {
        let long = || text(&"x".repeat(length));
        let expected = if length > LONGEST_TEXT { Err(WireError::Text) } else { Ok(()) };
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(long())));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        assert_eq!(read(&request, 9).map(drop), expected);
        // An overlong string is also rejected in a request that has long bytes fields, to which the
        // string limit does not apply.
        let metadata = Bytes::from(vec![1; 70_000]);
        let protocol = |name| {
            JoinGroupRequestProtocol::default().with_name(name).with_metadata(metadata.clone())
        };
        let join = JoinGroupRequest::default().with_protocols(vec![protocol(text("range")); 3]);
        assert_eq!(read(&join, 9), Ok(join.clone()));
        let join = join.with_protocols(vec![protocol(text("range")), protocol(long())]);
        assert_eq!(read(&join, 9).map(drop), expected);
        let join = join.with_protocols(Vec::new()).with_group_id(GroupId(long()));
        assert_eq!(read(&join, 9).map(drop), expected);
        // An unknown tagged field does not count as a string.
        let tags = [(90, Bytes::from(vec![0; length]))].into_iter().collect();
        let unknown = MetadataRequest::default().with_unknown_tagged_fields(tags);
        assert_eq!(read(&unknown, 9).map(drop), Ok(()));
    }
}

#[test]
fn long_byte_fields_are_no_counts() {
    for size in [5_000, 70_000, 300_000, 1_000_000] {
        round_trip(|version| {
            let assignment =
                SyncGroupRequestAssignment::default().with_assignment(vec![7; size].into());
            let request = SyncGroupRequest::default()
                .with_generation_id(i32::MAX)
                .with_assignments(vec![assignment.clone(), assignment]);
            if version >= 3 { request.with_group_instance_id(Some(text("i"))) } else { request }
        });
        round_trip(|_| EnvelopeRequest::default().with_request_data(vec![3; size].into()));
        round_trip(|version| {
            let protocol = JoinGroupRequestProtocol::default().with_metadata(vec![1; size].into());
            let request = JoinGroupRequest::default()
                .with_session_timeout_ms(i32::MAX)
                .with_protocols(vec![protocol; 3]);
            if version >= 1 { request.with_rebalance_timeout_ms(300_000) } else { request }
        });
        round_trip(|version| {
            let partition = PartitionProduceData::default()
                .with_index(1_000_000)
                .with_records(Some(vec![2; size].into()));
            let topic = TopicProduceData::default().with_partition_data(vec![partition; 2]);
            let topic = if version < 13 { topic.with_name(TopicName(text("t"))) } else { topic };
            ProduceRequest::default().with_timeout_ms(30_000).with_topic_data(vec![topic])
        });
    }
}

#[test]
fn many_topics_are_fine() {
    round_trip(|version| {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text("topic"))));
        let request = MetadataRequest::default().with_topics(Some(vec![topic; 100_000]));
        if version >= 4 { request.with_allow_auto_topic_creation(true) } else { request }
    });
}

#[test]
fn an_unknown_tagged_field_may_be_long() {
    let request = ApiVersionsRequest::default()
        .with_unknown_tagged_field(3, vec![0u8; 500_000].into())
        .with_unknown_tagged_field(90, vec![1u8; 3].into());
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes, 3).unwrap();
    assert_eq!(decode(&mut bytes.freeze(), 3), Ok(request));
}

#[test]
fn absurd_counts_are_refused() {
    // A topic count of 2,147,483,647.
    let mut classic = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff]);
    assert_eq!(decode::<MetadataRequest>(&mut classic, 1), Err(WireError::Body { version: 1 }));
    let mut flexible = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0]);
    let error = decode::<MetadataRequest>(&mut flexible, 9).unwrap_err();
    assert!(matches!(error, WireError::Count { .. }), "{error}");
    // A count that fits in the frame but exceeds any legitimate request.
    let mut padded = BytesMut::new();
    padded.put_i32(1_000_000);
    padded.put_bytes(0, 4_000_000);
    let mut padded = padded.freeze();
    assert!(decode::<MetadataRequest>(&mut padded, 1).is_err());
    let mut padded = BytesMut::from(&[0xc1, 0x84, 0x3d][..]);
    padded.put_bytes(0, 4_000_000);
    assert!(decode::<MetadataRequest>(&mut padded.freeze(), 9).is_err());
}

#[test]
fn an_odd_boolean_cannot_shift_the_guard() {
    // CreateTopics ends in a boolean, just before the tagged fields. The boolean is set to 0xff,
    // which looks like the start of a varint, and followed by a huge count of tagged fields.
    let request = CreateTopicsRequest::default().with_validate_only(true);
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes, 5).unwrap();
    let at = bytes.len() - 2;
    bytes[at] = 0xff;
    for tail in [&[0xff, 0xff, 0xff, 0x3f][..], &[0x80, 0x80, 0x80, 0x40], &[0xff; 9]] {
        let mut frame = BytesMut::from(&bytes[..=at]);
        frame.put_slice(tail);
        assert!(decode::<CreateTopicsRequest>(&mut frame.freeze(), 5).is_err());
    }
}

#[test]
fn lengths_below_zero_and_truncated_text_are_errors() {
    let mut negative = Bytes::from_static(&[0xff, 0xff, 0xff, 0xfe]);
    assert!(decode::<MetadataRequest>(&mut negative, 1).is_err());
    let mut truncated = Bytes::from_static(&[0, 0, 0, 1, 0, 2, 0xe9]);
    assert!(decode::<MetadataRequest>(&mut truncated, 1).is_err());
    let mut nothing = Bytes::new();
    assert!(decode::<FetchRequest>(&mut nothing, 12).is_err());
}

proptest! {
    /// Any small frame that the guarded `decode` accepts decodes to the same message with
    /// `kafka-protocol` alone, unless invalid UTF-8 was replaced.
    #[test]
    fn agrees_with_the_library_on_noise(
        noise in prop::collection::vec(prop_oneof![0u8..4, any::<u8>()], 0..200),
        version in 0i16..=13,
    ) {
        let noise = Bytes::from(noise);
        if let Ok(guarded) = decode::<MetadataRequest>(&mut noise.clone(), version) {
            match MetadataRequest::decode(&mut noise.clone(), version) {
                Ok(plain) => prop_assert_eq!(guarded, plain),
                Err(error) => {
                    let topics = guarded.topics.iter().flatten();
                    let mut names = topics.filter_map(|topic| topic.name.as_ref());
                    let is_replaced = names.any(|name| name.contains(char::REPLACEMENT_CHARACTER));
                    prop_assert!(is_replaced, "{error}");
                }
            }
        }
        let _ = decode::<OffsetCommitRequest>(&mut noise.clone(), version);
        let _ = decode::<JoinGroupRequest>(&mut noise.clone(), version);
        let _ = decode::<CreateTopicsRequest>(&mut noise.clone(), version);
        let _ = decode::<FetchRequest>(&mut noise.clone(), version);
        let _ = decode::<ProduceRequest>(&mut noise.clone(), version);
    }
}

/// Encodes a request, with the Latin-1 byte for "é" in place of each `~`.
fn latin1<T: Encodable>(request: &T, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes, version).unwrap();
    bytes.iter().map(|byte| if *byte == b'~' { 0xe9 } else { *byte }).collect()
}

#[test]
fn invalid_utf8_is_replaced_in_strings_and_kept_in_byte_fields() {
    for size in [3, 20_000, 300_000] {
        let binary = Bytes::from(vec![0xff; size]);
        let join = |id: &str| {
            let protocol = JoinGroupRequestProtocol::default().with_metadata(binary.clone());
            JoinGroupRequest::default()
                .with_group_id(GroupId(text(id)))
                .with_session_timeout_ms(45_000)
                .with_protocols(vec![protocol.with_name(text(id)); 2])
        };
        for version in 0..=9 {
            let decoded = decode(&mut latin1(&join("caf~"), version), version);
            assert_eq!(decoded, Ok(join("caf\u{fffd}")), "version {version}");
        }
        let sync = |id: &str| {
            let member = SyncGroupRequestAssignment::default().with_assignment(binary.clone());
            SyncGroupRequest::default()
                .with_group_id(GroupId(text(id)))
                .with_assignments(vec![member.with_member_id(text(id))])
        };
        for version in 0..=5 {
            let decoded = decode(&mut latin1(&sync("~t~"), version), version);
            assert_eq!(decoded, Ok(sync("\u{fffd}t\u{fffd}")), "version {version}");
        }
    }
}

#[test]
fn a_string_that_replacement_makes_too_long_is_rejected() {
    let join = JoinGroupRequest::default().with_group_id(GroupId(text(&"~".repeat(11_000))));
    for version in [0, 9] {
        let decoded = decode::<JoinGroupRequest>(&mut latin1(&join, version), version);
        assert_eq!(decoded, Err(WireError::Text));
    }
}

#[test]
fn nested_arrays_and_repeated_names_are_measured_and_bounded() {
    let measured = |name: &str, topics: usize, partitions: usize, version| {
        let topic = TopicPartitions::default().with_topic(TopicName(text(name)));
        let topics = vec![topic.with_partitions(vec![0; partitions]); topics];
        let mut bytes = BytesMut::new();
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(topics));
        request.encode(&mut bytes, version).unwrap();
        measure::<ElectLeadersRequest>(&bytes.freeze(), version)
    };
    for version in [0, 2] {
        let RequestSize { fields, text_bytes } = measured("orders", 2, 500, version).unwrap();
        assert!((1_000..1_020).contains(&fields) && (6_000..6_100).contains(&text_bytes));
        assert!(matches!(measured("t", 9, MAX_COUNT, version), Err(WireError::Count { .. })));
        let long = "t".repeat(LONGEST_TEXT);
        assert!(matches!(measured(&long, 1, 10_000, version), Err(WireError::Count { .. })));
    }
}
