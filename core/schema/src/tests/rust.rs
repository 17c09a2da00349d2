//! Rust values, which `Registered<T>` writes and reads.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::Ipv4Addr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Created {
    id: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cancelled {
    id: i64,
    reason: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Created(Created),
    Cancelled(Cancelled),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Paid { id: i64 },
    Created(Created),
    Closed,
    Long(i64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Colour {
    Red,
    Null,
    Blue,
}

fn event(name: &str, more: &[Value]) -> Value {
    let fields = [&[json!({"name": "id", "type": "long"})], more].concat();
    json!({"type": "record", "name": name, "namespace": "shop", "fields": fields})
}

fn read<T: DeserializeOwned>(writer: &Schema, bytes: &[u8], reader: &Schema) -> Result<T, String> {
    writer.deserialize(&Framed::parse(bytes, None).unwrap(), reader).map_err(|it| it.to_string())
}

/// Asserts that `value` is stored as the plain JSON `text`, and reads back equal.
#[track_caller]
fn assert_stored<T>(kind: &Value, value: T, text: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let schema = parse(Avro, kind);
    let bytes = schema.serialize(1, &value).unwrap();
    let framed = Framed::parse(&bytes, None).unwrap();
    assert_eq!(schema.decode(&framed, JsonStyle::Plain).unwrap(), text);
    assert_eq!(read(&schema, &bytes, &parse(Avro, kind)), Ok(value));
}

#[track_caller]
fn assert_refused(schema: &Schema, value: impl Serialize, reason: &str) {
    let error = schema.serialize(1, &value).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_decimal_is_stored_as_its_number() {
    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2});
    let prices = json!({"type": "array", "items": price});
    assert_stored(&prices, vec!["12.50".to_owned()], r#"["12.50"]"#);
    assert_stored(&prices, vec![12.5], r#"["12.50"]"#);
    assert_stored(&prices, vec![vec![4_u8, 226]], r#"["12.50"]"#);
    assert_refused(&parse(Avro, prices), ["12.505"], "2 digits after the point");
}

#[test]
fn what_the_schema_lacks_is_refused() {
    let colour = json!({"type": "enum", "name": "C", "symbols": ["Red", "Null"], "default": "Red"});
    assert_stored(&json!(["null", colour]), Some(Colour::Null), r#""Null""#);
    assert_refused(&parse(Avro, colour), Colour::Blue, "is not one of Red");
    let cancelled = Cancelled { id: 1, reason: String::new() };
    assert_refused(&parse(Avro, event("Created", &[])), cancelled, "reason: it is not in the");
    assert_refused(&parse(Avro, json!("long")), u64::MAX, "expected long");
    assert_refused(&parse(Avro, json!(["null", "long"])), f64::NAN, "found NaN");
    let nan = BTreeMap::from([("a", f64::NAN)]);
    assert_refused(&proto("message M { double a = 1; }"), &nan, "NaN");
    assert_refused(&parse(Json, json!({})), &nan, "NaN");
}

#[test]
fn a_rust_type_chooses_its_branch_and_its_form() {
    assert_stored(&json!("long"), 7_u64, "7");
    assert_stored(&json!(["int", "long"]), 7_i64, r#"{"long":7}"#);
    assert_stored(&json!(["double", "float"]), f32::INFINITY, r#"{"float":"Infinity"}"#);
    assert_stored(&json!(["null", "bytes"]), Some("a".to_owned()), r#""YQ==""#);
    assert_stored(&json!("bytes"), vec![97_u8], r#""YQ==""#);
    assert_stored(&json!({"type": "fixed", "name": "F", "size": 8}), 1_u64, r#""AQAAAAAAAAA=""#);
    assert_stored(&json!({"type": "int", "logicalType": "date"}), "1970-01-03".to_owned(), "2");
    assert_stored(&json!("string"), Ipv4Addr::LOCALHOST, r#""127.0.0.1""#);
    assert_stored(&json!({"type": "array", "items": "int"}), Ipv4Addr::LOCALHOST, "[127,0,0,1]");
}

#[test]
fn a_variant_is_the_branch_of_its_name() {
    let closed = json!({"type": "record", "name": "Closed", "fields": []});
    let events = json!(["null", event("Created", &[]), event("Paid", &[]), closed, "long"]);
    assert_stored(&events, Some(Event::Paid { id: 1 }), r#"{"shop.Paid":{"id":1}}"#);
    assert_stored(&events, Event::Created(Created { id: 1 }), r#"{"shop.Created":{"id":1}}"#);
    assert_stored(&events, Event::Closed, "{}");
    assert_stored(&events, Event::Long(1), "1");
    let fields = json!([{"name": "type", "type": "string"}, {"name": "value", "type": "long"}]);
    assert_stored(&record(fields), Event::Long(1), r#"{"type":"Long","value":1}"#);

    let schema = parse(Avro, events);
    let paid = schema.serialize(1, &Event::Paid { id: 1 }).unwrap();
    assert!(read::<Created>(&schema, &paid, &schema).unwrap_err().contains("shop.Paid cannot"));
    assert!(read::<Untagged>(&schema, &paid, &schema).is_err());
    assert_refused(&schema, json!({"id": 1}), "it fits shop.Created and shop.Paid");
}

#[test]
fn an_event_of_another_version_keeps_its_type() {
    let reason = json!({"name": "reason", "type": "string"});
    let (created, cancelled) = (event("Created", &[]), event("Cancelled", &[reason]));
    let old = parse(Avro, json!([created, cancelled]));
    let new = parse(Avro, json!(["null", created, cancelled]));
    let value = Untagged::Cancelled(Cancelled { id: 1, reason: "late".to_owned() });
    let bytes = old.serialize(1, &value).unwrap();
    assert_eq!(read(&old, &bytes, &new), Ok(value));
    let error = read::<Created>(&old, &bytes, &parse(Avro, created)).unwrap_err();
    assert_eq!(error, "shop.Cancelled cannot be read as shop.Created");
}

#[test]
fn a_number_is_not_read_in_another_unit() {
    let time = |unit| json!({"type": "long", "logicalType": unit});
    let price =
        |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": scale});
    for (old, new) in [(time("timestamp-millis"), time("timestamp-micros")), (price(1), price(2))] {
        let (old, new) = (parse(Avro, old), parse(Avro, new));
        let bytes = old.serialize(1, &5).unwrap();
        assert!(read::<Value>(&old, &bytes, &new).unwrap_err().contains("has changed"));
    }
}

#[test]
fn an_enum_comes_back_from_a_nullable_string() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Side {
        Buy,
        Sell,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        String,
        Number,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Text {
        Null,
        String(String),
    }
    let nullable = json!(["null", "string"]);
    assert_stored(&nullable, Side::Buy, r#""Buy""#);
    assert_stored(&nullable, Side::Sell, r#""Sell""#);
    assert_stored(&nullable, Some(Kind::String), r#""String""#);
    assert_stored(&nullable, Some(Kind::Number), r#""Number""#);
    assert_stored(&nullable, Text::String("Null".to_owned()), r#""Null""#);
    assert_stored(&nullable, Text::Null, "null");
    let schema = parse(Avro, nullable);
    assert!(read::<Side>(&schema, &schema.serialize(1, &()).unwrap(), &schema).is_err());
}

#[test]
fn a_float_takes_no_number_that_it_would_round() {
    assert_stored(&json!("float"), 0.1_f32, "0.1");
    assert_stored(&json!("float"), 0.5_f64, "0.5");
    assert_refused(&parse(Avro, json!(["null", "float"])), 0.1_f64, "use an f32");
    assert_refused(&parse(Avro, json!("double")), i64::MAX, "would round");
    let message = proto("message M { float a = 1; }");
    assert!(message.serialize(1, &BTreeMap::from([("a", 0.1_f32)])).is_ok());
    assert_refused(&message, BTreeMap::from([("a", 0.123_456_789_f64)]), "use an f32");
}
