//! Refuses JSON that `prost-reflect` accepts but stores as another value.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::{Map, Value};

use crate::error::{Result, SchemaError, fail};
use crate::memory::children;
use crate::numbers::{FIRST_INEXACT_INTEGER, RoundedNumbers};

/// Checks a value that the library has accepted as a `kind`.
pub(super) fn check(kind: &Kind, json: &Value, rounded: &RoundedNumbers<'_>) -> Result<()> {
    match (kind, json) {
        (Kind::Message(message), _) => check_message(message, json, rounded),
        (Kind::Float | Kind::Double, Value::String(text)) => {
            let is_infinite = match kind {
                Kind::Float => text.parse().is_ok_and(f32::is_infinite),
                _ => text.parse().is_ok_and(f64::is_infinite),
            };
            if is_infinite && text.contains(char::is_numeric) {
                return fail("the number is too large");
            }
            rounded.check_float(json, *kind == Kind::Float)
        }
        (Kind::Float | Kind::Double, _) => rounded.check_float(json, *kind == Kind::Float),
        (_, Value::Number(number)) if number.is_f64() => {
            let is_large = number.as_f64().is_some_and(|it| it.abs() >= FIRST_INEXACT_INTEGER);
            if is_large || rounded.original(json).is_some() {
                return fail("expected an integer in range, without a point or an exponent");
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check_message(
    kind: &MessageDescriptor,
    json: &Value,
    rounded: &RoundedNumbers<'_>,
) -> Result<()> {
    match (kind.full_name(), json) {
        ("google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue", _) => {
            match json {
                Value::Number(_) => rounded.check_float(json, false),
                _ => children(json).try_for_each(|it| check_message(kind, it, rounded)),
            }
        }
        ("google.protobuf.Any", _) => {
            let name = json["@type"].as_str().and_then(|url| url.rsplit('/').next());
            let packed = name.and_then(|name| kind.parent_pool().get_message_by_name(name));
            packed.map_or(Ok(()), |packed| {
                let is_wrapped = packed.package_name() == "google.protobuf";
                check_message(&packed, if is_wrapped { &json["value"] } else { json }, rounded)
            })
        }
        (_, Value::Object(fields)) => check_fields(kind, fields, rounded),
        (_, Value::Null) => Ok(()),
        // A wrapper, such as `Int64Value`, is written as its only field.
        _ => match kind.get_field_by_name("value").map(|field| field.kind()) {
            Some(Kind::Message(_)) | None => Ok(()),
            Some(wrapped) => check(&wrapped, json, rounded),
        },
    }
}

fn check_fields(
    kind: &MessageDescriptor,
    fields: &Map<String, Value>,
    rounded: &RoundedNumbers<'_>,
) -> Result<()> {
    let find =
        |name: &str| kind.get_field_by_json_name(name).or_else(|| kind.get_field_by_name(name));
    for (name, json) in fields {
        let Some(field) = find(name) else { continue };
        if name != field.json_name() && fields.contains_key(field.json_name()) {
            let reason = format!("it is also given as {}", field.json_name());
            return Err(SchemaError::new(reason).within(name));
        }
        if kind.get_field_by_name(name).is_some_and(|it| it != field) {
            let reason = format!("it is also the JSON name of {}", field.name());
            return Err(SchemaError::new(reason).within(name));
        }
        let item = match field.kind() {
            Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
            other => other,
        };
        let checked = match field.is_list() || field.is_map() {
            true => children(json).try_for_each(|it| check(&item, it, rounded)),
            false => check(&item, json, rounded),
        };
        checked.map_err(|error| error.within(name))?;
    }
    Ok(())
}
