//! Tests of the precedence and validation of quotas.

use kafka_protocol::messages::DescribeClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::MetadataImage;

/// The entities that apply to client `c` of user `u`, from the least specific on.
const LEVELS: [&str; 8] = [
    "client-id",
    "client-id=c",
    "user",
    "user client-id",
    "user client-id=c",
    "user=u",
    "user=u client-id",
    "user=u client-id=c",
];

fn entry(entity: &'static str, key: &'static str, value: f64) -> EntryData {
    let parts = entity.split_terminator(' ').map(|part| {
        let mut words = part.split('=').map(StrBytes::from_static_str);
        EntityData::default().with_entity_type(words.next().unwrap()).with_entity_name(words.next())
    });
    let operation = OpData::default().with_key(StrBytes::from_static_str(key)).with_value(value);
    EntryData::default().with_entity(parts.collect()).with_ops(vec![operation])
}

fn altered(image: &MetadataImage, entity: &'static str, value: f64) -> MetadataImage {
    let changes = read_quota_alteration(&entry(entity, "producer_byte_rate", value)).unwrap();
    assert_eq!(alter_quotas(&changes, true).records, []);
    image.apply(&alter_quotas(&changes, false).records).unwrap().0
}

#[test]
fn the_most_specific_of_eight_entities_applies() {
    let mut image = MetadataImage::default();
    for (entity, value) in LEVELS.into_iter().zip((1..).map(f64::from)) {
        image = altered(&image, entity, value);
        let (user, client_id) =
            (entity.contains("user").then_some("u"), entity.contains("client").then_some("c"));
        let found = image.quota_of(QuotaKind::Produce, "u", "c");
        assert_eq!(found, Some(ClientQuota { value, user, client_id }), "{entity}");
    }
    assert_eq!(image.quota_of(QuotaKind::Fetch, "u", "c"), None);

    let count = |match_type, name: Option<&'static str>, strict| {
        let user = ComponentData::default().with_entity_type(StrBytes::from_static_str("user"));
        let user = user.with_match_type(match_type).with_match(name.map(StrBytes::from_static_str));
        let request = DescribeClientQuotasRequest::default().with_components(vec![user]);
        describe_quotas(&image, &request.with_strict(strict)).ok().map(|found| found.len())
    };
    assert_eq!([count(0, Some("u"), true), count(0, Some("u"), false)], [Some(1), Some(3)]);
    assert_eq!([count(1, None, true), count(2, None, false)], [Some(1), Some(6)]);
    assert_eq!([count(0, None, true), count(3, None, true)], [None, None]);
}

#[test]
fn the_quota_of_an_empty_user_can_only_be_removed() {
    let mut entry = entry("user=", "producer_byte_rate", 1.0);
    assert!(read_quota_alteration(&entry).is_err());
    entry.ops[0].remove = true;
    assert!(read_quota_alteration(&entry).is_ok());
    let image = altered(&MetadataImage::default(), "client-id=", 1.0);
    assert!(image.quota_of(QuotaKind::Produce, "u", "").is_some(), "a client needs no id");
}

#[test]
fn a_quota_that_would_not_be_enforced_is_rejected() {
    for (entity, key, value) in [
        ("", "producer_byte_rate", 1.0),
        ("group=g", "producer_byte_rate", 1.0),
        ("user=a user=b", "producer_byte_rate", 1.0),
        ("user", "bytes", 1.0),
        ("user", "producer_byte_rate", 0.0),
        ("user", "consumer_byte_rate", 1.5),
        ("user", "request_percentage", f64::NAN),
        ("ip", "connection_creation_rate", 1.0),
    ] {
        assert!(read_quota_alteration(&entry(entity, key, value)).is_err(), "{entity} {key}");
    }
}
