//! Times the decoding of records to JSON: `cargo bench -p ottla-schema [-- FORMAT]`.
//!
//! A format always decodes the same number of records, so callgrind can compare two builds of it.

use std::hint::black_box;
use std::time::Instant;

use ottla_schema::{Definition, Format, Framed, JsonStyle, Schema};
use serde_json::{Value, json};

const DISTINCT_RECORDS: u32 = 1_000;
const ROUNDS: u32 = 200;

/// A schema, and the record with each number.
struct Case {
    name: &'static str,
    definition: Definition,
    record: fn(u32) -> Value,
}

fn order(number: u32) -> Value {
    json!({
        "id": number,
        "customer": format!("customer-{number}"),
        "price": f64::from(number) + 0.25,
        "tags": ["a", "b"],
    })
}

/// An order with two unions of several types.
fn order_with_event(number: u32) -> Value {
    let mut order = order(number);
    (order["any"], order["event"]) = match number % 3 {
        0 => (Value::Null, json!({"cents": number})),
        1 => (json!(number), json!({"cents": number, "reason": "late"})),
        _ => (json!("text"), json!({"cents": number})),
    };
    order
}

fn avro_record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields = fields.iter().map(|(name, kind)| json!({"name": name, "type": kind}));
    json!({"type": "record", "name": name, "fields": fields.collect::<Value>()})
}

fn cases() -> [Case; 4] {
    let fields = [
        ("id", json!("long")),
        ("customer", json!("string")),
        ("price", json!("double")),
        ("tags", json!({"type": "array", "items": "string"})),
    ];
    let nullable = fields.clone().map(|(name, kind)| (name, json!(["null", kind])));
    let events = json!([
        avro_record("Created", &[("cents", json!("long"))]),
        avro_record("Cancelled", &[("cents", json!("long")), ("reason", json!("string"))]),
    ]);
    let unions = [("any", json!(["null", "boolean", "long", "string"])), ("event", events)];
    let avro = |fields: &[(&str, Value)]| {
        Definition::new(Format::Avro, avro_record("Order", fields).to_string())
    };
    let protobuf = r#"syntax = "proto3";
        message Order {
            int64 id = 1; string customer = 2; double price = 3; repeated string tags = 4;
        }"#;
    let json_schema = r#"{"type": "object", "properties": {"id": {"type": "integer"}}}"#;
    [
        Case { name: "avro-nullable", definition: avro(&nullable), record: order },
        Case {
            name: "avro-unions",
            definition: avro(&[&fields[..], &unions].concat()),
            record: order_with_event,
        },
        Case {
            name: "protobuf",
            definition: Definition::new(Format::Protobuf, protobuf),
            record: order,
        },
        Case {
            name: "json",
            definition: Definition::new(Format::Json, json_schema),
            record: order,
        },
    ]
}

#[expect(clippy::disallowed_methods, reason = "a benchmark reads the real clock")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Cargo passes options of its own.
    let wanted = std::env::args().skip(1).find(|it| !it.starts_with('-'));
    for case in cases().into_iter().filter(|it| wanted.as_ref().is_none_or(|name| name == it.name))
    {
        let schema = Schema::parse(case.definition, &[])?;
        let encode = |number| schema.encode(1, &(case.record)(number), JsonStyle::Plain, None);
        let records = (0..DISTINCT_RECORDS).map(encode).collect::<Result<Vec<_>, _>>()?;
        let began = Instant::now();
        for bytes in (0..ROUNDS).flat_map(|_| &records) {
            let framed = Framed::parse(bytes, None).ok_or("a record has no schema id")?;
            black_box(schema.decode(&framed, JsonStyle::Plain)?);
        }
        println!("{}: {:?} per record", case.name, began.elapsed() / (DISTINCT_RECORDS * ROUNDS));
    }
    Ok(())
}
