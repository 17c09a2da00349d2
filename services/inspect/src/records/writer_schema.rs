//! Encodes the text of a key or a value with a schema.

use std::sync::Arc;

use ottla_schema::{FieldType, Format, JsonStyle, Part, Schema};
use serde::de::IgnoredAny;
use serde_json::json;

use super::error::{Error, Result, invalid};

/// The name of the obstacle that a time is in another unit than the one that counts.
pub const TIME: &str = "time";

/// A schema that encodes JSON keys or values.
#[derive(Clone)]
pub struct WriterSchema {
    /// Its id in the registry.
    pub id: i32,
    /// The parsed schema.
    pub schema: Arc<Schema>,
    /// The name of a Protobuf message other than the first.
    pub message: Option<String>,
}

impl WriterSchema {
    /// Fails unless `text` is JSON that matches the schema. A string needs no quotes. With
    /// `heeds_time`, a time that was probably meant in another unit is an obstacle.
    pub(super) fn encode(&self, text: &[u8], part: Part, heeds_time: bool) -> Result<Vec<u8>> {
        let text =
            str::from_utf8(text).map_err(|it| invalid(format!("the {part} is not JSON: {it}")))?;
        let message = self.message.as_deref();
        let encode = |json: &str| self.schema.encode_text(self.id, json, JsonStyle::Plain, message);
        self.schema.encode_new(self.id, text, message).or_else(|error| {
            match encode(text) {
                Ok(_) if heeds_time => {
                    return Err(Error::obstacle(TIME, format!("invalid {part}: {error}")));
                }
                Ok(bytes) => return Ok(bytes),
                Err(_) => {}
            }
            if !is_nested(&self.schema.sample())
                && !text.trim_start().starts_with(['{', '[', '"'])
                && let Ok(bytes) = encode(&json!(text).to_string())
            {
                return Ok(bytes);
            }
            let is_cut = serde_json::from_str::<IgnoredAny>(text).is_err_and(|it| it.is_eof());
            Err(invalid(match is_cut && is_nested(text) {
                true => format!(
                    "invalid {part}: the JSON is incomplete, and each record needs one line, as \
                     `jq -c .` writes it"
                ),
                false => format!("invalid {part}: {error}"),
            }))
        })
    }

    /// `text` as a JSON string, if the schema takes that.
    pub(super) fn quoted(&self, text: &[u8]) -> Option<String> {
        let json = json!(str::from_utf8(text).ok()?).to_string();
        self.schema.encode_text(self.id, &json, JsonStyle::Plain, self.message.as_deref()).ok()?;
        // A JSON Schema that only lists properties takes any string, which its readers do not.
        let wants_object = self.schema.format() == Format::Json && is_nested(&self.schema.sample());
        (!wants_object).then_some(json)
    }

    pub(super) fn is_protobuf(&self) -> bool {
        self.schema.format() == Format::Protobuf
    }

    pub(super) fn has_message(&self, full_name: &str) -> bool {
        let first = self.schema.protobuf_type();
        first.is_ok_and(|it| it.parent_pool().get_message_by_name(full_name).is_some())
    }

    /// The top-level Protobuf messages that `text` fits.
    pub(super) fn messages_for(&self, text: &[u8], part: Part) -> Vec<String> {
        let Ok(file) = self.schema.protobuf_type().map(|it| it.parent_file()) else {
            return Vec::new();
        };
        let fits = |name: &String| {
            Self { message: Some(name.clone()), ..self.clone() }.encode(text, part, false).is_ok()
        };
        file.messages().map(|it| it.full_name().to_owned()).filter(fits).collect()
    }

    pub(super) fn field_type(&self, name: &str) -> Option<FieldType> {
        self.schema.field_type(name, self.message.as_deref())
    }

    /// The field that `name` stands for: the one of that name, or else the only one that differs
    /// just in letter case, spaces, hyphens and underscores.
    pub(super) fn field_for(&self, name: &str) -> Option<String> {
        if self.field_type(name).is_some() {
            return Some(name.to_owned());
        }
        let folded = |name: &str| name.to_lowercase().replace([' ', '-', '_'], "");
        let (wanted, mut names) = (folded(name), self.schema.field_names(self.message.as_deref()));
        names.retain(|it| folded(it) == wanted);
        names.dedup();
        names.pop().filter(|_| names.is_empty())
    }
}

fn is_nested(json: &str) -> bool {
    json.trim_start().starts_with(['{', '['])
}
