//! Protobuf: scalars, enums, nested and well-known messages, in every kind of field.

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::convert::protobuf;

const HEAD: &str = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
    import "google/protobuf/duration.proto"; import "google/protobuf/wrappers.proto";"#;
const TAIL: &str = "enum E { A = 0; B = 1; } message N { optional sint32 n = 1; }";

/// Each type with values as the decoder prints them.
fn kinds() -> [(&'static str, Json); 14] {
    let floats = json!([0.0, 0.1, -1e30, "NaN", "Infinity"]);
    [
        ("bool", json!([false, true])),
        ("int32", json!([0, -1, i32::MAX])),
        ("fixed32", json!([0, u32::MAX])),
        ("sint64", json!(["0", "9007199254740993", "9007199254740992", i64::MIN.to_string()])),
        ("uint64", json!(["0", u64::MAX.to_string()])),
        ("float", floats.clone()),
        ("double", floats),
        ("string", json!(["", "0", "é\"\n"])),
        ("bytes", json!(["", "AA==", "/+8="])),
        ("E", json!(["A", "B", 7])),
        ("N", json!([{}, {"n": 0}, {"n": -1}])),
        ("google.protobuf.Int64Value", json!(["0", "5"])),
        ("google.protobuf.Duration", json!(["0s", "-1.000000001s"])),
        (
            "google.protobuf.Timestamp",
            json!([
                "1969-12-31T23:59:59.999Z",
                "2027-01-02T17:37:51Z",
                "2027-01-02T17:37:51.000001Z"
            ]),
        ),
    ]
}

/// The text of field `number`, and the label that decides the shape of its values.
fn field(random: &mut Rng, kind: &str, number: usize) -> (String, &'static str) {
    let label = pick(random, &["", "optional", "repeated", "map", "oneof"]);
    let named = format!("field_{number} = {number};");
    let text = match label {
        "map" => format!("map<int64, {kind}> {named}"),
        "oneof" => format!("oneof choice_{number} {{ {kind} {named} }}"),
        _ => format!("{label} {kind} {named}"),
    };
    (text, label)
}

/// `None` for a field that is not set.
fn value(random: &mut Rng, label: &str, pool: &[Json]) -> Option<Json> {
    let count = 0..random.usize(..3);
    match label {
        "repeated" => Some(count.map(|_| pick(random, pool)).collect()),
        "map" => Some(count.map(|key| (key.to_string(), pick(random, pool))).collect()),
        "" => Some(pick(random, pool)),
        _ => random.bool().then(|| pick(random, pool)),
    }
}

#[test]
fn every_message_comes_back_equal() {
    let (kinds, mut by_serde, mut by_converter) = (kinds(), Vec::new(), Vec::new());
    for mut random in seeds() {
        let (mut body, mut fields) = (String::new(), Vec::new());
        for number in 1..=2 {
            let (kind, pool) = &kinds[random.usize(..kinds.len())];
            let (text, label) = field(&mut random, kind, number);
            body += &text;
            fields.push((format!("field_{number}"), label, pool.as_array().unwrap()));
        }
        let schema = compile(Format::Protobuf, format!("{HEAD} message M {{ {body} }} {TAIL}"));
        let mut seen = BTreeMap::new();
        for _ in 0..VALUES_PER_SCHEMA {
            let values = fields.iter().filter_map(|(name, label, pool)| {
                Some((name.clone(), value(&mut random, label, pool)?))
            });
            let text = Json::from_iter(values).to_string();
            let assert_same = |bytes: &[u8]| {
                assert_eq!(canonical(&plain(&schema, bytes)), canonical(&text), "{body}");
            };
            let bytes = schema.encode_text(1, &text, JsonStyle::Plain, None).unwrap();
            assert_same(&bytes);
            by_serde.push(through_serde(&schema, &bytes).inspect(|it| assert_same(it)).is_some());
            let data = converted(&schema, &bytes);
            assert_eq!(*seen.entry(printed(&data)).or_insert(text.clone()), text, "{body}");
            let mut written = bytes[..5].to_vec();
            let result =
                protobuf::write(&schema.protobuf_type().unwrap(), data.view(), &mut written);
            by_converter.push(result.map(|()| assert_same(&written)).is_ok());
        }
    }
    assert_mostly_accepted(&by_serde);
    assert_mostly_accepted(&by_converter);
}

#[test]
fn a_time_has_one_form_whatever_its_digits() {
    let text = format!("{HEAD} message M {{ google.protobuf.Timestamp at = 1; }}");
    let schema = compile(Format::Protobuf, text);
    for at in ["2027-01-02T17:37:51.123Z", "2027-01-02T17:37:51.123456Z"] {
        let record = json!({"at": at});
        let bytes = schema.encode(1, &record, JsonStyle::Plain, None).unwrap();
        assert_eq!(printed(&converted(&schema, &bytes)), record.to_string());
    }
}
