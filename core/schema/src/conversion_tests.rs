//! Tests that a conversion from or to JSON is exact, or else refused.

use serde_json::json;

use crate::{Definition, Format, Framed, JsonStyle, Schema};

fn parse(format: Format, text: impl ToString) -> Schema {
    Schema::parse(Definition::new(format, text.to_string()), &[]).unwrap()
}

/// Asserts that `json` reads back as, or is refused with, a text that contains `expected`.
#[track_caller]
fn assert_outcome(schema: &Schema, json: &str, expected: Result<&str, &str>) {
    let encoded = schema.encode_text(1, json, JsonStyle::Plain, None).map_err(|it| it.to_string());
    let decode = |bytes: Vec<u8>| {
        schema.decode(&Framed::parse(&bytes, None).unwrap(), JsonStyle::Plain).unwrap()
    };
    match (encoded.map(decode), expected) {
        (Ok(found), Ok(text)) | (Err(found), Err(text)) if found.contains(text) => {}
        (found, _) => panic!("{json}: {found:?}"),
    }
}

#[test]
fn avro_decimals_keep_their_digits_within_their_precision() {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 18});
    let list = parse(Format::Avro, json!({"type": "array", "items": decimal}));
    let neighbours = Ok(r#"["1.234567890123456789","1.234567890123456788"]"#);
    assert_outcome(&list, "[1.234567890123456789, 1234567890123456788e-18]", neighbours);
    assert_outcome(&list, "[-99.999999999999999999]", Ok("-99.999999999999999999"));
    assert_outcome(&list, "[100]", Err("at most 20 digits"));
    assert_outcome(&list, "[1.0000000000000000001]", Err("18 digits after the point"));
    assert_outcome(&list, "[1e-999999999]", Err("18 digits after the point"));
    let either = parse(Format::Avro, json!(["double", decimal]));
    assert_outcome(&either, "1.234567890123456789", Ok("1.234567890123456789"));
    assert_outcome(&either, r#""1e999""#, Err("expected double"));
}

#[test]
fn the_record_of_an_avro_union_is_not_guessed() {
    let record = |name, fields| json!({"type": "record", "name": name, "fields": fields});
    let id = json!({"name": "id", "type": "int"});
    let created = record("Created", json!([id, {"name": "n", "type": "int", "default": 0}]));
    let [paid, cancelled] = ["Paid", "Cancelled"].map(|name| record(name, json!([id])));
    assert_outcome(&parse(Format::Avro, json!([created, paid])), r#"{"id":1}"#, Ok(r#"{"id":1}"#));
    let alike = parse(Format::Avro, json!([paid, cancelled]));
    assert_outcome(&alike, r#"{"id":1}"#, Err("fits Paid and Cancelled"));
    assert_outcome(&alike, r#"{"Cancelled":{"id":1}}"#, Ok(r#"{"Cancelled":{"id":1}}"#));
}

#[test]
fn a_branch_is_named_only_if_its_bare_text_would_mean_another() {
    let colour = json!({"type": "enum", "name": "n.Colour", "symbols": ["RED"]});
    let record = |name, kind| {
        let field = json!({"name": "v", "type": kind});
        json!({"type": "record", "name": name, "fields": [field]})
    };
    let longs = json!({"type": "map", "values": "long"});
    let maps = json!({"type": "map", "values": longs});
    for (union, texts) in [
        (json!(["null", "int", "long"]), r#"null,5,{"long":5},5000000000"#),
        (json!(["long", "int"]), r#"5,{"int":5}"#),
        (json!(["float", "double"]), r#"1.5,{"float":1.5},{"float":7.038531e-26}"#),
        (json!(["string", colour]), r#""RED",{"n.Colour":"RED"}"#),
        (json!([colour, "string"]), r#""RED",{"string":"RED"},"BLUE""#),
        (json!(["bytes", "string"]), r#""AQ==",{"bytes":"AQ=="}"#),
        (json!(["string", "double"]), r#"1.5,"NaN",{"double":"NaN"}"#),
        (
            json!([record("A", "long"), record("B", "string")]),
            r#"{"v":1},{"v":"x"},{"B":{"v":"1"}}"#,
        ),
        (json!([longs, record("A", "int")]), r#"{"v":1},{"A":{"v":1}}"#),
        (json!([maps, record("A", "int")]), r#"{"map":{"map":{}}}"#),
        (json!(["int", "long", longs]), r#"{"int":1},{"long":1},{"map":{"long":1}}"#),
    ] {
        let schema = parse(Format::Avro, json!({"type": "array", "items": union}));
        let list = format!("[{texts}]");
        assert_outcome(&schema, &list, Ok(&list));
    }
}

#[test]
fn a_default_is_the_first_branch_of_its_json_type() {
    let field = json!({"name": "v", "type": ["bytes", "string"], "default": "a"});
    let schema = parse(Format::Avro, json!({"type": "record", "name": "R", "fields": [field]}));
    assert_outcome(&schema, "{}", Ok(r#"{"v":{"bytes":"YQ=="}}"#));
}

#[test]
fn new_data_may_not_have_a_time_in_another_unit() {
    let at = json!({"type": "long", "logicalType": "timestamp-millis"});
    let schema = parse(Format::Avro, json!({"type": "map", "values": [at, "double"]}));
    let encode = |at: &str| schema.encode_new(1, &format!(r#"{{"at":{at}}}"#), None);
    let refusal = encode("1798911471").unwrap_err().to_string();
    assert!(refusal.starts_with("field at: 1798911471 would mean 1970-01-21"), "{refusal}");
    assert!(encode("1798911471000").is_ok());
    let copied = schema.encode_text(1, r#"{"at":1798911471}"#, JsonStyle::Plain, None);
    assert_eq!(encode(r#""1970-01-21T19:41:51.471Z""#), copied);
}

#[test]
fn protobuf_refuses_what_it_would_change() {
    let text = r#"syntax = "proto3"; import "google/protobuf/wrappers.proto";
        message M { int64 an_id = 1; map<string, google.protobuf.Int64Value> m = 2;
                    repeated float f = 3; }"#;
    let schema = parse(Format::Protobuf, text);
    assert_outcome(&schema, r#"{"anId":1e3,"f":[0.10000000000000001]}"#, Ok(r#""1000""#));
    assert_outcome(&schema, r#"{"an_id":-9223372036854775809}"#, Err("expected an integer"));
    assert_outcome(&schema, r#"{"m":{"a":1.00000000000000001}}"#, Err("expected an integer"));
    assert_outcome(&schema, r#"{"an_id":1,"anId":2}"#, Err("also given"));
    assert_outcome(&schema, r#"{"m":{"a":1,"a":2}}"#, Err("twice"));
    assert_outcome(&schema, r#"{"f":["1e39"]}"#, Err("too large"));
    let crossed = r#"syntax = "proto2";
        message M { optional int32 a = 1 [json_name = "b"];
                    optional int32 b = 2 [json_name = "c"]; }"#;
    assert_outcome(&parse(Format::Protobuf, crossed), r#"{"b":1}"#, Err("JSON name of a"));
}

#[test]
fn an_any_of_an_unknown_type_hides_no_other_field() {
    let text = r#"syntax = "proto3"; import "google/protobuf/any.proto";
        message M { int32 n = 1; repeated google.protobuf.Any a = 2; }"#;
    let bytes = b"\0\0\0\0\x01\0\x08\x07\x12\x08\n\x02/X\x12\x02\x08\x01\x12\x04\n\x02/M";
    let framed = Framed::parse(bytes, None).unwrap();
    let decoded = parse(Format::Protobuf, text).decode(&framed, JsonStyle::Plain).unwrap();
    let expected = r#"{"n":7,"a":[{"@bytes":"CAE=","@type":"/X"},{"@type":"/M","n":0,"a":[]}]}"#;
    assert_eq!(decoded, expected);
}

#[test]
fn avro_integers_may_have_a_point_if_they_are_exact() {
    let long = parse(Format::Avro, json!({"type": "array", "items": ["null", "long"]}));
    assert_outcome(&long, "[250.0, -1e3]", Ok("[250,-1000]"));
    for inexact in ["[250.5]", "[1.00000000000000001]", "[9007199254740993.0]"] {
        assert_outcome(&long, inexact, Err("expected long"));
    }
    assert_outcome(&parse(Format::Avro, json!(["long", "float"])), "250.0", Ok("250.0"));
}

#[test]
fn avro_times_may_be_text_if_nothing_is_lost() {
    for (kind, logical_type, text, expected) in [
        ("long", "timestamp-millis", "1970-01-01T01:00:01.5+01:00", Ok("[1500]")),
        ("long", "timestamp-millis", "1970-01-01T00:00:00.0001Z", Err("such as")),
        ("long", "timestamp-millis", "10m", Err("such as")),
        ("long", "timestamp-micros", "1969-12-31 23:59:59.999999", Ok("[-1]")),
        ("long", "local-timestamp-millis", "1970-01-01T01:00:00+01:00", Err("such as")),
        ("int", "date", "1969-12-30", Ok("[-2]")),
        ("int", "date", "1970-01-01T12:00:00", Err("such as")),
        ("int", "time-millis", "00:01:00", Ok("[60000]")),
        ("long", "other", "1970-01-01", Err("expected long")),
    ] {
        let items = json!(["null", {"type": kind, "logicalType": logical_type}]);
        let schema = parse(Format::Avro, json!({"type": "array", "items": items}));
        assert_outcome(&schema, &json!([text]).to_string(), expected);
    }
}

#[test]
fn a_float_rounds_a_fraction_but_no_integer() {
    let fields = json!([{"name": "f", "type": ["null", "float"]},
        {"name": "d", "type": ["null", "double"]}]);
    let avro = parse(Format::Avro, json!({"type": "record", "name": "R", "fields": fields}));
    let text = r#"syntax = "proto3"; import "google/protobuf/struct.proto";
        message M { float f = 1; double d = 2; google.protobuf.Struct s = 3; }"#;
    let protobuf = parse(Format::Protobuf, text);
    for (json, expected) in [
        (r#"{"f":16777217}"#, Err("a float would round the integer 16777217")),
        (r#"{"f":123456789012345670000}"#, Err("a float would round")),
        (r#"{"d":-9007199254740993}"#, Err("a double would round")),
        (r#"{"f":16777216,"d":16777217}"#, Ok(r#""f":16777216.0,"d":16777217.0"#)),
        (r#"{"f":0.1,"d":0.10000000000000001}"#, Ok(r#""f":0.1,"d":0.1"#)),
        (r#"{"d":1152921504606846976}"#, Ok("1.152921504606847e")),
        (r#"{"d":1152921504606847000}"#, Ok("1.152921504606847e")),
    ] {
        assert_outcome(&avro, json, expected);
        assert_outcome(&protobuf, json, expected);
    }
    for json in [r#"{"f":"16777217"}"#, r#"{"s":{"a":[9007199254740993]}}"#] {
        assert_outcome(&protobuf, json, Err("would round"));
    }
}

#[test]
fn avro_times_are_listed_with_their_milliseconds() {
    let time = |kind, unit| json!({"type": kind, "logicalType": unit});
    let items = json!([time("int", "date"), time("long", "timestamp-micros"), "double"]);
    let schema = parse(Format::Avro, json!({"type": "array", "items": items}));
    let bytes = schema.encode_text(1, r#"[2,{"long":-1},0.5]"#, JsonStyle::Plain, None).unwrap();
    let times = schema.times(&Framed::parse(&bytes, None).unwrap()).unwrap();
    assert_eq!(
        Vec::from_iter(times.iter().map(|it| [it.number, it.ms])),
        [[2, 172_800_000], [-1, -1]]
    );
}
