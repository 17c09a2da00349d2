//! Prints a descriptor as `.proto` text. Messages keep their order, because records name them by
//! index.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// Keeps all message indexes, and writes out the entry types of maps where that takes it.
    Exact,
    /// Keeps all message indexes for a parser that counts as `protoc` does.
    Protoc,
    /// Keeps the indexes that result from skipping the entry types of maps.
    EntriesLast,
    /// Also sorts all whose order has no meaning. The result is only for comparisons.
    Sorted,
}

pub(super) fn file(file: &FileDescriptor, style: Style) -> String {
    let is_proto3 = file.syntax() == Syntax::Proto3;
    let mut out = Printer { statements: Vec::new(), depth: 0, is_proto3, style };
    out.line(format!("syntax = \"proto{}\";", if out.is_proto3 { 3 } else { 2 }));
    if !file.package_name().is_empty() {
        out.line(format!("package {};", file.package_name()));
    }
    for import in file.dependencies() {
        let public = if file.public_dependencies().any(|it| it == import) { "public " } else { "" };
        out.line(format!("import {public}{};", quoted(import.name())));
    }
    out.options(&file.options());
    file.messages().for_each(|it| out.message(&it));
    file.enums().for_each(|it| out.enumeration(&it));
    file.extensions().for_each(|it| out.extension(&it));
    file.services().for_each(|it| out.service(&it));
    out.take_text()
}

pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(it) => format!(".{}", it.full_name()),
        Kind::Enum(it) => format!(".{}", it.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// The field's oneof, unless that only stands for proto3's `optional`.
pub(super) fn real_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

/// Each option, or each field of an option's value, as a name, `separator` and a value.
fn settings(message: &DynamicMessage, separator: &str, [open, close]: [char; 2]) -> Vec<String> {
    fn literals(value: &Value, kind: &Kind) -> Vec<String> {
        match (value, kind) {
            (Value::List(items), _) => items.iter().flat_map(|it| literals(it, kind)).collect(),
            (Value::Map(entries), Kind::Message(entry)) => {
                let entries = entries.iter().map(|(key, value)| {
                    let value = literals(value, &entry.map_entry_value_field().kind()).concat();
                    format!("{{ key: {}, value: {value} }}", Value::from(key.clone()))
                });
                let mut entries: Vec<_> = entries.collect();
                entries.sort();
                entries
            }
            (Value::Message(it), _) => {
                vec![format!("{{ {} }}", settings(it, ":", ['[', ']']).join(", "))]
            }
            (Value::EnumNumber(number), Kind::Enum(it)) => {
                vec![it.get_value(*number).map_or(number.to_string(), |it| it.name().to_owned())]
            }
            _ => vec![value.to_string()],
        }
    }
    let own = message.fields().map(|(it, value)| (it.name().to_owned(), it.kind(), value));
    let custom = message.extensions();
    let custom =
        custom.map(|(it, value)| (format!("{open}{}{close}", it.full_name()), it.kind(), value));
    let all = own.chain(custom).flat_map(|(name, kind, value)| {
        literals(value, &kind).into_iter().map(move |it| format!("{name}{separator} {it}"))
    });
    all.collect()
}

fn options(message: &DynamicMessage) -> Vec<String> {
    settings(message, " =", ['(', ')'])
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn default_json_name(name: &str) -> String {
    let after = name.chars().zip(" ".chars().chain(name.chars())).filter(|(it, _)| *it != '_');
    after.map(|(it, before)| if before == '_' { it.to_ascii_uppercase() } else { it }).collect()
}

struct Printer {
    /// Those of the current block.
    statements: Vec<String>,
    style: Style,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn line(&mut self, line: String) {
        self.statements.push(format!("{}{line}\n", "  ".repeat(self.depth)));
    }

    fn take_text(&mut self) -> String {
        if self.style == Style::Sorted {
            // The sort is stable, so messages and the values of a repeated option keep their order.
            fn key(statement: &str) -> &str {
                let statement = statement.trim_start();
                let ordered =
                    ["message ", "option "].into_iter().find(|it| statement.starts_with(it));
                ordered.unwrap_or(statement)
            }
            self.statements.sort_by(|one, other| key(one).cmp(key(other)));
        }
        std::mem::take(&mut self.statements).concat()
    }

    fn block(&mut self, head: String, body: impl FnOnce(&mut Self)) {
        let mut inner = Self { statements: Vec::new(), depth: self.depth + 1, ..*self };
        body(&mut inner);
        let gap = if self.depth == 0 { "\n" } else { "" };
        let indent = "  ".repeat(self.depth);
        self.line(format!("{gap}{head} {{\n{}{indent}}}", inner.take_text()));
    }

    fn options(&mut self, all: &DynamicMessage) {
        options(all).iter().for_each(|it| self.line(format!("option {it};")));
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.block(format!("message {}", message.name()), |out| out.members(message));
    }

    fn members(&mut self, message: &MessageDescriptor) {
        self.options(&message.options());
        let mut fields: Vec<_> = message.fields().collect();
        fields.sort_by(|one, other| one.path().cmp(other.path()));
        let hides_entries = self.style != Style::Exact
            || message.child_messages().is_sorted_by_key(|it| it.is_map_entry());
        let hidden_in = |field: &FieldDescriptor| {
            let is_hidden = field.is_group() || field.is_map() && hides_entries;
            field.kind().as_message().filter(|_| is_hidden).cloned()
        };
        let hidden: Vec<_> = fields.iter().filter_map(hidden_in).collect();
        let moves_entries = self.style != Style::Protoc;
        let mut nested = message.child_messages().filter(|it| !hidden.contains(it)).peekable();
        for field in &fields {
            let own = hidden_in(field);
            // With the nested messages before the first map, `protoc` counts as Java does.
            while let Some(it) = nested.next_if(|it| {
                own.as_ref().is_some_and(|own| {
                    moves_entries && own.is_map_entry() || it.path() < own.path()
                })
            }) {
                self.message(&it);
            }
            match real_oneof(field) {
                None => self.member(field, hides_entries),
                Some(oneof) if oneof.fields().next().as_ref() == Some(field) => {
                    self.block(format!("oneof {}", oneof.name()), |out| {
                        out.options(&oneof.options());
                        oneof.fields().for_each(|it| out.member(&it, hides_entries));
                    });
                }
                Some(_) => {}
            }
        }
        nested.for_each(|it| self.message(&it));
        message.child_enums().for_each(|it| self.enumeration(&it));
        message.child_extensions().for_each(|it| self.extension(&it));
        message
            .extension_ranges()
            .for_each(|it| self.range("extensions", it.start, it.end.saturating_sub(1)));
        message
            .reserved_ranges()
            .for_each(|it| self.range("reserved", it.start, it.end.saturating_sub(1)));
        message.reserved_names().for_each(|it| self.line(format!("reserved {};", quoted(it))));
    }

    fn range<T: PartialEq + std::fmt::Display>(&mut self, word: &str, first: T, last: T) {
        let end = if first == last { String::new() } else { format!(" to {last}") };
        self.line(format!("{word} {first}{end};"));
    }

    fn member(&mut self, field: &FieldDescriptor, hides_entries: bool) {
        let (proto, kind) = (field.field_descriptor_proto(), field.kind());
        let (label, number) = (self.label(proto), number(proto, &field.options()));
        match &kind {
            Kind::Message(entry) if field.is_map() && hides_entries => {
                let types: Vec<_> = entry.fields().map(|it| type_name(&it.kind())).collect();
                self.line(format!("map<{}> {} = {number};", types.join(", "), field.name()));
            }
            // Only a group that is nested under the field's name cannot be printed twice.
            Kind::Message(group)
                if field.is_group()
                    && group.parent_message().as_ref() == Some(field.parent_message())
                    && group.name().to_lowercase() == field.name() =>
            {
                self.block(format!("{label}group {} = {number}", group.name()), |it| {
                    it.members(group)
                });
            }
            _ => self.line(format!("{label}{} {} = {number};", type_name(&kind), field.name())),
        }
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional() => "optional ",
            _ if self.is_proto3 || field.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        }
    }

    fn extension(&mut self, field: &ExtensionDescriptor) {
        self.block(format!("extend .{}", field.containing_message().full_name()), |out| {
            let (proto, kind) = (field.field_descriptor_proto(), type_name(&field.kind()));
            let (label, number) = (out.label(proto), number(proto, &field.options()));
            out.line(format!("{label}{kind} {} = {number};", field.name()));
        });
    }

    fn enumeration(&mut self, it: &EnumDescriptor) {
        self.block(format!("enum {}", it.name()), |out| {
            out.options(&it.options());
            let mut values: Vec<_> = it.values().collect();
            values.sort_by(|one, other| one.path().cmp(other.path()));
            if out.style == Style::Sorted {
                out.line(format!("default {}", it.default_value().name()));
            }
            for value in values {
                let options = bracketed(&options(&value.options()));
                out.line(format!("{} = {}{options};", value.name(), value.number()));
            }
            it.reserved_ranges().for_each(|it| out.range("reserved", it.start(), it.end()));
            it.reserved_names().for_each(|it| out.line(format!("reserved {};", quoted(it))));
        });
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let side = |streams, message: MessageDescriptor| {
            format!("({}.{})", if streams { "stream " } else { "" }, message.full_name())
        };
        self.block(format!("service {}", service.name()), |out| {
            out.options(&service.options());
            for method in service.methods() {
                let input = side(method.is_client_streaming(), method.input());
                let output = side(method.is_server_streaming(), method.output());
                let head = format!("rpc {}{input} returns {output}", method.name());
                out.block(head, |out| out.options(&method.options()));
            }
        });
    }
}

/// A field's number and options.
fn number(field: &FieldDescriptorProto, declared: &DynamicMessage) -> String {
    let mut all = options(declared);
    all.extend(field.default_value.as_ref().map(|value| match field.r#type() {
        Type::String => format!("default = {}", quoted(value)),
        // A descriptor holds the default of bytes already escaped.
        Type::Bytes => format!("default = \"{value}\""),
        _ => format!("default = {value}"),
    }));
    let json_name = field.json_name.as_ref().filter(|it| **it != default_json_name(field.name()));
    all.extend(json_name.map(|it| format!("json_name = {}", quoted(it))));
    format!("{}{}", field.number(), bracketed(&all))
}
