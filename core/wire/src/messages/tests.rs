//! Compares the declared messages with the library's, and feeds them bad input.

use bytes::Bytes;
use kafka_protocol::messages as library;
use kafka_protocol::protocol::{Decodable, Encodable};
use proptest::prelude::*;

use super::share_fetch_response::{AcquiredRecords, PartitionData, ShareFetchableTopicResponse};
use super::streams_group_heartbeat_request::Endpoint;
use super::*;
use crate::codec::{WireError, decode, decode_response};

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut out = Vec::new();
    message.encode(&mut out, version).unwrap();
    assert_eq!(message.compute_size(version).unwrap(), out.len());
    out.into()
}

#[test]
fn a_version_that_the_library_has_is_encoded_alike() {
    let request = ShareFetchRequest::default().with_is_renew_ack(true);
    assert_eq!(encoded(&request, 1), encoded(&library::ShareFetchRequest::default(), 1));
    assert_eq!(decode(&mut encoded(&request, 2), 2), Ok(request));

    // The records are longer than any count that the guard passes.
    let partition = PartitionData::default()
        .with_records(Some(vec![7; 300_000].into()))
        .with_acquired_records(vec![AcquiredRecords::default().with_last_offset(9)]);
    let topic = ShareFetchableTopicResponse::default().with_partitions(vec![partition]);
    let response = ShareFetchResponse::default().with_responses(vec![topic]);
    let theirs = decode_response::<library::ShareFetchRequest>(&mut encoded(&response, 1), 1);
    let again = decode_response::<ShareFetchRequest>(&mut encoded(&theirs.unwrap(), 1), 1);
    assert_eq!(again, Ok(response));
}

#[test]
fn null_structs_and_tagged_fields_are_read_back() {
    crate::flexible_structs! {
        struct Example {
            endpoint: Option<Endpoint>;
            count: i16 = -1, tag 3;
        }
    }
    assert_eq!(*encoded(&Example::default(), 0), *b"\xff\0");
    let example = Example { endpoint: Some(Endpoint::default().with_port(5)), count: 9 };
    let mut bytes = encoded(&example, 0);
    assert_eq!(*bytes, *b"\x01\x01\0\x05\0\x01\x03\x02\0\x09");
    assert_eq!(Example::decode(&mut bytes, 0).unwrap(), example);
}

#[test]
fn a_subscription_has_the_librarys_encoding_in_every_version() {
    use consumer_protocol::{NEWEST, Subscription, TopicPartitions};
    let ours = Subscription {
        topics: vec!["t".into()],
        owned_partitions: Some(vec![TopicPartitions { topic: "t".into(), partitions: vec![4] }]),
        generation_id: 7,
        ..Subscription::default()
    };
    for number in 0..=NEWEST {
        let version = Subscription::SCHEMA.version(number);
        let bytes = prefixed::encode_value(version, &ours);
        let theirs = library::ConsumerProtocolSubscription::decode(&mut bytes.slice(2..), number);
        assert_eq!(encoded(&theirs.unwrap(), number), bytes[2..]);
        assert_eq!(prefixed::encode_value(version, &Subscription::parse(&bytes).unwrap()), bytes);
        assert!(Subscription::parse(&bytes[..bytes.len() - 1]).is_err());
    }
    let without_owned = Subscription::parse(b"\0\x01\0\0\0\x01\0\x01t\0\0\0\0");
    assert_eq!(without_owned.unwrap().topics, ours.topics);
}

#[test]
fn the_guard_rejects_excessive_counts_and_strings() {
    let mut body = Bytes::from_static(b"\xff\xff\xff\x7f\0\0");
    let result = decode::<StreamsGroupDescribeRequest>(&mut body, 0);
    assert!(matches!(result, Err(WireError::Count { .. })), "{result:?}");
    let request = ShareFetchRequest::default().with_member_id(Some("m".repeat(40_000).into()));
    assert_eq!(decode::<ShareFetchRequest>(&mut encoded(&request, 2), 2), Err(WireError::Text));
}

proptest! {
    #[test]
    fn noise_is_an_error_or_a_message(noise in prop::collection::vec(0u8..3, 0..200)) {
        if let Ok(request) = decode::<StreamsGroupHeartbeatRequest>(&mut noise.into(), 0) {
            prop_assert_eq!(decode(&mut encoded(&request, 0), 0), Ok(request));
        }
    }
}
