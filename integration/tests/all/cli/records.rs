//! Copies, loads and searches with `ottla consume` and `ottla produce`.

use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use ottla_client::{
    Client, Consumer, ConsumerConfig, Header, NewRecord, Offset, TopicPartition, TransactionConfig,
};
use ottla_integration::{OttlaOptions, wait_for};
use serde_json::{Value, json};

use super::fixture::{Fixture, text};

const LIMIT: Duration = Duration::from_secs(120);

fn fixture() -> Fixture {
    let options = OttlaOptions::default()
        .with_http()
        .set("log.retention.ms", -1)
        .set("group.initial.rebalance.delay.ms", 0)
        .set("offsets.topic.num.partitions", 1)
        .set("transaction.state.log.num.partitions", 1);
    Fixture::with(options)
}

/// Null, random bytes, or pieces that a reader of JSON or lines could change.
fn any_data(random: &mut Rng) -> Option<Bytes> {
    const PIECES: [&str; 10] = [
        "null",
        "\r\n",
        "\"\\",
        "\u{feff}",
        "\u{fffd}",
        "é🧀\u{2028}",
        " 1.0e0 ",
        "\0\0\0\0\u{1}",
        r#"{"b": 12345678901234567890123, "a": 1, "a": 2}"#,
        r#"{"format":"hex","text":"00"}"#,
    ];
    match random.u8(..4) {
        0 => None,
        1 => Some((0..random.u8(..20)).map(|_| random.u8(..)).collect()),
        _ => {
            Some((0..random.u8(..3)).flat_map(|_| random.choice(PIECES).unwrap().bytes()).collect())
        }
    }
}

fn any_record(random: &mut Rng) -> NewRecord {
    let headers = (0..random.u8(..4)).map(|_| Header {
        key: random.choice(["", "a", "b", "é\n"]).unwrap().into(),
        value: any_data(random),
    });
    NewRecord {
        headers: headers.collect(),
        topic: "t".into(),
        partition: None,
        timestamp: Some(random.i64(0..1 << 40) >> random.u8(..48)),
        key: any_data(random),
        value: any_data(random),
    }
}

#[actix::test]
async fn any_records_arrive_equal_through_the_commands_and_the_http_api() {
    let place = fixture();
    for topic in ["t", "imported"] {
        place.out(&format!("topics --create --topic {topic} --partitions 1"), "");
    }
    // The offset of each record is its seed.
    let records: Vec<_> = (0..500).map(|seed| any_record(&mut Rng::with_seed(seed))).collect();
    let client = Client::connect(&place.broker.bootstrap()).await.unwrap();
    let producer = client.producer().await.unwrap();
    for record in &records {
        drop(producer.send(record.clone()).await.unwrap());
    }
    producer.flush().await;

    let http = place.broker.http();
    let printed = place.out("consume t --to-end --output json", "");
    assert_eq!(printed.lines().count(), records.len());
    // Random bytes and numbers can look like foreign schema ids and Unix seconds.
    let load = |words: &str, input: &str| {
        place.out(&format!("produce {words} --ignore schema --ignore time"), input)
    };
    load("piped --format records", &printed);
    let import = "/api/topics/imported/import?keep_timestamps=true&ignore=schema,time";
    http.send("POST", import, printed.as_bytes()).ok();
    load("exported --format records", &http.get("/api/topics/t/export").body);
    load("table --format csv", &http.get("/api/topics/t/export?format=csv").body);

    let consumer = Consumer::start(ConsumerConfig::new(&place.broker.bootstrap())).unwrap();
    for topic in ["piped", "imported", "exported", "table"] {
        let partition = TopicPartition::new(topic, 0);
        consumer.assign(std::slice::from_ref(&partition));
        consumer.seek(&partition, Offset::ZERO).unwrap();
        for (seed, sent) in records.iter().enumerate() {
            let copy = tokio::time::timeout(LIMIT, consumer.next()).await.unwrap().unwrap();
            assert_eq!(
                (&copy.key, &copy.value, &copy.headers, Some(copy.timestamp)),
                (&sent.key, &sent.value, &sent.headers, sent.timestamp),
                "{topic}, seed {seed}"
            );
        }
    }
}

#[actix::test]
async fn consume_selects_records_and_stops_after_markers_and_in_empty_partitions() {
    let place = fixture();
    place.out("topics --create --topic t --partitions 3", "");
    let consume = |options: &str| place.out(&format!("consume t {options}"), "").replace('\n', "");
    assert_eq!(consume("--to-end"), "");
    let lines = ["a", "b", "a", "c"].iter().zip(1..).map(|(key, n)| {
        json!({"partition": 1, "timestamp": n * 1000, "key": key, "value": [n]}).to_string() + "\n"
    });
    place.out("produce t --format records --keep-partitions", &lines.collect::<String>());
    let client = Client::connect(&place.broker.bootstrap()).await.unwrap();
    let mut producer = client.transactional_producer(TransactionConfig::new("p")).await.unwrap();
    producer.begin().await.unwrap();
    let record = NewRecord {
        topic: "t".into(),
        partition: Some(1),
        key: Some("a".into()),
        ..NewRecord::default()
    };
    producer.send(record).await.unwrap().await.unwrap();
    assert_eq!(consume("--to-end"), "[1][2][3][4]");
    producer.abort().await.unwrap();
    wait_for("the marker", LIMIT, || {
        place.out("get-offsets --topic t", "").contains("t:1:6").then_some(())
    });
    for (options, expected) in [
        ("--latest", "[2][3][4]"),
        ("--latest --with-key a --until 1970-01-01T00:00:03Z", "[1]"),
        ("--to-end --contains B --ignore-case", "[2]"),
        ("--filter value[0]>2 --max-messages 1", "[3]"),
        ("--group g --until 1970-01-01T00:00:03Z", "[1][2]"),
        ("--group g --to-end", "[3][4]"),
        ("--group g --to-end", ""),
    ] {
        assert_eq!(consume(options), expected, "{options}");
    }
}

#[test]
fn a_period_has_the_same_records_in_every_reader() {
    let place = fixture();
    let http = place.broker.http();
    let lines = ["a5", "a1", "b6", "b9", "c7", "c0"].map(|name| {
        let seconds: i64 = name[1..].parse().unwrap();
        json!({"timestamp": seconds * 1000, "key": name[..1], "value": name}).to_string() + "\n"
    });
    place.out("produce t --format records", &lines.concat());
    let [since, until] = [5, 9].map(|it| format!("1970-01-01T00:00:0{it}Z"));
    let period = format!("since={since}&until={until}");
    let values = |records: &[Value]| -> String {
        records.iter().filter_map(|it| it["value"]["text"].as_str()).collect()
    };
    for (option, parameter, expected) in [
        ("--raw", "", "a5b6c7"),
        ("--latest", "&latest=true", "a5b6c7"),
        ("--stop-early", "&stop_early=true", "a5b6"),
    ] {
        let printed = place.out(&format!("consume t --since {since} --until {until} {option}"), "");
        assert_eq!(printed.replace('\n', ""), expected, "{option}");
        let query = format!("{period}{parameter}");
        let page = http.get(&format!("/api/topics/t/records?{query}")).ok();
        let mut found = page["records"].as_array().unwrap().clone();
        found.reverse();
        assert_eq!(values(&found), expected, "{query}");
        let file = http.get(&format!("/api/topics/t/export?{query}")).body;
        let exported: Vec<Value> = file.lines().map(|it| it.parse().unwrap()).collect();
        assert_eq!(exported, found, "{query}");
        let resent = http.post(&format!("/api/topics/t/resend?{query}"), &json!({"dry_run": true}));
        assert_eq!(resent.ok()["written"], found.len(), "{query}");
    }
    let following = format!("consume t --since {since} --max-messages 4");
    assert_eq!(place.out(&following, ""), "a5\nb6\nb9\nc7\n");
    assert_eq!(place.out(&format!("consume t --to-end --filter timestamp>='{until}'"), ""), "b9\n");
    let grouped = place.run(&format!("consume t --group g --until {until}"), "");
    assert_eq!(text(&grouped.stdout), "a5\na1\nb6\n");
    assert!(text(&grouped.stderr).contains("out of order"), "{grouped:?}");
    assert_eq!(place.out("consume t --group g --to-end", ""), "b9\nc7\nc0\n");
    assert!(place.refused("cat -C -t t -e -o stored").contains("needs a group"));
}

#[test]
fn a_latin_1_byte_leaves_the_rest_of_a_json_line_readable() {
    let place = fixture();
    let http = place.broker.http();
    // {"id":7,"city":"Köln"}
    let stored = "eyJpZCI6NywiY2l0eSI6Ikv2bG4ifQ==";
    place.out("produce t --format records", &json!({"value_base64": stored}).to_string());
    let table = place.out("consume t --output csv --filter value.id==7", "");
    assert!(table.ends_with(&format!(",7,\"K\u{fffd}ln\",\"{stored}\"\n")), "{table}");
    let page = http.get("/api/topics/t/records?filter=value.id==7").ok();
    assert_eq!(page["records"][0]["value"]["format"], "json");
    assert!(page["warnings"][0].as_str().unwrap().contains("byte 18 is not UTF-8"), "{page}");
    for (format, offset) in [("csv", 1), ("jsonl", 2)] {
        let file = http.get(&format!("/api/topics/t/export?format={format}&limit=1")).body;
        http.send("POST", &format!("/api/topics/t/import?format={format}"), file.as_bytes()).ok();
        let copy = http.get(&format!("/api/topics/t/partitions/0/records/{offset}")).ok();
        assert_eq!(copy["value"]["base64"], stored, "{format}");
    }
}

#[test]
fn a_table_is_loaded_whole_or_not_at_all() {
    let place = fixture();
    let settings = "--config cleanup.policy=compact --config max.message.bytes=500";
    place.out(&format!("topics --create --topic t --partitions 1 {settings}"), "");
    let large = format!("2;{}", "b".repeat(500));
    for (last, cause) in [
        ("2", "line 2002: the header"),
        (";b", "line 2002: it has no key"),
        (large.as_str(), "line 2002: it exceeds"),
    ] {
        let table = format!("id;name\n{}{last}\n", "1;a\n".repeat(2000));
        let refused = place.run("produce t --format csv --key-field id", &table);
        assert!(!refused.status.success() && text(&refused.stderr).contains(cause), "{refused:?}");
    }
    place.write("a.csv", "id;name\r\n007;Bond\r\n");
    place.out("produce t --file a.csv --key-field id --header from=a=b", "");
    let record = place.json("consume t --to-end");
    assert_eq!(record["key"], "007");
    assert_eq!(record["value"], r#"{"id":"007","name":"Bond"}"#);
    assert_eq!(record["headers"], json!([{"key": "from", "value": "a=b"}]));
}

#[test]
fn a_decoded_record_is_copied_exactly_or_with_its_edit() {
    let place = fixture();
    let time = json!({"type": "long", "logicalType": "timestamp-millis"});
    let fields = json!([{"name": "cents", "type": "long"}, {"name": "at", "type": time}]);
    place.write("a.avsc", &json!({"type": "record", "name": "A", "fields": fields}).to_string());
    let table = "cents,at\n70,0\n250.0,1970-01-01T00:00:01Z\n";
    place.out("produce t --format csv --schema a.avsc", table);
    let record = place.json("consume t --to-end --decode --filter value.cents>100");
    assert_eq!(record["value"], r#"{"cents":250,"at":1000}"#);
    let mut edited = record.clone();
    edited["value"] = r#"{"cents":90,"at":1000}"#.into();
    place.out("produce copy --format records", &format!("{record}\n{edited}\n"));
    let copies = place.out("consume copy --to-end --decode --output json", "");
    let copies: Vec<Value> = copies.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(copies[0]["value_base64"], record["value_base64"]);
    assert_eq!(copies[1]["value"], edited["value"]);
    assert!(copies[1]["value_base64"].is_string());
}

#[test]
fn a_flat_table_has_a_column_for_each_field() {
    let place = fixture();
    place.out("topics --create --topic t --partitions 1", "");
    let start = r#""_topic","_partition","_offset","_timestamp","_key""#;
    assert_eq!(place.out("consume t --output csv", ""), format!("{start}\n"));
    let time = json!({"type": "long", "logicalType": "timestamp-micros"});
    let fields = json!([{"name": "at", "type": time}]);
    place.write("a.avsc", &json!({"type": "record", "name": "A", "fields": fields}).to_string());
    let load = |options: &str, value: Value| {
        let headers = [json!({"key": "h", "value": "1"})];
        let line = json!({"timestamp": 1000, "key": "k", "value": value, "headers": headers});
        place.out(&format!("produce t --format records{options}"), &line.to_string());
    };
    load(" --schema a.avsc", json!({"at": 1}));
    let plain = " --ignore schema";
    load(plain, r#"{"u": {"id": 12345678901234567890123, "tags": [1, "a"]}, "u.id": 2}"#.into());
    load(plain, "=A1,\"b\"\n".into());
    load(plain, Value::Null);
    let row = |offset, rest| format!("\"t\",0,{offset},1970-01-01T00:00:01.000Z,\"k\",{rest}\n");
    let expected = [
        format!("{start},\"at\",\"_header.h\",\"u.id\",\"u.tags\",\"_other\",\"value\"\n"),
        row(0, r#""1970-01-01T00:00:00.000001Z","1",,,,"#),
        row(1, r#","1",12345678901234567890123,"[1,""a""]","{""u.id"":2}","#),
        row(2, ",\"1\",,,,\"'=A1,\"\"b\"\"\n\""),
        row(3, r#","1",,,,"#),
    ];
    assert_eq!(place.out("consume t --output csv", ""), expected.concat());
    let exact = place.out("consume t --output csv --keep-formulas", "");
    assert_eq!(exact, expected.concat().replace('\'', ""));
    assert!(!place.run("consume t --output csv --group g", "").status.success());
}

#[test]
fn a_load_refuses_records_that_retention_would_delete_at_once() {
    let place = Fixture::with(OttlaOptions::default().with_http().set("log.retention.hours", 24));
    let aged = |hours: i64| {
        let timestamp = ottla_runtime::now().wall_ms - hours * 3_600_000;
        json!({"value": "v", "timestamp": timestamp})
    };
    let lines = format!("{}\n{}\n", aged(1), aged(48));
    place.write("saved.jsonl", &lines);
    let load = "produce t --file saved.jsonl --format records";
    let refusal = place.refused(load);
    for part in ["line 2", "retention.ms=86400000", "topics create t", "--ignore retention"] {
        assert!(refusal.contains(part), "{refusal}");
    }
    assert_eq!(place.out("topics", ""), "\n");
    place.out(&format!("{load} --new-timestamps"), "");
    assert!(place.refused(load).contains("configs --alter --topic t"));

    let http = place.broker.http();
    let posted = json!({"records": [aged(1), aged(48)]}).to_string();
    let requests = [("records?", &posted), ("import?keep_timestamps=true&", &lines)];
    let send = |more: &str| {
        requests.map(|(path, body)| {
            http.send("POST", &format!("/api/topics/t/{path}{more}"), body.as_bytes()).status
        })
    };
    assert_eq!(send(""), [409, 409]);
    assert_eq!(place.out("get-offsets --topic t", ""), "t:0:2\n");
    assert_eq!(send("ignore=retention"), [200, 200]);
    place.out(&format!("{load} --ignore retention"), "");
    place.out("configs --alter --topic t --add-config retention.ms=3d", "");
    assert_eq!(send(""), [200, 200]);
    place.out(load, "");
}

#[test]
fn whole_records_become_values_only_on_request() {
    let place = fixture();
    place.out("produce t", "a\n");
    let printed = place.out("consume t --to-end --output json", "");
    let refused = place.run("produce copy", &printed);
    assert!(!refused.status.success() && text(&refused.stderr).contains("--format records"));
    place.out("produce copy --format lines", &printed);
    assert_eq!(place.out("consume copy --to-end", ""), printed);
}

#[test]
fn a_compacted_topic_with_records_grows_only_on_request() {
    let place = fixture();
    place.out("topics create t --partitions 1 --config cleanup.policy=compact", "");
    place.out("topics alter t --partitions 2", "");
    place.out("produce t --key-separator :", "k:v\n");
    assert!(place.refused("topics alter t --partitions 3").contains("--ignore compacted"));
    let http = place.broker.http();
    let grow = |path| http.send("PATCH", path, br#"{"partitions": 3}"#).status;
    assert_eq!(grow("/api/topics/t"), 409);
    assert_eq!(grow("/api/topics/t?ignore=compacted"), 204);
    place.out("topics alter t --partitions 4 --ignore compacted", "");
}
