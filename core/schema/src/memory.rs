//! Bounds the memory of a parsed value before it is parsed. A limit on the input's size does not:
//! a tree of small objects takes a hundred times as much as its text.

use serde_json::Value;

use crate::error::{Result, fail};
use crate::{Definition, Format, Import, Origin, budget};

/// The most memory that one parsed value may take in a process without a memory limit, in bytes.
pub(crate) const MAX_PARSED_BYTES: usize = 128 << 20;

/// The first node of the B-tree that holds an object's fields.
pub(crate) const OBJECT_BYTES: usize = 640;
/// An element or a field name, with the spare capacity of its container.
pub(crate) const ELEMENT_BYTES: usize = 64;
/// The descriptor of a message, a field or an enum value.
const DECLARATION_BYTES: usize = 2048;
/// The length of one in a `FileDescriptorProto` in base64.
const ENCODED_DECLARATION_BYTES: usize = 16;
/// A parsed schema holds its document in about this many forms.
const SCHEMA_COPIES: usize = 3;
/// An input of this size is within the limit whatever it holds, and is not examined.
pub(crate) const SMALL_INPUT_BYTES: usize = 16 << 10;

/// Estimates the bytes that `json` takes as a [`Value`].
#[must_use]
pub fn json_memory(json: &[u8]) -> usize {
    let mut memory = json.len();
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        memory = memory.saturating_add(match byte {
            _ if in_string => 0,
            b'{' => OBJECT_BYTES,
            b'[' => 2 * ELEMENT_BYTES,
            b',' | b':' => ELEMENT_BYTES,
            _ => 0,
        });
    }
    memory
}

/// Estimates the bytes that a copy of `value` takes.
pub(crate) fn value_memory(value: &Value) -> usize {
    let own = match value {
        Value::Object(fields) => OBJECT_BYTES + fields.keys().map(String::len).sum::<usize>(),
        Value::String(text) => text.len(),
        _ => 0,
    };
    2 * ELEMENT_BYTES + own + children(value).map(value_memory).sum::<usize>()
}

/// Estimates the total length of the full names in an Avro or JSON schema, which lies in a scope
/// whose own name has `scope` bytes.
pub(crate) fn full_name_bytes(schema: &Value, scope: usize) -> usize {
    let names = ["name", "namespace", "id", "$id"].into_iter();
    let scope = scope + names.filter_map(|key| schema[key].as_str()).map(str::len).sum::<usize>();
    let inner: usize = match schema.as_object() {
        Some(fields) => fields.iter().map(|(key, it)| full_name_bytes(it, scope + key.len())).sum(),
        None => children(schema).map(|it| full_name_bytes(it, scope)).sum(),
    };
    scope + inner
}

/// Checks the size of a schema with its imports, and reserves the memory to parse them.
pub(crate) fn check_schema(definition: &Definition, imports: &[Import]) -> Result<()> {
    let texts = imports.iter().map(|import| &import.text).chain([&definition.text]);
    let memory: usize = match definition.format {
        Format::Protobuf => texts.map(|text| proto_memory(text)).sum(),
        _ => texts.map(|text| json_memory(text.as_bytes())).sum(),
    };
    // Without a memory limit, the limit on the size of its imports is enough for Protobuf.
    if definition.format != Format::Protobuf || budget::is_lowered() {
        check_memory(memory)?;
    }
    budget::reserve(SCHEMA_COPIES * memory)
}

/// Estimates the bytes of the descriptors of a Protobuf file, which is text or base64.
fn proto_memory(text: &str) -> usize {
    let declarations = match text.matches([';', '{']).count() {
        0 => text.len() / ENCODED_DECLARATION_BYTES,
        count => count,
    };
    text.len() + declarations * DECLARATION_BYTES
}

/// Checks the total length of a schema's full names, of which the parsers keep several copies.
pub(crate) fn check_full_names(bytes: usize, origin: Origin) -> Result<()> {
    let max_bytes = budget::limit() / 2 * origin.allowance();
    if bytes <= max_bytes {
        return budget::reserve(2 * bytes);
    }
    let limit = max_bytes >> 20;
    fail(format!("the names are too long: spelled in full, they would take over {limit} MiB"))
}

/// The values of an object, or the elements of an array.
pub(crate) fn children(json: &Value) -> impl Iterator<Item = &Value> {
    let values = json.as_object().into_iter().flat_map(|it| it.values());
    values.chain(json.as_array().into_iter().flatten())
}

/// Checks an estimate, in bytes, and reserves that much of the [`budget`].
///
/// # Errors
/// It exceeds [`budget::limit`].
pub fn check_memory(memory: usize) -> Result<()> {
    if memory <= budget::limit() {
        return budget::reserve(memory);
    }
    let limit = budget::limit() >> 20;
    fail(format!("too many elements: parsing them would take over {limit} MiB of memory"))
}

/// Parses JSON from an untrusted source.
///
/// # Errors
/// It is invalid, or would take more than [`budget::limit`].
pub fn parse_value(json: &[u8]) -> Result<Value> {
    if json.len() > SMALL_INPUT_BYTES {
        check_memory(json_memory(json))?;
    }
    serde_json::from_slice(json).or_else(|error| fail(format!("invalid JSON: {error}")))
}
