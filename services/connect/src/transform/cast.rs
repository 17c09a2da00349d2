//! `Cast`: converts fields, or a whole key or value, to another primitive type.

use std::fmt::{Debug, UpperExp};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::ToPrimitive;

use super::reshape::Reshaper;
use super::timestamp::iso_text;
use super::{Built, checked, part_of};
use crate::data::SchemaCache;
use crate::{Config, Data, Error, Result, Schema, Setting, Type, Value, View};

const ADVICE: &str = "write one type, or each as field:type, with int8, int16, int32, int64, \
                      float32, float64, boolean or string";

struct Cast {
    target: Type,
    schemas: SchemaCache<Schema>,
}

impl Cast {
    fn parse(name: &str) -> Option<Self> {
        let target = match name.trim().to_lowercase().as_str() {
            "float32" => Type::Float32,
            "float64" => Type::Float64,
            "float" | "double" | "bytes" => return None,
            name => Type::primitive(name)?,
        };
        Some(Self { target, schemas: SchemaCache::default() })
    }

    fn apply(&mut self, data: &mut Data) -> Result<()> {
        let Self { target, schemas } = self;
        let invalid = || Error::bad_record(format!("the value does not fit {}", target.name()));
        data.value = convert(data.view(), target).ok_or_else(invalid)?;
        if let Some(schema) = &mut data.schema {
            *schema = schemas.derive(schema, |old| {
                let default =
                    old.default_value().and_then(|it| convert(View::new(Some(old), it), target));
                Schema::new(target.clone())
                    .with_optional(old.is_optional())
                    .with_default(default.into())
            });
        }
        Ok(())
    }
}

/// `None` if the value has no form in `target`. Java would wrap an integer that is too large.
pub(super) fn convert(view: View<'_>, target: &Type) -> Option<Value> {
    Some(match (target, view.value) {
        (_, Value::Null) => Value::Null,
        (Type::Bool, Value::String(text)) => text.eq_ignore_ascii_case("true").into(),
        (Type::Bool, _) => (float(view)?.abs() >= 1.0).into(),
        (Type::Int8, _) => Value::Int(integer(view)?.to_i8()?.into()),
        (Type::Int16, _) => Value::Int(integer(view)?.to_i16()?.into()),
        (Type::Int32, _) => Value::Int(integer(view)?.to_i32()?.into()),
        (Type::Int64, _) => Value::Int(integer(view)?),
        // By way of text, so that 0.1 stays 0.1 where no schema tells the precision.
        (Type::Float32, _) => Value::Float((float(view)? as f32).to_string().parse().ok()?),
        (Type::Float64, _) => Value::Float(float(view)?),
        (Type::String, Value::String(_)) => view.value.clone(),
        (Type::String, _) => text(view)?.into(),
        _ => return None,
    })
}

fn decimal(view: View<'_>) -> Option<bigdecimal::BigDecimal> {
    view.value.to_decimal(view.schema?.decimal_scale()?)
}

fn integer(view: View<'_>) -> Option<i64> {
    match view.value {
        Value::Int(number) => Some(*number),
        Value::String(text) => text.parse().ok(),
        Value::Bytes(_) => decimal(view)?.to_i64(),
        _ => float(view)?.to_i64(),
    }
}

fn float(view: View<'_>) -> Option<f64> {
    match view.value {
        Value::Bool(flag) => Some(u8::from(*flag).into()),
        Value::Int(number) => Some(*number as f64),
        Value::Float(number) => Some(*number),
        Value::Number(text) | Value::String(text) => text.trim().parse().ok(),
        _ => decimal(view)?.to_string().parse().ok(),
    }
}

fn text(view: View<'_>) -> Option<String> {
    let is_single = view.schema.is_some_and(|it| *it.kind() == Type::Float32);
    Some(match view.value {
        Value::Bool(flag) => flag.to_string(),
        Value::Int(number) => iso_text(view).unwrap_or_else(|| number.to_string()),
        Value::Float(number) if is_single => java_text(*number as f32),
        Value::Float(number) => java_text(*number),
        Value::Number(digits) => digits.to_string(),
        Value::Bytes(bytes) => {
            decimal(view).map_or_else(|| BASE64_STANDARD.encode(bytes), |it| it.to_plain_string())
        }
        _ => return None,
    })
}

/// Prints as Java's `Double.toString` does.
fn java_text(number: impl Copy + Debug + UpperExp + Into<f64>) -> String {
    let size = f64::abs(number.into());
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}").replace("inf", "Infinity");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

pub(super) fn build(config: Config) -> Built {
    let config = checked(config, &[Setting::list("spec", "The casts, as field:type.").required()])?;
    let part = part_of(&config);
    if let Some(mut whole) = Cast::parse(config.string("spec")) {
        return Ok(Box::new(move |record, _| whole.apply(part(record)).map(|()| true)));
    }
    let casts = config.list("spec").into_iter().map(|item| {
        let (field, target) = item.split_once(':')?;
        Some((field.trim().to_owned(), Cast::parse(target)?))
    });
    let mut casts =
        casts.collect::<Option<Vec<_>>>().ok_or_else(|| config.problem("spec", ADVICE))?;
    let mut reshaper = Reshaper::new(&config).keeping_optional();
    Ok(Box::new(move |record, _| {
        reshaper.edit(part(record), |fields| {
            for (name, data) in fields {
                if let Some((_, cast)) =
                    casts.iter_mut().rfind(|(field, _)| field.as_str() == &**name)
                {
                    cast.apply(data).map_err(|error| error.within(&*name))?;
                }
            }
            Ok(())
        })?;
        Ok(true)
    }))
}
