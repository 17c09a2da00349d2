//! Writes values in Avro's binary encoding.

use ottla_registry::JsonStyle;

use super::avro_schema::has_default;
use crate::data::print::Style;
use crate::{Error, Result, Schema, Type, Value, View};

/// Encodes a key or value with a schema of the user's. Decimals are passed as numbers, because that
/// schema may have another scale.
pub(super) fn encode_as(
    given: &ottla_registry::Schema,
    id: i32,
    view: View<'_>,
) -> Result<Vec<u8>> {
    let mut json = Vec::new();
    Style::READABLE.write(view, &mut json);
    let json = str::from_utf8(&json).map_err(Error::bad_record)?;
    given.encode_text(id, json, JsonStyle::Plain, None).map_err(Error::bad_record)
}

/// Writes a whole key or value.
pub(super) fn write(schema: &Schema, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    match value {
        // The registry's serializers write bytes at the top level without their length.
        Value::Bytes(bytes) => {
            // Some write a decimal with it, so its first byte must not look like that length.
            if let [first @ 1..0x80, rest @ ..] = &bytes[..]
                && usize::from(*first) == 2 * rest.len()
                && schema.decimal_scale().is_some()
            {
                out.push(0);
            }
            out.extend_from_slice(bytes);
        }
        value => required(schema, value, out)?,
    }
    Ok(())
}

fn long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn sized(bytes: &[u8], out: &mut Vec<u8>) {
    long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn block<T>(
    items: &[T],
    out: &mut Vec<u8>,
    write: impl Fn(&T, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    if !items.is_empty() {
        long(items.len() as i64, out);
    }
    items.iter().try_for_each(|item| write(item, out)).map(|()| out.push(0))
}

fn nullable(schema: &Schema, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    if schema.is_optional() {
        long((value.is_null() == has_default(schema)).into(), out);
        return if value.is_null() { Ok(()) } else { required(schema, value, out) };
    }
    required(schema, schema.default_value().filter(|_| value.is_null()).unwrap_or(value), out)
}

/// Writes a value for the Avro schema that is derived from `schema`.
fn required(schema: &Schema, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    match (schema.kind(), value) {
        (Type::Bool, Value::Bool(it)) => out.push((*it).into()),
        (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64, Value::Int(it)) => long(*it, out),
        (Type::Float32, Value::Float(it)) => out.extend((*it as f32).to_le_bytes()),
        (Type::Float64, Value::Float(it)) => out.extend(it.to_le_bytes()),
        (Type::String, Value::String(it)) => sized(it.as_bytes(), out),
        (Type::Bytes, Value::Bytes(it)) => sized(it, out),
        (Type::Array(item), Value::Array(all)) => {
            block(all, out, |it, out| nullable(item, it, out))?
        }
        (Type::Map(keys, values), Value::Map(all)) => block(all, out, |(key, value), out| {
            nullable(keys, key, out).and_then(|()| nullable(values, value, out))
        })?,
        (Type::Struct(fields), Value::Struct(values)) if fields.len() == values.len() => {
            for (field, value) in fields.iter().zip(values) {
                nullable(&field.schema, value, out).map_err(|error| error.within(&field.name))?;
            }
        }
        (kind, _) => return Err(Error::bad_record(format!("the value is no {}", kind.name()))),
    }
    Ok(())
}
