//! `MaskField`: replaces fields by the empty value of their type, or by a constant.

use bigdecimal::BigDecimal;

use super::cast::convert;
use super::reshape::Reshaper;
use super::{Built, checked, names, part_of};
use crate::{Config, Error, Schema, Setting, Type, Value, View};

const SETTINGS: &[Setting] = &[
    Setting::list("fields", "The fields to mask.").required(),
    Setting::string("replacement", ""),
];

/// `None` for a struct, and for a type that `replacement` does not fit.
fn mask(view: View<'_>, replacement: Option<&Value>) -> Option<Value> {
    let scale = view.schema.and_then(Schema::decimal_scale);
    Some(match (view.value, replacement) {
        (Value::Null, _) => Value::Null,
        (Value::Bool(_), None) => false.into(),
        (Value::Int(_), None) => Value::Int(0),
        (Value::Float(_) | Value::Number(_), None) => Value::Float(0.0),
        (Value::String(_), None) => "".into(),
        (Value::Bytes(_), None) if scale.is_none() => Value::Bytes(Default::default()),
        (Value::Array(_), None) => Value::Array(Vec::new()),
        (Value::Map(_), None) => Value::Map(Vec::new()),
        (Value::Bytes(_), _) => {
            let number: BigDecimal =
                replacement.and_then(Value::as_str).unwrap_or("0").parse().ok()?;
            // Rescaling 1e999999999 would exhaust the memory.
            i16::try_from(number.fractional_digit_count()).ok()?;
            Value::decimal(&number, scale?)
        }
        (Value::Int(_), Some(text)) => {
            convert(View::new(None, text), view.schema.map_or(&Type::Int64, Schema::kind))?
        }
        (Value::Float(_) | Value::Number(_), Some(text)) => {
            convert(View::new(None, text), &Type::Float64)?
        }
        (Value::String(_), Some(text)) => text.clone(),
        _ => return None,
    })
}

pub(super) fn build(config: Config) -> Built {
    let config = checked(config, SETTINGS)?;
    let masked = names(&config, "fields");
    let replacement = config.get("replacement").map(Value::from);
    let part = part_of(&config);
    let mut reshaper = Reshaper::new(&config).keeping_optional();
    Ok(Box::new(move |record, _| {
        reshaper.edit(part(record), |fields| {
            // A source's dead letter holds the record, so an error leaves no field unmasked.
            let mut result = Ok(());
            for (name, data) in fields.iter_mut().filter(|(name, _)| masked.contains(name)) {
                let value = mask(data.view(), replacement.as_ref());
                if value.is_none() {
                    result =
                        Err(Error::bad_record(format!("{name}: the mask does not fit its type")));
                }
                data.value = value.unwrap_or_default();
            }
            result
        })?;
        Ok(true)
    }))
}
