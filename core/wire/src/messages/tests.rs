//! Tests of declared structs and of tagged fields.

use bytes::Bytes;
use kafka_protocol::messages as library;
use kafka_protocol::protocol::{Decodable, Encodable};

use super::*;

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut out = Vec::new();
    message.encode(&mut out, version).unwrap();
    assert_eq!(message.compute_size(version).unwrap(), out.len());
    out.into()
}

#[test]
fn null_structs_and_tagged_fields_are_read_back() {
    crate::flexible_structs! {
        struct Endpoint {
            host: kafka_protocol::protocol::StrBytes;
            port: u16;
        }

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
fn the_tags_of_share_offsets_keep_their_encoding() {
    use share_offset_tags::{Flag, RANGES, STATISTICS, flagged_request};
    let request = flagged_request("g", None, &[Flag::Forwarded, Flag::WithState]);
    assert_eq!(*encoded(&request, 1), *b"\x02\x02g\0\0\x02\xe8\x07\x01\x01\x91\x08\x01\x01");
    assert!(Flag::WithState.is_set(&request) && !Flag::OnlyCopied.is_set(&request));

    let mut fields = Default::default();
    STATISTICS.set(&mut fields, &Bytes::from("ab"));
    RANGES.set(&mut fields, &Bytes::new());
    assert_eq!([STATISTICS, RANGES].map(|tag| tag.get(&fields)), ["ab", ""]);
    assert_eq!(Vec::from_iter(fields), [(1_000, Bytes::from("\x03ab"))]);
}
