//! A topic with a schema is written with that schema, by the commands and over HTTP.

use ottla_integration::OttlaOptions;
use serde_json::{Value, json};

use super::fixture::{Fixture, text};

/// A broker with a topic and a schema for each of `names`, in their order.
fn fixture(names: [&str; 2]) -> Fixture {
    let place = Fixture::with(OttlaOptions::default().with_http());
    for name in names {
        let field = if name == "orders" { "cents" } else { "euros" };
        register(&place, name, json!([{"name": field, "type": "long"}]));
        place.out(&format!("topics create {name} --partitions 1"), "");
    }
    place
}

fn register(place: &Fixture, topic: &str, fields: Value) {
    let schema = json!({"type": "record", "name": "A", "fields": fields}).to_string();
    let path = format!("/subjects/{topic}-value/versions");
    place.broker.http().post(&path, &json!({"schema": schema})).ok();
}

/// The values of a topic, each as its schema id and its text.
fn values(place: &Fixture, topic: &str) -> Vec<String> {
    let export = place.broker.http().get(&format!("/api/topics/{topic}/export")).body;
    let values = export.lines().map(|line| line.parse::<Value>().unwrap()["value"].take());
    values.map(|it| format!("{} {}", it["schema_id"], it["text"].as_str().unwrap())).collect()
}

#[track_caller]
fn assert_refused(place: &Fixture, words: &str, input: &str, cause: &str) {
    let done = place.run(words, input);
    assert!(!done.status.success() && text(&done.stderr).contains(cause), "{done:?}");
}

#[test]
fn text_is_encoded_or_refused_before_the_first_record() {
    let place = fixture(["orders", "refunds"]);
    let http = place.broker.http();
    let post =
        |path: &str, body: &str| http.send("POST", &format!("/api/topics/{path}"), body.as_bytes());
    place.out("produce plain", "{\"cents\":7}\n");
    place.out("produce refunds", "{\"euros\":1}\n");

    place.write("late.txt", "{\"cents\":1}\ntea\n");
    assert_refused(&place, "produce orders --file late.txt", "", "Nothing was sent");
    assert_refused(&place, "produce orders", "{\n \"cents\": 1\n}\n", "each record needs one line");
    assert_refused(&place, "produce orders --schema 2", "{\"euros\":1}\n", "--ignore schema");
    assert_refused(&place, "cat -P -t orders", "tea\n", "`ottla produce` with --ignore schema");
    for (path, body, name) in [
        ("orders/records", r#"{"records":[{"value":{"cents":1}},{"value":"tea"}]}"#, "[schema]"),
        ("orders/records", r#"{"records":[{"timestamp":1798911471}]}"#, "[time]"),
        ("orders/import?format=csv", "cents\n1\ntea", "[schema]"),
        ("refunds/resend", r#"{"to":"orders"}"#, "[schema]"),
    ] {
        let refused = post(path, body);
        assert!(refused.status == 409 && refused.body.contains(name), "{refused:?}");
    }
    let large = post("plain/import", &format!("1\n\"{}\"\n", "a".repeat(2 << 20)));
    assert!(large.status == 413 && large.body.contains("line 2"), "{large:?}");

    place.out("produce orders", "{\"cents\": 1}\n");
    place.out("produce orders --format csv", "CENTS\n2\n");
    place.out("cat -P -t orders", "{\"cents\": 3}\n");
    post("orders/records", r#"{"records":[{"value":{"cents":4}}]}"#).ok();
    post("orders/import?format=csv&use_schema=false", "cents\n5").ok();
    post("orders/import", r#"{"cents":6}"#).ok();
    post("plain/resend", r#"{"to":"orders"}"#).ok();
    place.out("produce orders --ignore schema", "tea\n");
    place.out("console-producer --topic orders", "cake\n");
    let encoded = (1..=7).map(|cents| format!("1 {}", json!({"cents": cents})));
    let expected = encoded.chain(["null tea".to_owned(), "null cake".to_owned()]);
    assert_eq!(values(&place, "orders"), Vec::from_iter(expected));
}

#[test]
fn a_copy_from_another_registry_means_the_same_or_is_refused() {
    let (from, to) = (fixture(["orders", "refunds"]), fixture(["refunds", "orders"]));
    from.out("produce orders", "{\"cents\":250}\n");
    let bytes = from.out("consume orders --to-end --output json", "");
    let decoded = from.out("consume orders --to-end --decode --output json", "");
    for (topic, lines, cause) in [
        ("orders", bytes.clone(), "no version of orders-value"),
        ("copy", bytes.clone(), "belongs to refunds-value, not to orders-value"),
        ("copy", decoded.clone(), "invalid value"),
        ("copy", json!({"value": "\0\0\0\0\u{9}\u{2}"}).to_string(), "lacks"),
        ("copy", json!({"value": "\0\0\0\0\u{1}\u{2}\u{2}"}).to_string(), "does not fit"),
    ] {
        assert_refused(&to, &format!("produce {topic} --format records"), &lines, cause);
    }
    assert!(!to.out("topics", "").contains("copy"));
    to.out("produce orders --format records", &decoded);
    for format in ["jsonl", "csv"] {
        let file = from.broker.http().get(&format!("/api/topics/orders/export?format={format}"));
        let import = format!("/api/topics/orders/import?format={format}");
        to.broker.http().send("POST", &import, file.body.as_bytes()).ok();
    }
    assert_eq!(values(&to, "orders"), [r#"2 {"cents":250}"#; 3]);

    // Neither a copy within a cluster nor a number of 64 bits is an obstacle.
    from.out("produce copy --format records", &bytes);
    from.out("produce numbers --format records", r#"{"value_base64":"AAAAAAkAAAA="}"#);
}

#[test]
fn an_edited_copy_may_have_a_field_of_a_newer_version() {
    let place = fixture(["orders", "refunds"]);
    place.out("produce orders", "{\"cents\":1}\n");
    let tip = json!({"name": "tip", "type": "long", "default": 0});
    register(&place, "orders", json!([{"name": "cents", "type": "long"}, tip]));
    let http = place.broker.http();
    let mut record = http.get("/api/topics/orders/partitions/0/records/0?raw=true").ok();
    let edits = [r#"{"cents":2}"#, r#"{"cents":2,"tip":5}"#];
    for text in edits {
        record["value"]["text"] = text.into();
        http.post("/api/topics/orders/records", &json!({"records": [record]})).ok();
    }
    assert_eq!(
        values(&place, "orders")[1..],
        [format!("1 {}", edits[0]), format!("3 {}", edits[1])]
    );
}

#[test]
fn a_value_becomes_the_protobuf_message_that_its_topic_has() {
    let place = Fixture::with(OttlaOptions::default().with_http());
    let http = place.broker.http();
    let schema = r#"syntax = "proto3"; message A { int32 id = 1; } message B { int32 id = 1; }"#;
    http.post("/subjects/t-value/versions", &json!({"schemaType": "PROTOBUF", "schema": schema}))
        .ok();
    let line = "{\"id\":1}\n";
    assert_refused(&place, "produce t", line, "latest#NAME");
    for options in [" --schema latest#B", " --schema latest", ""] {
        place.out(&format!("produce t{options}"), line);
    }
    http.post("/api/topics/t/records", &json!({"records": [{"value": {"id": 1}}]})).ok();
    let export = http.get("/api/topics/t/export").body;
    assert_eq!(export.matches(r#""message":"B""#).count(), 4, "{export}");
    place.out("produce t --schema latest#A", line);
    assert_refused(&place, "produce t", line, "has records of several");
}

#[test]
fn a_redrive_to_another_topic_heeds_its_schema() {
    let options = OttlaOptions::default().with_http().set("offsets.topic.num.partitions", 1);
    let place = Fixture::with(options.set("transaction.state.log.num.partitions", 1));
    register(&place, "orders", json!([{"name": "cents", "type": "long"}]));
    place.out("topics create orders --partitions 1", "");
    place.out("topics create dlq --partitions 1", "");
    let origin = ["group=g", "topic=jobs", "partition=0", "offset=0"];
    let headers: String = origin.map(|it| format!(" --header ottla.error.{it}")).concat();
    place.out(&format!("produce dlq{headers}"), "{\"cents\":1}\ntea\n");
    assert_refused(&place, "redrive g --from dlq --to orders", "", "--ignore schema");
    let body = json!({"from": "dlq", "to": "orders"});
    assert_eq!(place.broker.http().post("/api/groups/g/redrive", &body).status, 409);
    place.broker.http().post("/api/groups/g/redrive?ignore=schema", &body).ok();
    assert_eq!(values(&place, "orders"), [r#"1 {"cents":1}"#, "null tea"]);
}

#[test]
fn a_line_has_a_limit() {
    assert_refused(&Fixture::new(), "produce t", &"a".repeat(33 << 20), "line 1 is longer than");
}
