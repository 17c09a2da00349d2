//! Whether one Protobuf schema reads what another wrote. Messages are matched by name and fields by
//! number, also in imported files.

use std::collections::BTreeSet;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::print::{real_oneof, type_name};

pub(super) fn problems(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
    is_new: bool,
) -> Vec<String> {
    if reader.package_name() != writer.package_name() {
        let old = if is_new { writer } else { reader }.package_name();
        return vec![format!("the package has changed: keep \"{old}\"")];
    }
    let missing = match is_new {
        true => "was removed: keep it",
        false => "is new, which only BACKWARD compatibility allows: leave it out",
    };
    let (mut problems, mut seen) = (Vec::new(), BTreeSet::new());
    let mut pending: Vec<_> = writer.messages().collect();
    while let Some(written) = pending.pop() {
        if written.is_map_entry() || !seen.insert(written.full_name().to_owned()) {
            continue;
        }
        let Some(wanted) = reader.parent_pool().get_message_by_name(written.full_name()) else {
            problems.push(format!("message {} {missing}", written.full_name()));
            continue;
        };
        pending.extend(written.child_messages());
        for field in written.fields() {
            match wanted.get_field(field.number()) {
                Some(read) => problems.extend(compare(&read, &field, &mut pending)),
                None if real_oneof(&field).is_some() => {
                    problems.push(format!("field {} of a oneof {missing}", field.full_name()));
                }
                None => {}
            }
        }
        problems.extend(required(&wanted, &written).chain(required(&written, &wanted)));
        problems.extend(merged_into_oneofs(&wanted, &written));
    }
    problems
}

/// Compares two fields with one number, and adds the message type that they share to `pending`.
fn compare(
    reader: &FieldDescriptor,
    writer: &FieldDescriptor,
    pending: &mut Vec<MessageDescriptor>,
) -> Option<String> {
    let (wanted, written) = (reader.kind(), writer.kind());
    if let (Kind::Message(wanted), Kind::Message(written)) = (&wanted, &written)
        && (reader.is_map() || writer.is_map())
    {
        return written
            .fields()
            .find_map(|it| compare(&wanted.get_field(it.number())?, &it, pending));
    }
    let is_number = !matches!(written, Kind::String | Kind::Bytes | Kind::Message(_));
    let change = if family(&wanted) != family(&written) || reader.is_group() != writer.is_group() {
        format!("{} cannot be read as {}", type_name(&written), type_name(&wanted))
    } else if is_number && reader.is_list() != writer.is_list() {
        "a number is repeated in only one version".to_owned()
    } else {
        pending.extend(written.as_message().cloned());
        return None;
    };
    Some(format!(
        "field {}: {change}: keep the type, or use a new field number",
        reader.full_name()
    ))
}

/// The name of a type that stands for all with the same encoding.
fn family(kind: &Kind) -> String {
    type_name(match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => &Kind::Int64,
        Kind::Sint32 => &Kind::Sint64,
        Kind::Sfixed32 => &Kind::Fixed32,
        Kind::Sfixed64 => &Kind::Fixed64,
        Kind::String => &Kind::Bytes,
        other => other,
    })
}

fn required(one: &MessageDescriptor, other: &MessageDescriptor) -> impl Iterator<Item = String> {
    let alone =
        one.fields().filter(|it| it.is_required() && other.get_field(it.number()).is_none());
    alone.map(|field| {
        let name = field.full_name();
        format!("field {name} is required, so it cannot be added or removed: make it optional")
    })
}

/// The oneofs whose fields a writer can set together, of which the reader would keep only one.
fn merged_into_oneofs(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
) -> impl Iterator<Item = String> {
    reader.oneofs().filter_map(|oneof| {
        let mut written = oneof.fields().filter_map(|it| writer.get_field(it.number()));
        let first = written.next()?;
        let other =
            written.find(|it| real_oneof(it).is_none() || real_oneof(it) != real_oneof(&first))?;
        Some(format!(
            "fields {} and {} share the oneof {} in only one version: use new field numbers",
            first.full_name(),
            other.name(),
            oneof.name()
        ))
    })
}
