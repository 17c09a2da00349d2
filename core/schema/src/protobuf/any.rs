//! Shows a `google.protobuf.Any` whose content cannot be decoded, usually because the schema does
//! not import its type. Protobuf's JSON mapping has no form for that, and fails the whole message.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost_types::{Any, Struct};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};

use crate::error::{Result, fail};

type Test<'a> = dyn FnMut(&DynamicMessage) -> bool + 'a;

/// Replaces each `Any` that cannot be printed with an object of its type URL and its bytes.
/// Afterwards the message no longer matches its descriptor, and is only fit for printing.
pub(super) fn replace_unknown(
    message: &mut DynamicMessage,
    can_print: &mut Test<'_>,
) -> Result<()> {
    if message.descriptor().full_name() != "google.protobuf.Any" {
        message.fields_mut().try_for_each(|(_, it)| replace_within(it, can_print))?;
        return message.extensions_mut().try_for_each(|(_, it)| replace_within(it, can_print));
    }
    if !can_print(message) {
        let any: Any = message.transcode_to().or_else(fail)?;
        let json =
            serde_json::json!({"@type": any.type_url, "@bytes": BASE64_STANDARD.encode(any.value)});
        *message =
            DynamicMessage::deserialize(Struct::default().descriptor(), json).or_else(fail)?;
    }
    Ok(())
}

fn replace_within(value: &mut Value, can_print: &mut Test<'_>) -> Result<()> {
    match value {
        Value::Message(message) => replace_unknown(message, can_print),
        Value::List(items) => items.iter_mut().try_for_each(|it| replace_within(it, can_print)),
        Value::Map(map) => map.values_mut().try_for_each(|it| replace_within(it, can_print)),
        _ => Ok(()),
    }
}
