//! Converts between values and Protobuf messages. Fields are matched by name, so the message type
//! may be derived from the data's schema or be one of the user's.

use bigdecimal::{BigDecimal, ToPrimitive};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::Timestamp;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage, Value as Proto,
};
use time::{Date, Month};

use super::identifier;
use super::protobuf_schema::{DATE, DECIMAL, TIME, TIMESTAMP, entry_fields, wrapped_field};
use crate::{Error, Field, Result, Schema, Type, Value, View};

/// The Julian day of the Unix epoch.
const EPOCH_DAY: i32 = 2_440_588;
const NANOS_PER_MS: i64 = 1_000_000;

/// Writes a key or value as the first message of its file.
pub(super) fn write(kind: &MessageDescriptor, view: View<'_>, out: &mut Vec<u8>) -> Result<()> {
    // The short form of the message indexes.
    out.push(0);
    to_message(kind, view)?.encode(out).map_err(Error::bad_record)
}

fn to_message(kind: &MessageDescriptor, view: View<'_>) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(kind.clone());
    let mismatch = || Error::bad_record(format!("the value does not fit {}", kind.full_name()));
    if matches!(view.value, Value::Struct(_) | Value::Map(_)) {
        for (name, part) in view.fields() {
            let field =
                kind.get_field_by_name(name).or_else(|| kind.get_field_by_name(&identifier(name)));
            let missing = || Error::bad_record(format!("{} has no field {name}", kind.name()));
            set(&mut message, &field.ok_or_else(missing)?, part).map_err(|it| it.within(name))?;
        }
    } else if let Some(field) = wrapped_field(kind) {
        set(&mut message, &field, view)?;
    } else {
        for (number, part) in (1..).zip(logical_parts(kind, view).ok_or_else(mismatch)?) {
            let field = kind.get_field(number).ok_or_else(mismatch)?;
            set(&mut message, &field, View::new(None, &part))?;
        }
    }
    match kind.fields().find(|it| it.is_required() && !message.has_field(it)) {
        Some(field) => Err(Error::bad_record(format!("{} is required", field.name()))),
        None => Ok(message),
    }
}

/// The fields of the message for a logical type. The schema must name the type, and so the unit.
fn logical_parts(kind: &MessageDescriptor, view: View<'_>) -> Option<Vec<Value>> {
    let schema = view.schema?;
    let numbers = match (kind.full_name(), schema.name()?, view.value) {
        (DECIMAL, _, unscaled) => {
            let scale = schema.decimal_scale()?;
            let digits = unscaled.to_decimal(scale)?.digits().to_i64()?;
            return Some(vec![unscaled.clone(), digits.into(), scale.into()]);
        }
        (DATE, Schema::DATE, &Value::Int(days)) => {
            let date = Date::from_julian_day(days.to_i32()?.checked_add(EPOCH_DAY)?).ok()?;
            vec![i64::from(date.year()), u8::from(date.month()).into(), date.day().into()]
        }
        (TIME, Schema::TIME, &Value::Int(ms)) => {
            vec![ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000 * NANOS_PER_MS]
        }
        (TIMESTAMP, Schema::TIMESTAMP, &Value::Int(ms)) => {
            vec![ms.div_euclid(1000), ms.rem_euclid(1000) * NANOS_PER_MS]
        }
        (TIMESTAMP, Schema::ISO_TIMESTAMP, Value::String(text)) => {
            let Timestamp { seconds, nanos } = text.parse().ok()?;
            vec![seconds, nanos.into()]
        }
        _ => return None,
    };
    Some(numbers.into_iter().map(Value::Int).collect())
}

fn set(message: &mut DynamicMessage, field: &FieldDescriptor, view: View<'_>) -> Result<()> {
    let kind = field.kind();
    let item = |value| View::new(view.item_schema(), value);
    let value = match (view.value, entry_fields(field)) {
        (Value::Null, _) => return Ok(()),
        (Value::Array(items), _) => {
            Proto::List(items.iter().map(|it| to_proto(&kind, item(it))).collect::<Result<_>>()?)
        }
        (Value::Map(entries), Some([keys, values])) if field.is_map() => {
            let entries = entries.iter().map(|(key, value)| {
                let key = to_proto(&keys.kind(), View::new(None, key))?.into_map_key();
                let key = key.ok_or_else(|| Error::bad_record("a map cannot have this key"))?;
                Ok((key, to_proto(&values.kind(), item(value))?))
            });
            Proto::Map(entries.collect::<Result<_>>()?)
        }
        (Value::Map(entries), Some([keys, values])) => {
            let key_schema = match view.schema.map(Schema::kind) {
                Some(Type::Map(keys, _)) => Some(keys),
                _ => None,
            };
            let entries = entries.iter().map(|(key, value)| {
                let mut entry = DynamicMessage::new(keys.parent_message().clone());
                set(&mut entry, &keys, View::new(key_schema, key))?;
                set(&mut entry, &values, item(value))?;
                Ok(Proto::Message(entry))
            });
            Proto::List(entries.collect::<Result<_>>()?)
        }
        _ => to_proto(&kind, view)?,
    };
    if field.containing_oneof().is_some_and(|it| it.fields().any(|it| message.has_field(&it))) {
        return Err(Error::bad_record("another field of its oneof has a value too"));
    }
    // The library's error would quote the value.
    message.try_set_field(field, value).map_err(|_| Error::bad_record("it has another type"))
}

fn to_proto(kind: &Kind, view: View<'_>) -> Result<Proto> {
    let float = || match view.value {
        Value::Float(number) => Some(*number),
        Value::Int(number) => {
            let near = if *kind == Kind::Float { (*number as f32).into() } else { *number as f64 };
            (near as i128 == i128::from(*number)).then_some(near)
        }
        Value::Number(digits) => digits.parse().ok(),
        _ => None,
    };
    let value = match (kind, view.value) {
        (_, Value::Null) => return Err(Error::bad_record("Protobuf cannot hold a null item")),
        (Kind::Message(kind), _) => Some(Proto::Message(to_message(kind, view)?)),
        (Kind::Bool, Value::Bool(it)) => Some(Proto::Bool(*it)),
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, Value::Int(it)) => {
            it.to_i32().map(Proto::I32)
        }
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, Value::Int(it)) => Some(Proto::I64(*it)),
        (Kind::Uint32 | Kind::Fixed32, Value::Int(it)) => it.to_u32().map(Proto::U32),
        (Kind::Uint64 | Kind::Fixed64, Value::Int(it)) => it.to_u64().map(Proto::U64),
        (Kind::Float, _) => float()
            .filter(|it| (*it as f32).is_finite() == it.is_finite())
            .map(|it| Proto::F32(it as f32)),
        (Kind::Double, _) => float().map(Proto::F64),
        (Kind::String, Value::String(it)) => Some(Proto::String(it.to_string())),
        (Kind::Bytes, Value::Bytes(it)) => Some(Proto::Bytes(it.clone())),
        (Kind::Enum(_), Value::Int(it)) => it.to_i32().map(Proto::EnumNumber),
        (Kind::Enum(symbols), Value::String(name)) => {
            symbols.get_value_by_name(name).map(|it| Proto::EnumNumber(it.number()))
        }
        _ => None,
    };
    value.ok_or_else(|| Error::bad_record(format!("the value does not fit {kind:?}")))
}

/// Reads a message as a value of `schema`, which is derived from its type.
pub(super) fn read(message: &DynamicMessage, schema: &Schema) -> Result<Value> {
    let kind = message.descriptor();
    if let Some(field) = wrapped_field(&kind) {
        return read_field(message, &field, schema);
    }
    let Type::Struct(fields) = schema.kind() else {
        let invalid = || Error::bad_record(format!("the {} is out of range", kind.name()));
        return read_logical(message, schema).ok_or_else(invalid);
    };
    let values = kind.fields().zip(fields).map(|(field, Field { name, schema })| {
        read_field(message, &field, schema).map_err(|error| error.within(name))
    });
    values.collect::<Result<_>>().map(Value::Struct)
}

fn read_logical(message: &DynamicMessage, schema: &Schema) -> Option<Value> {
    let part = |number| message.get_field_by_number(number)?.as_i32().map(i64::from);
    Some(match message.descriptor().full_name() {
        DATE => {
            let month = Month::try_from(part(2)?.to_u8()?).ok()?;
            let date =
                Date::from_calendar_date(part(1)?.to_i32()?, month, part(3)?.to_u8()?).ok()?;
            Value::from(date.to_julian_day() - EPOCH_DAY)
        }
        TIME => {
            let [hour, minute, second, nanos] = [part(1)?, part(2)?, part(3)?, part(4)?];
            format!("{hour:02}:{minute:02}:{second:02}.{nanos:09}Z").into()
        }
        TIMESTAMP => {
            let seconds = message.get_field_by_number(1)?.as_i64()?;
            Timestamp { seconds, nanos: part(2)?.to_i32()? }.to_string().into()
        }
        _ => {
            let unscaled = Value::Bytes(message.get_field_by_number(1)?.as_bytes()?.clone());
            let number = unscaled.to_decimal(part(3)?.to_i16()?.into())?;
            return match schema.decimal_scale() {
                Some(scale) => {
                    (number.with_scale(scale) == number).then(|| Value::decimal(&number, scale))
                }
                None => Some(number.to_string().into()),
            };
        }
    })
}

fn read_field(message: &DynamicMessage, field: &FieldDescriptor, schema: &Schema) -> Result<Value> {
    if field.supports_presence() && !message.has_field(field) {
        return Ok(Value::Null);
    }
    let value = message.get_field(field);
    let (Type::Map(keys, values), Some([key_field, value_field])) =
        (schema.kind(), entry_fields(field))
    else {
        return from_proto(&value, &field.kind(), schema);
    };
    let mut entries = Vec::new();
    for entry in value.as_list().into_iter().flatten().filter_map(Proto::as_message) {
        entries
            .push((read_field(entry, &key_field, keys)?, read_field(entry, &value_field, values)?));
    }
    // The library's map has no stable order.
    let mut sorted = Vec::from_iter(value.as_map().into_iter().flatten());
    sorted.sort_unstable_by_key(|(key, _)| *key);
    for (key, value) in sorted {
        let key = from_proto(&key.clone().into(), &key_field.kind(), keys)?;
        entries.push((key, from_proto(value, &value_field.kind(), values)?));
    }
    Ok(Value::Map(entries))
}

fn from_proto(value: &Proto, kind: &Kind, schema: &Schema) -> Result<Value> {
    Ok(match (value, schema.kind()) {
        (Proto::Bool(it), _) => Value::Bool(*it),
        (Proto::I32(it), _) => Value::Int((*it).into()),
        (Proto::I64(it), _) => Value::Int(*it),
        (Proto::U32(it), _) => Value::Int((*it).into()),
        (Proto::U64(it), _) => Value::decimal(&BigDecimal::from(*it), 0),
        (Proto::F32(it), _) => Value::Float((*it).into()),
        (Proto::F64(it), _) => Value::Float(*it),
        (Proto::String(it), _) => it.as_str().into(),
        (Proto::Bytes(it), _) => Value::Bytes(it.clone()),
        (Proto::EnumNumber(number), _) => match kind.as_enum().and_then(|it| it.get_value(*number))
        {
            Some(symbol) => symbol.name().into(),
            None => number.to_string().into(),
        },
        (Proto::Message(message), _) => read(message, schema)?,
        (Proto::List(items), Type::Array(item)) => {
            Value::Array(items.iter().map(|it| from_proto(it, kind, item)).collect::<Result<_>>()?)
        }
        (_, kind) => return Err(Error::bad_record(format!("the value is no {}", kind.name()))),
    })
}

#[cfg(test)]
mod tests {
    use ottla_registry::{Definition, Format};

    use super::*;
    use crate::Data;
    use crate::convert::protobuf_schema::{self, Nullables, Reader};
    use crate::data::parse;

    fn compile(text: String) -> MessageDescriptor {
        let schema = ottla_registry::Schema::parse(Definition::new(Format::Protobuf, text), &[]);
        schema.unwrap().protobuf_type().unwrap()
    }

    fn round_trip(kind: &MessageDescriptor, data: &Data) -> Result<Data> {
        let bytes = to_message(kind, data.view())?.encode_to_vec();
        let message = DynamicMessage::decode(kind.clone(), &bytes[..]).unwrap();
        let schema = Reader::default().message(kind, 0).unwrap();
        Ok(Data::new(schema.clone(), read(&message, &schema)?))
    }

    #[test]
    fn nulls_and_logical_types_survive_a_round_trip() {
        let text = Schema::new(Type::String);
        let fields = [
            ("zero", Schema::new(Type::Int16)),
            ("none", text.clone().named("io.debezium.data.Enum").with_parameter("allowed", "é,\"")),
            ("price", Schema::decimal(2)),
            ("days", Schema::new(Type::Array(Schema::date()))),
            ("tags", Schema::new(Type::Map(text.clone(), text.optional()))),
            ("Inner", Schema::new(Type::Struct(Vec::new())).named("other.Inner")),
        ];
        let fields = fields.map(|(name, schema)| Field::new(name, schema.optional()));
        let schema = Schema::new(Type::Struct(fields.into())).named("shop.Row");
        let json = r#"{"zero":0,"none":null,"price":-1.5,"days":[-1,0],
            "tags":{"b":null,"a":""},"Inner":{}}"#;
        let row = Data::new(schema.clone(), parse::value(&json.into(), Some(&schema)).unwrap());
        for nullables in [Nullables::Optional, Nullables::Wrapper] {
            for data in [&row, &Data::from("text")] {
                let file =
                    protobuf_schema::write(data.schema.as_ref().unwrap(), nullables, &[]).unwrap();
                assert_eq!(round_trip(&compile(file), data).as_ref(), Ok(data));
            }
        }
    }

    #[test]
    fn times_come_back_as_text() {
        let fields =
            vec![Field::new("time", Schema::time()), Field::new("at", Schema::timestamp())];
        let schema = Schema::new(Type::Struct(fields));
        let kind = compile(protobuf_schema::write(&schema, Nullables::Optional, &[]).unwrap());
        let row = Data::new(schema, Value::Struct(vec![Value::Int(86_399_999), Value::Int(-1)]));
        let texts = vec!["23:59:59.999000000Z".into(), "1969-12-31T23:59:59.999Z".into()];
        assert_eq!(round_trip(&kind, &row).unwrap().value, Value::Struct(texts));
    }

    #[test]
    fn fields_keep_their_numbers_and_new_ones_reuse_none() {
        let mut earlier = Vec::new();
        for (columns, expected) in
            [("a b c", "a1 b2 c3"), ("b", "b2"), ("d b", "b2 d4"), ("a b c", "a1 b2 c3")]
        {
            let fields = columns.split(' ').map(|it| Field::new(it, Schema::new(Type::String)));
            let row = Schema::new(Type::Struct(fields.collect()));
            let event = Schema::new(Type::Struct(vec![Field::new("after", row)]));
            let kind =
                compile(protobuf_schema::write(&event, Nullables::Optional, &earlier).unwrap());
            let row = kind.child_messages().next().unwrap();
            let numbered = row.fields().map(|it| format!("{}{}", it.name(), it.number()));
            assert_eq!(Vec::from_iter(numbered).join(" "), expected);
            earlier.insert(0, kind);
        }
    }

    #[test]
    fn a_given_message_is_filled_by_name_and_drops_nothing() {
        let message = |body: &str| compile(format!("syntax = \"proto3\"; message M {{ {body} }}"));
        let kind = message(
            "enum E { A = 0; B = 1; } E e = 1; map<string, uint64> m = 2; \
             oneof o { int32 x = 3; bool y = 4; }",
        );
        let convert =
            |json: &str| round_trip(&kind, &parse::value(&json.into(), None).unwrap().into());
        let data = convert(r#"{"x":0,"m":{"b":2,"a":1},"e":"B"}"#).unwrap();
        assert_eq!(
            data.view().to_plain().unwrap(),
            br#"{"e":"B","m":{"a":1,"b":2},"x":0,"y":null}"#
        );
        for json in [r#"{"z":1}"#, r#"{"e":"C"}"#, r#"{"x":1,"y":true}"#, r#"{"x":3000000000}"#] {
            assert!(convert(json).is_err(), "{json}");
        }
        assert_eq!(Reader::default().message(&message("M a = 1; map<bool, M> b = 2;"), 0), None);
    }
}
