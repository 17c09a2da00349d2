//! Protobuf. `protox` compiles schemas, and `prost-reflect` converts messages from and to JSON.

mod any;
mod builtin;
mod compatibility;
mod compile;
mod indexes;
mod lossless;
mod memory;
mod options;
mod print;

use std::io;

pub use indexes::Indexes;
use print::Style;
use prost::Message;
use prost_reflect::{
    DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, SerializeOptions, Value,
};
use serde_json::ser::Formatter;

use crate::definition::without_bom;
use crate::error::{Result, fail};
use crate::framing::{put_long, take_long};
use crate::numbers::RoundedNumbers;
use crate::{Framed, Import, Origin, SchemaError};

/// Protobuf's usual limit on nested messages.
const MAX_MESSAGE_DEPTH: usize = 100;

pub(crate) struct Protobuf {
    file: FileDescriptor,
    /// The `FileDescriptorProto` in base64.
    pub(crate) serialized: String,
    /// Whether the text has a `map` field before a nested message.
    pub(crate) is_ambiguous: bool,
    /// Identifies the custom options if they did not compile.
    ignored_options: String,
}

/// How 64-bit integers appear in JSON.
#[derive(PartialEq)]
pub(crate) enum Longs {
    Strings,
    Numbers,
}

impl Protobuf {
    pub(crate) fn parse(text: &str, imports: &[Import], origin: Origin) -> Result<Self> {
        compile::compile(text, imports, origin)
    }

    /// A text that all spellings share, and what it leaves open.
    pub(crate) fn identity(&self) -> (String, Indexes) {
        (print::file(&self.file, Style::Sorted) + &self.ignored_options, Indexes::of(&self.file))
    }

    pub(crate) fn normalized_text(&self) -> Option<String> {
        Indexes::of(&self.file)
            .counts_entries()
            .then(|| print::file(&self.file, Style::EntriesLast))
    }

    /// The first message type with its default values.
    pub(crate) fn sample(&self) -> Result<String> {
        to_json(self.message(None)?, &[], Longs::Numbers)
    }

    pub(crate) fn printed(&self) -> String {
        print::file(&self.file, Style::Exact)
    }

    pub(crate) fn protoc_text(&self) -> String {
        print::file(&self.file, Style::Protoc)
    }

    pub(crate) fn prints_as(&self, text: &str) -> bool {
        print::file(&self.file, Style::Exact) == text
    }

    /// The `.proto` text of this schema, which was parsed from `given`.
    pub(crate) fn source(&self, given: &str) -> String {
        compile::descriptor(given).map_or_else(|| without_bom(given).to_owned(), |_| self.printed())
    }

    pub(crate) fn problems_reading(&self, writer: &Self, is_new: bool) -> Vec<String> {
        compatibility::problems(&self.file, &writer.file, is_new)
    }

    /// Reads the message indexes, and returns the message type and the payload.
    pub(crate) fn split<'a>(&self, framed: &Framed<'a>) -> Result<(MessageDescriptor, &'a [u8])> {
        let mut rest = framed.header_rest.unwrap_or(framed.body);
        let mut next = || take_long(&mut rest).ok().and_then(|it| usize::try_from(it).ok());
        let message = next().and_then(|count| {
            let outermost = self.file.messages().nth(if count == 0 { 0 } else { next()? })?;
            (1..count).try_fold(outermost, |outer, _| indexes::nested(&outer, next()?))
        });
        match message {
            Some(message) => Ok((message, framed.header_rest.map_or(rest, |_| framed.body))),
            // KafkaJS writes no indexes. A field's tag reads as four or more, or as negative.
            None if framed.header_rest.is_none() && !matches!(framed.body, [0..8, ..]) => {
                Ok((self.message(None)?, framed.body))
            }
            None => fail("the message indexes name no message of the schema"),
        }
    }

    pub(crate) fn decode(&self, framed: &Framed<'_>, longs: Longs) -> Result<String> {
        let (kind, payload) = self.split(framed)?;
        memory::check(&kind, payload)?;
        to_json(kind, payload, longs)
    }

    /// Decodes with the field names and defaults of the same message in `reader`.
    pub(crate) fn decode_as(&self, framed: &Framed<'_>, reader: &Self) -> Result<String> {
        let (kind, payload) = self.split(framed)?;
        to_json(reader.message(Some(kind.full_name()))?, payload, Longs::Numbers)
    }

    pub(crate) fn validate(&self, framed: &Framed<'_>) -> Result<()> {
        let (kind, payload) = self.split(framed)?;
        memory::check(&kind, payload)?;
        check_fields(&DynamicMessage::decode(kind, payload).or_else(fail)?)
    }

    pub(crate) fn read(&self, framed: &Framed<'_>) -> Result<DynamicMessage> {
        let (kind, payload) = self.split(framed)?;
        memory::check(&kind, payload)?;
        DynamicMessage::decode(kind, payload).or_else(fail)
    }

    pub(crate) fn message(&self, name: Option<&str>) -> Result<MessageDescriptor> {
        let find = |name: &str| self.file.parent_pool().get_message_by_name(name);
        let found = match name {
            None => self.file.messages().next(),
            Some(it) => find(it).or_else(|| find(&format!("{}.{it}", self.file.package_name()))),
        };
        let missing = || fail(format!("the schema has no message {}", name.unwrap_or("at all")));
        found.filter(|it| it.parent_file() == self.file).map_or_else(missing, Ok)
    }

    pub(crate) fn encode(
        &self,
        json: &serde_json::Value,
        rounded: &RoundedNumbers<'_>,
        name: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let kind = self.message(name)?;
        let message = DynamicMessage::deserialize(kind.clone(), json)
            .map_err(|error| locate(&kind, json, SchemaError::new(error)))?;
        lossless::check(&prost_reflect::Kind::Message(kind.clone()), json, rounded)?;
        check_fields(&message)?;
        // A descriptor's path alternates between field numbers and indexes.
        let path = if kind.path() == [4, 0] { &[] } else { kind.path() };
        put_long(path.len() as i64 / 2, out);
        path.iter().skip(1).step_by(2).for_each(|index| put_long((*index).into(), out));
        message.encode(out).or_else(fail)
    }
}

/// Adds the name of the first field that fails on its own, which the library's errors lack.
fn locate(kind: &MessageDescriptor, json: &serde_json::Value, error: SchemaError) -> SchemaError {
    let failing = json.as_object().into_iter().flatten().find(|(name, value)| {
        DynamicMessage::deserialize(kind.clone(), serde_json::json!({ *name: value })).is_err()
    });
    let Some((name, value)) = failing else { return error };
    match kind.get_field_by_name(name).map(|field| field.kind()) {
        Some(prost_reflect::Kind::Message(inner)) if !inner.is_map_entry() => {
            locate(&inner, value, error).within(name)
        }
        _ => error.within(name),
    }
}

/// Fails for unknown fields and missing required ones, which decoding accepts.
fn check_fields(message: &DynamicMessage) -> Result<()> {
    fn check(value: &Value) -> Result<()> {
        match value {
            Value::Message(message) => check_fields(message),
            Value::List(items) => items.iter().try_for_each(check),
            Value::Map(entries) => entries.values().try_for_each(check),
            _ => Ok(()),
        }
    }
    let kind = message.descriptor();
    if let Some(unknown) = message.unknown_fields().next() {
        return fail(format!("{} has no field number {}", kind.name(), unknown.number()));
    }
    if let Some(field) = kind.fields().find(|it| it.is_required() && !message.has_field(it)) {
        return Err(SchemaError::new("it is required").within(field.name()));
    }
    message.fields().try_for_each(|(field, it)| check(it).map_err(|it| it.within(field.name())))
}

/// Whether a message has no map of several entries, which are encoded in any order. An `Any` may
/// hide one.
pub(crate) fn has_fixed_order(message: &DynamicMessage) -> bool {
    fn is_fixed(value: &Value) -> bool {
        match value {
            Value::Message(message) => has_fixed_order(message),
            Value::List(items) => items.iter().all(is_fixed),
            Value::Map(entries) => entries.len() < 2 && entries.values().all(is_fixed),
            _ => true,
        }
    }
    message.descriptor().full_name() != "google.protobuf.Any"
        && message.fields().all(|(_, it)| is_fixed(it))
        && message.extensions().all(|(_, it)| is_fixed(it))
}

fn to_json(kind: MessageDescriptor, payload: &[u8], longs: Longs) -> Result<String> {
    let mut message = DynamicMessage::decode(kind, payload).or_else(fail)?;
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false)
        .stringify_64_bit_integers(longs == Longs::Strings);
    let print = |message: &DynamicMessage, out: &mut SizeLimit| {
        let mut json = serde_json::Serializer::with_formatter(out, DepthLimit(0));
        message.serialize_with_options(&mut json, &options)
    };
    let mut out = SizeLimit(Vec::new());
    match print(&message, &mut out) {
        Ok(()) => {}
        Err(limit) if limit.is_io() => return fail(limit),
        Err(_) => {
            // The trials share one output, so that its limit bounds their total work.
            any::replace_unknown(&mut message, &mut |any| print(any, &mut out).is_ok())?;
            out.0.clear();
            print(&message, &mut out).or_else(fail)?;
        }
    }
    String::from_utf8(out.0).or_else(fail)
}

/// Limits the size of the output, in which an empty message has the names of all its fields.
struct SizeLimit(Vec<u8>);

impl io::Write for SizeLimit {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if crate::check_memory(self.0.len() + bytes.len()).is_err() {
            return Err(io::Error::other("the value expands too much"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the nesting of the output. The decoder's own limit starts again inside each `Any`.
struct DepthLimit(usize);

impl Formatter for DepthLimit {
    fn begin_object<W: ?Sized + io::Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > MAX_MESSAGE_DEPTH {
            return Err(io::Error::other("the value nests too deeply"));
        }
        out.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0 -= 1;
        out.write_all(b"}")
    }
}
