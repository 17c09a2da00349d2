//! Draws schemas and values of each format, and takes them through every reader and writer: the
//! styles of JSON, the converters, and serde, which `Registered<T>` uses. Each value must come back
//! equal or be refused, so values that differ still differ.

mod avro;
mod json;
mod protobuf;

use std::sync::Arc;

use bigdecimal::BigDecimal;
use fastrand::Rng;
use ottla_registry::{Definition, Format, Framed, JsonStyle, Schema};
use serde_json::Value as Json;

use super::reader::Reader;
use crate::data::parse;
use crate::data::print::Style;
use crate::{Data, Value};

const VALUES_PER_SCHEMA: usize = 8;

/// A generator for each seed. `OTTLA_TEST_SEEDS` sets their number.
fn seeds() -> impl Iterator<Item = Rng> {
    let count = std::env::var("OTTLA_TEST_SEEDS").ok().and_then(|it| it.parse().ok());
    (0..count.unwrap_or(200)).map(Rng::with_seed)
}

fn pick<T: Clone>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())].clone()
}

fn compile(format: Format, text: impl ToString) -> Arc<Schema> {
    let text = text.to_string();
    let schema = Schema::parse(Definition::new(format, &text), &[]);
    Arc::new(schema.unwrap_or_else(|error| panic!("{error}: {text}")))
}

fn framed(bytes: &[u8]) -> Framed<'_> {
    Framed::parse(bytes, None).unwrap()
}

fn plain(schema: &Schema, bytes: &[u8]) -> String {
    schema.decode(&framed(bytes), JsonStyle::Plain).unwrap()
}

/// What a sink's converter makes of a record.
fn converted(schema: &Arc<Schema>, bytes: &[u8]) -> Data {
    let data = Reader::new(schema.format(), Arc::clone(schema)).read(&framed(bytes), false);
    data.unwrap_or_else(|error| panic!("{error}: {} in {schema:?}", plain(schema, bytes)))
}

/// The JSON that the file and HTTP sinks write.
fn printed(data: &Data) -> String {
    let mut text = Vec::new();
    Style::READABLE.write(data.view(), &mut text);
    String::from_utf8(text).unwrap()
}

/// A text that is equal for JSON with the same value, to all digits. A null field is left out.
fn canonical(json: &str) -> String {
    fn spell(value: &Value) -> String {
        match value {
            Value::Int(number) => BigDecimal::from(*number).normalized().to_string(),
            Value::Number(digits) => digits.parse::<BigDecimal>().unwrap().normalized().to_string(),
            Value::Array(items) => {
                format!("[{}]", Vec::from_iter(items.iter().map(spell)).join(","))
            }
            Value::Map(entries) => {
                let present = entries.iter().filter(|(_, it)| !it.is_null());
                let mut all =
                    Vec::from_iter(present.map(|(key, it)| spell(key) + ":" + &spell(it)));
                all.sort();
                format!("{{{}}}", all.join(","))
            }
            other => format!("{other:?}"),
        }
    }
    spell(&parse::value(&json.into(), None).unwrap())
}

/// Reads a record as a Rust value, and asserts that writing that stores the same value. Returns the
/// new record, unless it is refused.
fn through_serde(schema: &Schema, bytes: &[u8]) -> Option<Vec<u8>> {
    let read = |bytes: &[u8]| schema.deserialize::<Json>(&framed(bytes), schema).unwrap();
    let value = read(bytes);
    let written = schema.serialize(1, &value).ok()?;
    let [before, after] = [value, read(&written)].map(|it| it.to_string());
    assert_eq!(canonical(&after), canonical(&before), "{before} in {schema:?}");
    Some(written)
}

/// Refusing everything would satisfy the other assertions.
#[track_caller]
fn assert_mostly_accepted(outcomes: &[bool]) {
    let accepted = outcomes.iter().filter(|it| **it).count();
    assert!(accepted * 2 > outcomes.len(), "{accepted} of {} were accepted", outcomes.len());
}
