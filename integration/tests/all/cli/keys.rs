//! The commands and the HTTP API write a key where it already lies.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use ottla_integration::tools::{Go, Java, Python};
use ottla_integration::{ClientProgram, OttlaOptions, poll_until};
use serde_json::{Value, json};

use super::fixture::{Fixture, text};
use crate::compaction::EAGER;

const PRODUCE: &str = "--key-separator : --reader-property null.marker=NULL";

fn fixture() -> Fixture {
    Fixture::with(OttlaOptions::default().with_http().set("log.cleaner.backoff.ms", 50))
}

/// All records of a topic.
fn records(place: &Fixture, topic: &str) -> Vec<Value> {
    let printed = place.out(&format!("consume {topic} --to-end --output json"), "");
    printed.lines().map(|line| line.parse().unwrap()).collect()
}

/// The partitions of the records with `value`.
fn partitions(place: &Fixture, topic: &str, value: Value) -> BTreeSet<i64> {
    let found = records(place, topic).into_iter().filter(|it| it["value"] == value);
    found.map(|it| it["partition"].as_i64().unwrap()).collect()
}

/// Lets a client fill compacted topics with its default partitioner, then changes or deletes each
/// key in one of our ways.
fn only_the_right_values_remain(name: &str, client: Command) {
    let place = fixture();
    let http = place.broker.http();
    let mut client =
        ClientProgram::start(name, client, &place.broker.bootstrap(), place.dir.path());
    // Few keys are looked up, and many show their partitioner.
    for count in [12, 300] {
        let (topic, changes) = (format!("keys-{count}"), format!("changes-{count}"));
        place.out(&format!("topics create {topic} --partitions 6 {EAGER}"), "");
        client.call(&json!({
            "do": "produce", "topic": topic, "codec": "none", "acks": "all", "idempotence": false,
            "first": 0, "count": count, "timestamp": ottla_runtime::now().wall_ms - 1000,
        }));
        let change = |n: i32| (format!("key-{n}"), (n % 2 == 0).then(|| format!("new-{n}")));
        let share = |way| (0..count).filter(move |n| n / 2 % 5 == way).map(change);
        let lines = |way, null: &str| -> String {
            share(way).map(|it| format!("{}:{}\n", it.0, it.1.as_deref().unwrap_or(null))).collect()
        };
        let objects = |way| share(way).map(|it| json!({"key": it.0, "value": it.1}));
        let path = |topic: &str, route: &str| format!("/api/topics/{topic}/{route}");
        place.out(&format!("produce {topic} {PRODUCE}"), &lines(0, "NULL"));
        place.out(&format!("cat -P -t {topic} -K : -Z"), &lines(1, ""));
        http.post(&path(&topic, "records"), &json!({"records": Vec::from_iter(objects(2))})).ok();
        let file: String = objects(3).map(|it| format!("{it}\n")).collect();
        http.send("POST", &path(&topic, "import"), file.as_bytes()).ok();
        place.out(&format!("produce {changes} {PRODUCE}"), &lines(4, "NULL"));
        http.post(&path(&changes, "resend"), &json!({"to": topic})).ok();

        let mut expected = Vec::from_iter((0..count).filter_map(|n| change(n).1));
        expected.sort();
        let mut left = Vec::new();
        poll_until(Duration::from_secs(60), || {
            let all = records(&place, &topic);
            left =
                Vec::from_iter(all.iter().filter_map(|it| Some(it["value"].as_str()?.to_owned())));
            left.sort();
            (left == expected).then_some(())
        });
        assert_eq!(left, expected, "{name}, {count} keys");
    }
}

#[test]
#[ignore = "gate"]
fn keys_from_java_are_updated_and_deleted() {
    only_the_right_values_remain("java", Java::fetch().program("Client"));
}

#[test]
#[ignore = "gate"]
fn keys_from_librdkafka_are_updated_and_deleted() {
    only_the_right_values_remain("librdkafka", Python::fetch().program("confluent.py"));
}

#[test]
#[ignore = "gate"]
fn keys_from_sarama_are_updated_and_deleted() {
    only_the_right_values_remain("sarama", Go::fetch().client("sarama"));
}

#[test]
fn a_key_without_a_partitioner_is_written_to_every_partition_that_has_it() {
    let place = fixture();
    let http = place.broker.http();
    place.out("topics create t --partitions 5 --config cleanup.policy=compact", "");
    let write = |records: Value| http.post("/api/topics/t/records", &json!({"records": records}));
    let old = |partition, value: Value| json!({"key": "k", "value": value, "partition": partition});
    write(json!([old(0, "a".into()), old(0, Value::Null), old(1, "b".into()), old(3, "c".into())]))
        .ok();
    let written = write(json!([{"key": "k", "value": "new"}])).ok();
    let expected = json!([{"partition": 1, "offset": "1", "also": [3]}]);
    assert_eq!((&written["written"], &written["records"]), (&json!(1), &expected));
    place.out(&format!("produce t {PRODUCE}"), "k:NULL\n");
    assert_eq!(partitions(&place, "t", Value::Null), [0, 1, 3].into());
    place.out(&format!("produce t {PRODUCE}"), "k:again\n");
    assert_eq!(partitions(&place, "t", "again".into()).len(), 1);
}

#[test]
fn a_new_key_follows_the_others_only_in_a_compacted_topic_and_without_a_named_partitioner() {
    let place = fixture();
    // Of six partitions, murmur2 and CRC-32 give this key different ones.
    let (key, by_crc) = ("123456789", 0xcbf4_3926_i64 % 6);
    let others: String = (0..100).map(|n| format!("{n}:old\n")).collect();
    for (topic, policy) in [("table", "compact"), ("log", "delete")] {
        let create = format!("topics create {topic} --partitions 6 --config cleanup.policy=");
        place.out(&(create + policy), "");
        place.out(&format!("produce {topic} {PRODUCE} --partitioner crc32"), &others);
    }
    let follows = |words: &str, topic: &str| {
        place.out(words, &format!("{key}:{words}\n"));
        partitions(&place, topic, words.into()) == [by_crc].into()
    };
    let keyed = "--reader-property parse.key=true --reader-property key.separator=:";
    assert!(follows(&format!("produce table {keyed}"), "table"));
    assert!(!follows(&format!("produce log {keyed}"), "log"));
    assert!(!follows(&format!("produce table {keyed} --partitioner murmur2"), "table"));
    assert!(!follows(&format!("console-producer --topic table {keyed}"), "table"));
    assert!(follows("cat -P -t log -K : -X partitioner=consistent_random", "log"));
    for name in ["random", "consistent_random"] {
        place.out(&format!("cat -P -t new-{name} -K : -X partitioner={name}"), "k:v\n");
        assert_eq!(records(&place, &format!("new-{name}")).len(), 1);
    }
}

/// The keys, each with its partition, whose last record there has a value.
fn live(place: &Fixture, topic: &str) -> BTreeSet<String> {
    let mut live = BTreeSet::new();
    for record in records(place, topic) {
        let home = format!("{} {}", record["key"], record["partition"]);
        _ = if record["value"].is_null() { live.remove(&home) } else { live.insert(home) };
    }
    live
}

#[test]
fn a_tombstone_finds_a_key_that_the_sample_misses() {
    let place = fixture();
    let lines = |keys: std::ops::Range<i32>, value: &str| -> String {
        keys.map(|n| format!("{n:0>100}:{value}\n")).collect()
    };
    place.out("topics create t --partitions 2 --config cleanup.policy=compact", "");
    let value = "v".repeat(1000);
    for (keys, name) in [(100..1500, "crc32"), (0..30, "murmur2"), (1500..2100, "crc32")] {
        place.out(&format!("produce t {PRODUCE} --partitioner {name}"), &lines(keys, &value));
    }
    place.out(&format!("produce t {PRODUCE}"), &lines(0..15, "NULL"));
    for n in 15..30 {
        let body = json!({"records": [{"key": format!("{n:0>100}"), "value": null}]});
        place.broker.http().post("/api/topics/t/records", &body).ok();
    }
    assert_eq!(live(&place, "t").len(), 2000);
}

#[test]
fn a_key_keeps_the_schema_id_that_its_topic_has() {
    let place = fixture();
    let http = place.broker.http();
    let register = |topic: &str, doc: &str| {
        let fields = json!([{"name": "id", "type": "int"}]);
        let schema = json!({"type": "record", "name": "K", "doc": doc, "fields": fields});
        let body = json!({"schema": schema.to_string()});
        http.post(&format!("/subjects/{topic}-key/versions"), &body).ok();
    };
    let options = "--key-separator = --reader-property null.marker=NULL";
    register("framed", "first");
    for topic in ["framed", "plain"] {
        let create = "--partitions 3 --config cleanup.policy=compact";
        place.out(&format!("topics create {topic} {create}"), "");
        place.out(&format!("produce {topic} {options}"), "{\"id\":1}=a\n{\"id\":2}=b\n");
        register(topic, "second");
        place.out(&format!("produce {topic} {options}"), "{\"id\":1}=NULL\n");
        let tombstone = json!({"records": [{"key": {"id": 2}, "value": null}]});
        http.post(&format!("/api/topics/{topic}/records"), &tombstone).ok();
        assert_eq!(live(&place, topic), BTreeSet::new(), "{topic}");
    }
    place.out(&format!("produce framed {options} --key-schema latest"), "{\"id\":3}=c\n");
    let mixed = place.run(&format!("produce framed {options}"), "{\"id\":3}=NULL\n");
    assert!(text(&mixed.stderr).contains("differ in their schema ids"), "{mixed:?}");
}

#[test]
fn a_resend_brings_an_old_value_back_only_on_request() {
    let place = fixture();
    place.out("topics create t --partitions 1 --config cleanup.policy=compact", "");
    place.out(&format!("produce t {PRODUCE}"), "k:old\nk:new\n");
    let resend = |offset: &str, query: &str| {
        let body = json!({"records": [{"partition": 0, "offset": offset}]});
        place.broker.http().post(&format!("/api/topics/t/resend{query}"), &body)
    };
    let refused = resend("0", "");
    assert!(refused.status == 409 && refused.body.contains("[overwrite]"), "{refused:?}");
    resend("1", "").ok();
    resend("0", "?ignore=overwrite").ok();
    assert_eq!(records(&place, "t").len(), 4);
}

#[test]
fn a_key_is_placed_as_far_as_the_rights_allow() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let options = OttlaOptions::default().set("authorizer.class.name", authorizer);
    let place = Fixture::with(options.set("allow.everyone.if.no.acl.found", true));
    let keys = |value: &str| -> String { (0..20).map(|n| format!("{n}:{value}\n")).collect() };
    let homes = |topic: &str| {
        let homes = records(&place, topic).into_iter();
        BTreeSet::from_iter(homes.map(|it| (it["key"].to_string(), it["partition"].as_i64())))
    };
    for (topic, rights) in [("reads", "--operation Read --operation"), ("writes", "--operation")] {
        let create =
            format!("topics create {topic} --partitions 6 --config cleanup.policy=compact");
        place.out(&create, "");
        place.out(&format!("produce {topic} {PRODUCE} --partitioner fnv1a"), &keys("old"));
        let allow = format!("acls --add --allow-principal User:* --topic {topic}");
        place.out(&format!("{allow} {rights} Write"), "");
        place.out(&format!("produce {topic} {PRODUCE}"), &(keys("new") + &keys("NULL")));
        place.out(&format!("{allow} --operation Read"), "");
    }
    assert_eq!(homes("reads").len(), 20);
    assert!(homes("writes").len() > 20);
    assert!(!place.broker.log().to_lowercase().contains("denied"), "{}", place.broker.log());
}

#[test]
fn a_redrive_to_a_compacted_topic_follows_its_partitioner() {
    let place = Fixture::with(
        OttlaOptions::default()
            .set("offsets.topic.num.partitions", 1)
            .set("transaction.state.log.num.partitions", 1),
    );
    place.out("topics create t --partitions 6 --config cleanup.policy=compact", "");
    place.out(&format!("produce t {PRODUCE} --partitioner crc32"), "123456789:old\n");
    let origin = ["group=g", "topic=jobs", "partition=0", "offset=0"];
    let headers: String = origin.map(|it| format!(" --header ottla.error.{it}")).concat();
    place.out(&format!("produce dlq {PRODUCE}{headers}"), "123456789:new\n");
    place.out("redrive g --from dlq --to t", "");
    assert_eq!(partitions(&place, "t", "new".into()), partitions(&place, "t", "old".into()));
}
