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
fn a_line_has_a_limit() {
    assert_refused(&Fixture::new(), "produce t", &"a".repeat(33 << 20), "line 1 is longer than");
}
