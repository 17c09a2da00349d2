//! The converters for numbers and booleans, which Kafka's serializers write in big-endian order.

use bytes::{Buf, BufMut};

use crate::{Error, Result, Type, Value};

pub(super) fn write(kind: &Type, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    let invalid = || Error::bad_record(format!("the value is no {}", kind.name()));
    match (kind, value) {
        (Type::Bool, &Value::Bool(it)) => out.push(it.into()),
        (Type::Int16, &Value::Int(it)) => out.put_i16(it.try_into().map_err(|_| invalid())?),
        (Type::Int32, &Value::Int(it)) => out.put_i32(it.try_into().map_err(|_| invalid())?),
        (Type::Int64, &Value::Int(it)) => out.put_i64(it),
        (Type::Float32, &Value::Float(it)) => out.put_f32(it as f32),
        (Type::Float64, &Value::Float(it)) => out.put_f64(it),
        _ => return Err(invalid()),
    }
    Ok(())
}

pub(super) fn read(kind: &Type, mut bytes: &[u8]) -> Result<Value> {
    Ok(match (kind, bytes.len()) {
        (Type::Bool, 1) if bytes[0] <= 1 => Value::Bool(bytes[0] == 1),
        (Type::Int16, 2) => Value::Int(bytes.get_i16().into()),
        (Type::Int32, 4) => Value::Int(bytes.get_i32().into()),
        (Type::Int64, 8) => Value::Int(bytes.get_i64()),
        (Type::Float32, 4) => Value::Float(bytes.get_f32().into()),
        (Type::Float64, 8) => Value::Float(bytes.get_f64()),
        (_, count) => {
            return Err(Error::bad_record(format!("these {count} bytes are no {}", kind.name())));
        }
    })
}
