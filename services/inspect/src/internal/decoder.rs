//! Decoders for record keys and values.

use std::fmt;

use ottla_wire::messages::schema::RecordType;
use ottla_wire::record::Record;

use super::json;
use super::schema::{Malformed, Schema, take_version, to_json};
use super::schemas::{CONSUMERS_VALUE, GROUP_KEY, OFFSETS, SHARE_STATE, TRANSACTIONS};

/// A decoder class from `org.apache.kafka.tools.api`, usable for keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// `StringDecoder`: UTF-8.
    Text,
    /// `IntegerDecoder`: four bytes, big-endian.
    Integer,
    /// `LongDecoder`: eight bytes, big-endian.
    Long,
    /// `DefaultDecoder`: bytes, printed in hexadecimal.
    Bytes,
}

impl Class {
    /// Returns the decoder with this class name.
    pub fn named(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.tools.api.")? {
            "StringDecoder" => Some(Self::Text),
            "IntegerDecoder" => Some(Self::Integer),
            "LongDecoder" => Some(Self::Long),
            "DefaultDecoder" => Some(Self::Bytes),
            _ => None,
        }
    }

    fn read(self, bytes: &[u8]) -> Result<String, DecodeError> {
        let needed = |bytes| DecodeError::TooShort { needed: bytes };
        match self {
            Self::Text => Ok(String::from_utf8_lossy(bytes).into_owned()),
            Self::Integer => {
                let number = bytes.first_chunk().ok_or(needed(4))?;
                Ok(i32::from_be_bytes(*number).to_string())
            }
            Self::Long => {
                let number = bytes.first_chunk().ok_or(needed(8))?;
                Ok(i64::from_be_bytes(*number).to_string())
            }
            Self::Bytes => Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect()),
        }
    }
}

/// The decoder for whole records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoder {
    /// One decoder class each for keys and values.
    Classes {
        /// For keys.
        key: Class,
        /// For values.
        value: Class,
    },
    /// The format of `__consumer_offsets`.
    Offsets,
    /// The format of `__transaction_state`.
    Transactions,
    /// The format of `__share_group_state`.
    ShareState,
}

/// The reason a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The field has too few bytes for its number type.
    TooShort {
        /// The size of the type.
        needed: usize,
    },
    /// A record of an internal topic without a key.
    NoKey {
        /// The record's offset.
        offset: i64,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooShort { needed } => write!(f, "the number needs {needed} bytes"),
            Self::NoKey { offset } => {
                write!(
                    f,
                    "the record at offset {offset} has no key: it belongs to a different topic"
                )
            }
        }
    }
}

/// A record's decoded key and payload, where present.
pub type Parsed = (Option<String>, Option<String>);

impl Decoder {
    /// Decodes the record at `offset`.
    pub fn parse(self, offset: i64, record: &Record) -> Result<Parsed, DecodeError> {
        match self {
            Self::Classes { key, value } => {
                let read = |class: Class, bytes: Option<&bytes::Bytes>| {
                    bytes.map(|bytes| class.read(bytes)).transpose()
                };
                Ok((read(key, record.key.as_ref())?, read(value, record.value.as_ref())?))
            }
            Self::Offsets => coordinator(OFFSETS, offset, record),
            Self::ShareState => coordinator(SHARE_STATE, offset, record),
            Self::Transactions => coordinator(TRANSACTIONS, offset, record),
        }
    }
}

fn coordinator(kinds: &[RecordType], offset: i64, record: &Record) -> Result<Parsed, DecodeError> {
    let key = record.key.as_deref().ok_or(DecodeError::NoKey { offset })?;
    Ok(read(kinds, key, record.value.as_deref()).unwrap_or_else(|fault| {
        let text = match fault {
            Fault::Unknown(kind) => format!("Unknown record type {kind} at offset {offset}"),
            Fault::Version(version) => {
                format!("Error at offset {offset}, skipping. Unknown version {version}")
            }
            Fault::Malformed => format!("Error at offset {offset}, skipping. Malformed"),
        };
        let text = if let Fault::Unknown(_) = fault { text + ", skipping." } else { text };
        (Some(text), None)
    }))
}

/// The records that one of the console consumer's formatters prints.
#[derive(Clone, Copy, Debug)]
pub enum Family {
    /// Those of `__transaction_state`.
    Transactions,
    /// Those of share groups in `__consumer_offsets`.
    ShareGroups,
    /// Those of `__share_group_state`.
    ShareState,
}

/// Formats a record as the console consumer prints it. Returns an empty text for a record type
/// outside the family, and `None` if the record is malformed.
pub fn format_record(family: Family, mut key: &[u8], value: Option<&[u8]>) -> Option<String> {
    let id = take_version(&mut key).ok()?;
    let kinds = match family {
        Family::Transactions => TRANSACTIONS,
        Family::ShareGroups if (10..=15).contains(&id) => OFFSETS,
        Family::ShareGroups => &[],
        Family::ShareState => SHARE_STATE,
    };
    let Some(kind) = kinds.iter().find(|kind| kind.id == id) else {
        return Some(String::new());
    };
    let numbered = |name: &'static str, number: i16, data: String| {
        json::object([(name, number.to_string()), ("data", data)])
    };
    let key = numbered("type", id, to_json(&kind.key, 0, &mut key).ok()?);
    let value = match value {
        None => "null".to_owned(),
        Some(mut value) => {
            let version = take_version(&mut value).ok()?;
            let known = Some(version).filter(|it| kind.value.has(*it))?;
            numbered("version", known, name_status(to_json(&kind.value, known, &mut value).ok()?))
        }
    };
    Some(json::object([("key", key), ("value", value)]))
}

enum Fault {
    Unknown(i16),
    Version(i16),
    Malformed,
}

impl From<Malformed> for Fault {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

fn read(kinds: &[RecordType], mut key: &[u8], value: Option<&[u8]>) -> Result<Parsed, Fault> {
    let id = take_version(&mut key)?;
    let kind = kinds.iter().find(|kind| kind.id == id).ok_or(Fault::Unknown(id))?;
    let data = to_json(&kind.key, 0, &mut key)?;
    let key = with("type", id, data);
    let Some(mut value) = value else { return Ok((Some(key), Some("<DELETE>".to_owned()))) };
    let version = take_version(&mut value)?;
    if !kind.value.has(version) {
        return Err(Fault::Version(version));
    }
    let data = to_json(schema_of(kind, version, value), version, &mut value)?;
    Ok((Some(key), Some(with("version", version, name_status(data)))))
}

/// Replaces the number of a transaction's state by its name, as Kafka's tools do.
fn name_status(data: String) -> String {
    const FIELD: &str = "\"transactionStatus\":";
    const NAMES: [&str; 8] = [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "PrepareAbort",
        "CompleteCommit",
        "CompleteAbort",
        "Dead",
        "PrepareEpochFence",
    ];
    let Some((before, rest)) = data.split_once(FIELD) else { return data };
    let Some((number, after)) = rest.split_once(',') else { return data };
    let name = number.parse().ok().and_then(|index: usize| NAMES.get(index).copied());
    format!("{before}{FIELD}\"{}\",{after}", name.unwrap_or(number))
}

/// Selects the schema for a `__consumer_offsets` or `__transaction_state` value. Group metadata
/// with protocol type `consumer` gets its own schema, which shows the members in more detail.
pub(super) fn schema_of<'a>(kind: &'a RecordType, version: i16, value: &[u8]) -> &'a Schema {
    let protocol: &[u8] =
        if version < kind.value.flexible { b"\0\x08consumer" } else { b"\x09consumer" };
    if kind.id == GROUP_KEY && value.starts_with(protocol) { &CONSUMERS_VALUE } else { &kind.value }
}

fn with(name: &'static str, number: i16, data: String) -> String {
    json::object([(name, format!("\"{number}\"")), ("data", data)])
}

#[cfg(test)]
#[path = "decoder_tests.rs"]
mod tests;
