//! Custom options as Java treats them: it knows Confluent's own without an import, and does not
//! resolve the others. None of them changes the encoding.

use prost_reflect::prost_types::{EnumDescriptorProto, FileDescriptorProto, UninterpretedOption};

const META_FILE: &str = "confluent/meta.proto";

/// Makes options such as `confluent.field_meta` resolve from any package.
pub(super) fn import_confluent(file: &mut FileDescriptorProto) {
    let mut is_used = false;
    for option in lists(file).into_iter().flatten().filter(|option| is_confluent(option)) {
        let name = &mut option.name[0].name_part;
        *name = format!(".{}", name.trim_start_matches('.'));
        is_used = true;
    }
    if is_used && !file.dependency.iter().any(|it| it == META_FILE) {
        file.dependency.push(META_FILE.to_owned());
    }
}

/// Removes all custom options but Confluent's, and returns a text that identifies them.
pub(super) fn remove_custom(file: &mut FileDescriptorProto) -> String {
    let mut removed = String::new();
    for (position, list) in lists(file).into_iter().enumerate() {
        let custom = list.extract_if(.., |option| {
            option.name.first().is_some_and(|name| name.is_extension) && !is_confluent(option)
        });
        removed.extend(custom.map(|option| format!("{position}{option:?}")));
    }
    removed
}

fn is_confluent(option: &UninterpretedOption) -> bool {
    let name = option.name.first().map_or("", |name| name.name_part.trim_start_matches('.'));
    name.starts_with("confluent.") && name.ends_with("_meta")
}

/// The options of every element of a parsed text.
fn lists(file: &mut FileDescriptorProto) -> Vec<&mut Vec<UninterpretedOption>> {
    let mut lists = Vec::new();
    macro_rules! add {
        ($element:ident) => {
            lists.extend($element.options.as_mut().map(|it| &mut it.uninterpreted_option))
        };
    }
    add!(file);
    let mut messages: Vec<_> = file.message_type.iter_mut().collect();
    let mut fields: Vec<_> = file.extension.iter_mut().collect();
    let mut enums: Vec<&mut EnumDescriptorProto> = file.enum_type.iter_mut().collect();
    while let Some(message) = messages.pop() {
        add!(message);
        message.oneof_decl.iter_mut().for_each(|oneof| add!(oneof));
        messages.extend(&mut message.nested_type);
        fields.extend(message.field.iter_mut().chain(&mut message.extension));
        enums.extend(&mut message.enum_type);
    }
    fields.into_iter().for_each(|field| add!(field));
    for enumeration in enums {
        add!(enumeration);
        enumeration.value.iter_mut().for_each(|value| add!(value));
    }
    for service in &mut file.service {
        add!(service);
        service.method.iter_mut().for_each(|method| add!(method));
    }
    lists
}
