//! Encodes the text of a key or a value with a schema.

use std::sync::Arc;

use ottla_schema::{FieldType, JsonStyle, Part, Schema};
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
        let is_nested = |json: &str| json.trim_start().starts_with(['{', '[']);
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
