//! The records of `_schemas`, in the format that Confluent's registry, Karapace and Redpanda share.

use ottla_schema::json_memory;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The field of a NOOP record that holds the highest id of a context, which compaction would
/// otherwise erase together with a deleted schema. Other registries ignore it.
pub(crate) const MAX_ID: &str = "ottla.max.id";

/// The most memory of a parsed record. It does not follow the memory limit, because all nodes must
/// read the same state.
pub(crate) const MAX_VALUE_MEMORY: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum KeyType {
    Schema,
    Config,
    Mode,
    DeleteSubject,
    ClearSubject,
    Noop,
    #[serde(other)]
    Other,
}

/// A key. The order of the fields is part of the format, because compaction compares bytes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) keytype: KeyType,
    pub(crate) subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(default)]
    magic: u8,
    /// The offset at which a Redpanda node expected its record. Anywhere else, it has lost a race.
    #[serde(skip_serializing)]
    pub(crate) seq: Option<i64>,
}

/// The key as this registry writes it. An empty subject stands for the whole registry.
pub(crate) fn key(keytype: KeyType, subject: &str, version: Option<i32>) -> Vec<u8> {
    let subject = (!subject.is_empty()).then(|| subject.to_owned());
    let key = Key { keytype, subject, version, magic: version.is_some().into(), seq: None };
    serde_json::to_vec(&key).expect("a key has only strings and numbers")
}

/// Parses a record's value. Of one that would take too much memory only the id is read, so that it
/// is not assigned again.
pub(crate) fn parse_value(value: &[u8]) -> Result<Value, String> {
    #[derive(Deserialize)]
    struct OnlyId {
        id: i32,
    }
    if json_memory(value) <= MAX_VALUE_MEMORY {
        return serde_json::from_slice(value).map_err(|error| error.to_string());
    }
    let OnlyId { id } = serde_json::from_slice(value).or(Err("it has too many elements"))?;
    tracing::warn!(id, "a schema's record has too many elements");
    Ok(json!({"id": id}))
}

/// A record to append.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<String>,
}

impl Record {
    pub(crate) fn new(key: Vec<u8>, value: &Value) -> Self {
        Self { key, value: Some(value.to_string()) }
    }

    pub(crate) fn max_id(context: &str, id: i32) -> Self {
        Self::new(key(KeyType::Noop, &format!("{context}{MAX_ID}"), None), &json!({MAX_ID: id}))
    }
}
