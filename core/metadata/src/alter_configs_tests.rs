//! Tests of config changes, based on Kafka 4.3.0's responses to the same requests.

use std::collections::BTreeMap;

use ottla_wire::codec::LONGEST_TEXT;
use uuid::Uuid;

use super::super::testing::{FixedRng, cluster, context};
use super::super::*;
use super::{list_append, list_subtract};

fn image() -> MetadataImage {
    let topic = TopicRecord { name: "t".into(), topic_id: Uuid::from_u128(7) };
    cluster(1).apply(&[MetadataRecord::Topic(topic)]).unwrap().0
}

fn incremental(kind: i8, name: &str, ops: &[(&str, i8, Option<&str>)]) -> ResourceAlteration {
    let alteration = read_incremental(ops.iter().copied());
    ResourceAlteration { kind, name: name.to_owned(), alteration }
}

type Results = Vec<Result<(), (i16, Option<String>)>>;

fn run(image: &MetadataImage, resources: &[ResourceAlteration]) -> (MetadataImage, Results) {
    let decision = alter_configs(&context(image, &mut FixedRng::default()), resources, false);
    let results = decision.response.into_iter();
    let results = results.map(|r| r.map_err(|e| (e.code.code(), e.message))).collect();
    (image.apply(&decision.records).unwrap().0, results)
}

fn assert_rejected(request: ResourceAlteration, code: i16, message: &str) {
    let (_, mut results) = run(&image(), &[request]);
    assert_eq!(results.remove(0), Err((code, Some(message.to_owned()))));
}

fn settings(image: &MetadataImage) -> Vec<(String, String)> {
    image.topic_config("t").iter().map(|(k, v)| (k.clone(), v.clone())).collect()
}

#[test]
fn lists_grow_and_shrink() {
    let key = "cleanup.policy";
    let mut image = image();
    let steps = [
        ((key, 2, Some("compact")), "delete,compact"),
        ((key, 2, Some("compact")), "delete,compact"),
        ((key, 3, Some("delete")), "compact"),
        ((key, 3, Some("compact")), ""),
        ((key, 0, Some("compact")), "compact"),
    ];
    for (op, expected) in steps {
        image = run(&image, &[incremental(2, "t", &[op])]).0;
        assert_eq!(settings(&image), [(key.to_owned(), expected.to_owned())]);
    }
    image = run(&image, &[incremental(2, "t", &[(key, 1, None)])]).0;
    assert!(settings(&image).is_empty());
}

#[test]
fn values_are_limited_to_the_protocol_string_size() {
    let key = "cleanup.policy";
    let pairs: Vec<String> = (0..6_000).map(|n| format!("{n}:1")).collect();
    let (half, rest) = (pairs[..2_000].join(","), pairs[2_000..].join(","));
    let change = |op, value: &str| incremental(2, "t", &[(key, op, Some(value))]);
    let (image, results) = run(&image(), &[change(0, &half)]);
    assert_eq!(results, [Ok(())]);
    let (image, results) = run(&image, &[change(2, &pairs[1_000..3_000].join(","))]);
    assert_eq!(results, [Ok(())]);
    assert_eq!(settings(&image)[0].1, pairs[..3_000].join(","));
    let long = "x".repeat(LONGEST_TEXT);
    for (op, value) in [(2, &rest), (2, &long), (0, &format!("{long}x"))] {
        let (after, results) = run(&image, &[change(op, value)]);
        assert_eq!(results[0].as_ref().map_err(|(code, _)| *code), Err(40));
        assert_eq!(settings(&after), settings(&image));
    }
    let (image, _) = run(&image, &[change(3, &pairs[10..].join(","))]);
    assert_eq!(settings(&image)[0].1, pairs[..10].join(","));
    let group = "g".repeat(LONGEST_TEXT + 1);
    let rejected = run(&image, &[incremental(32, &group, &[("share.auto.offset.reset", 0, None)])]);
    assert!(rejected.1[0].is_err());
}

#[test]
fn members_leave_a_list_as_often_as_they_are_named() {
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(list_subtract(list("a,b,a,c,a"), "a,a,d"), "b,c,a");
    assert_eq!(list_append(list("a,b"), "c,a,c,d"), "a,b,c,d");
}

#[test]
fn refusals_have_a_reason() {
    let op = |op, value| [("retention.ms", op, value)];
    assert_rejected(
        incremental(2, "t", &op(2, Some("1"))),
        40,
        "cannot APPEND: retention.ms is not a list",
    );
    assert_rejected(incremental(2, "t", &op(0, None)), 42, "configs without a value: retention.ms");
    assert_rejected(
        incremental(2, "t", &[("retention.ms", 0, Some("1")), ("retention.ms", 0, Some("2"))]),
        42,
        "duplicate config key",
    );
    let set = op(0, Some("1"));
    assert_rejected(incremental(2, "nope", &set), 3, "The topic 'nope' does not exist.");
    assert_rejected(
        incremental(2, "", &set),
        42,
        "topics have no default resource: specify a topic name",
    );
    assert_rejected(
        incremental(32, "", &set),
        42,
        "groups have no default resource: specify a group id",
    );
    assert_rejected(incremental(16, "", &set), 42, "a subscription needs a name");
    assert_rejected(incremental(4, "99", &set), 42, "broker 99 is not registered");
    assert_rejected(incremental(4, "abc", &set), 42, "'abc' is not a broker id");
    assert_rejected(incremental(3, "x", &set), 42, "Unknown resource type 3");
    assert_rejected(incremental(8, "1", &set), 42, "Unknown resource type 8");
    assert_rejected(
        incremental(2, "t", &op(0, Some("x"))),
        40,
        "Invalid value x for configuration retention.ms: expected a whole number",
    );
    let (_, results) = run(&image(), &[incremental(2, "t", &op(9, Some("1")))]);
    assert_eq!(results, [Err((-1, None))]);
}

#[test]
fn one_bad_resource_does_not_spoil_another() {
    let good = incremental(2, "t", &[("retention.ms", 0, Some("5"))]);
    let bad = incremental(2, "nope", &[("retention.ms", 0, Some("5"))]);
    let (after, results) = run(&image(), &[good.clone(), bad]);
    assert!(results[0].is_ok() && results[1].is_err());
    assert_eq!(settings(&after), [("retention.ms".to_owned(), "5".to_owned())]);

    let (_, results) = run(&image(), &[good.clone(), good]);
    let duplicated = Err((42, Some("the resource appears twice in the request".to_owned())));
    assert_eq!(results, [duplicated.clone(), duplicated]);
}

#[test]
fn replacing_deletes_omitted_keys() {
    let first = incremental(
        2,
        "t",
        &[("retention.ms", 0, Some("5")), ("cleanup.policy", 0, Some("compact"))],
    );
    let (image, _) = run(&image(), &[first]);
    let settings_after = BTreeMap::from([("retention.ms".to_owned(), "6".to_owned())]);
    let replace = ResourceAlteration {
        kind: 2,
        name: "t".to_owned(),
        alteration: Ok(ConfigAlteration::Replace(settings_after)),
    };
    let (image, _) = run(&image, &[replace]);
    assert_eq!(settings(&image), [("retention.ms".to_owned(), "6".to_owned())]);
}

#[test]
fn deleting_a_topic_deletes_its_settings() {
    let (image, _) = run(&image(), &[incremental(2, "t", &[("retention.ms", 0, Some("5"))])]);
    let gone = MetadataRecord::RemoveTopic { topic_id: Uuid::from_u128(7) };
    let (image, delta) = image.apply(&[gone]).unwrap();
    assert!(image.configs().next().is_none());
    assert!(delta.changed_configs.contains(&ConfigResource::topic("t")));
}
