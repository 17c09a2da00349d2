//! Estimates the memory of a decoded message from its encoding, and that of a schema's names.

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use prost_reflect::{Kind, MessageDescriptor};

use super::MAX_MESSAGE_DEPTH;
use crate::error::{Result, fail};
use crate::memory::{ELEMENT_BYTES, OBJECT_BYTES, SMALL_INPUT_BYTES, check_memory};

/// Fails if decoding `payload` as a `kind` would take too much memory.
pub(super) fn check(kind: &MessageDescriptor, mut payload: &[u8]) -> Result<()> {
    if payload.len() <= SMALL_INPUT_BYTES {
        return Ok(());
    }
    check_memory(message_memory(Some(kind), &mut payload, 0)?)
}

/// Reads the fields of a message or a group. An unknown group has no `kind`.
fn message_memory(
    kind: Option<&MessageDescriptor>,
    rest: &mut &[u8],
    depth: usize,
) -> Result<usize> {
    if depth > MAX_MESSAGE_DEPTH {
        return fail("the value nests too deeply");
    }
    let mut memory = OBJECT_BYTES;
    // The type URL and the value, if this is an `Any`.
    let mut type_url: &[u8] = &[];
    let mut packed: &[u8] = &[];
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(rest).or_else(fail)?;
        let field = kind.and_then(|kind| {
            let field = kind.get_field(number).map(|it| it.kind());
            field.or_else(|| kind.get_extension(number).map(|it| it.kind()))
        });
        memory += 2 * ELEMENT_BYTES;
        match wire_type {
            WireType::Varint => _ = decode_varint(rest).or_else(fail)?,
            WireType::ThirtyTwoBit => _ = take(rest, 4)?,
            WireType::SixtyFourBit => _ = take(rest, 8)?,
            WireType::StartGroup => {
                memory +=
                    message_memory(field.as_ref().and_then(Kind::as_message), rest, depth + 1)?;
            }
            WireType::EndGroup => break,
            WireType::LengthDelimited => {
                let length = decode_varint(rest).or_else(fail)?;
                let bytes = take(rest, length)?;
                memory += delimited_memory(field, bytes, depth)?;
                match number {
                    1 => type_url = bytes,
                    2 => packed = bytes,
                    _ => {}
                }
            }
        }
        check_memory(memory)?;
    }
    if let Some(any) = kind.filter(|kind| kind.full_name() == "google.protobuf.Any")
        && let Some((_, name)) = str::from_utf8(type_url).ok().and_then(|it| it.rsplit_once('/'))
        && let Some(inner) = any.parent_pool().get_message_by_name(name)
    {
        memory += message_memory(Some(&inner), &mut packed, depth + 1)?;
    }
    Ok(memory)
}

/// The memory of a nested message, a string, or packed numbers.
fn delimited_memory(field: Option<Kind>, mut bytes: &[u8], depth: usize) -> Result<usize> {
    let numbers = match field {
        Some(Kind::Message(inner)) => return message_memory(Some(&inner), &mut bytes, depth + 1),
        Some(Kind::String | Kind::Bytes) | None => return Ok(bytes.len()),
        Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => bytes.len() / 8,
        Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => bytes.len() / 4,
        Some(_) => bytes.iter().filter(|byte| **byte < 0x80).count(),
    };
    Ok(numbers * ELEMENT_BYTES)
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8]> {
    let taken = usize::try_from(length).ok().and_then(|length| rest.split_off(..length));
    taken.map_or_else(|| fail("the message ends within a field"), Ok)
}

/// Estimates the total length of the full names that `file` defines.
pub(super) fn full_name_bytes(file: &FileDescriptorProto) -> usize {
    let scope = file.package().len();
    // Each prefix of the package is a name too.
    let members = file.package().split('.').count() + file.extension.len();
    let services = file.service.iter().map(|it| (scope + it.name().len()) * (1 + it.method.len()));
    scope * members
        + services.sum::<usize>()
        + type_name_bytes(&file.message_type, &file.enum_type, scope)
}

/// Like [`full_name_bytes`], for the types in a scope whose own name has `scope` bytes.
fn type_name_bytes(
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    scope: usize,
) -> usize {
    let messages = messages.iter().map(|it| {
        let scope = scope + it.name().len();
        let members = it.field.len() + it.extension.len() + it.oneof_decl.len();
        scope * (1 + members) + type_name_bytes(&it.nested_type, &it.enum_type, scope)
    });
    messages.chain(enums.iter().map(|it| scope * (1 + it.value.len()))).sum()
}
