//! Compiles `.proto` text, or a descriptor in base64, against imports that are held in memory.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::memory::full_name_bytes;
use super::{Protobuf, builtin, indexes, options};
use crate::definition::without_bom;
use crate::error::{Result, fail};
use crate::memory::check_full_names;
use crate::{Import, MAX_SCHEMA_DEPTH, Origin};

/// The file name that Confluent's clients give to a schema.
const ROOT: &str = "default";

struct Files(BTreeMap<String, File>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> std::result::Result<File, Error> {
        match (self.0.get(name), builtin::source(name)) {
            (Some(file), _) => Ok(file.clone()),
            (None, Some(source)) => File::from_source(name, &source),
            (None, None) => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// How far a text is adapted to the compiler, which is stricter about options than Java.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Leniency {
    None,
    ImportConfluentOptions,
    IgnoreCustomOptions,
}

pub(super) fn compile(text: &str, imports: &[Import], origin: Origin) -> Result<Protobuf> {
    if text.trim().is_empty() {
        return fail("the schema is empty");
    }
    let attempt = |leniency| compile_with(text, imports, origin, leniency);
    attempt(Leniency::None)
        .or_else(|_| attempt(Leniency::ImportConfluentOptions))
        .or_else(|_| attempt(Leniency::IgnoreCustomOptions))
}

fn compile_with(
    text: &str,
    imports: &[Import],
    origin: Origin,
    leniency: Leniency,
) -> Result<Protobuf> {
    let mut files = Files(BTreeMap::new());
    // These describe the schema's own file, which is read last.
    let mut is_ambiguous = false;
    let mut ignored_options = String::new();
    // Of two imports with one name, the more direct comes first and wins.
    for (name, text) in imports.iter().rev().map(|it| (&*it.name, &*it.text)).chain([(ROOT, text)])
    {
        // A registered copy of one of Google's files may be newer than the compiler.
        let built_in = |error| GoogleFileResolver::new().open_file(name).map_err(|_| error);
        let mut file = read(name, text).or_else(built_in)?;
        is_ambiguous = false;
        ignored_options.clear();
        if file.source().is_some() {
            let mut parsed = FileDescriptorProto::from(file);
            if leniency >= Leniency::ImportConfluentOptions {
                options::import_confluent(&mut parsed);
            }
            if leniency >= Leniency::IgnoreCustomOptions {
                ignored_options = options::remove_custom(&mut parsed);
            }
            is_ambiguous = match origin {
                Origin::Legacy => indexes::move_hidden_entries(&mut parsed.message_type.clone()),
                _ => indexes::move_hidden_entries(&mut parsed.message_type),
            };
            file = parsed.into();
        }
        files.0.insert(name.to_owned(), file);
    }
    check_full_names(
        files.0.values().map(|it| full_name_bytes(it.file_descriptor_proto())).sum(),
        origin,
    )?;
    let mut compiler = Compiler::with_file_resolver(files);
    compiler.open_file(ROOT).or_else(explain)?;
    // A set with one file is encoded like a message with one field of bytes.
    let encoded = Vec::<u8>::decode(&*compiler.encode_file_descriptor_set()).or_else(fail)?;
    let file = compiler.descriptor_pool().get_file_by_name(ROOT).expect("it was just compiled");
    Ok(Protobuf {
        file,
        serialized: BASE64_STANDARD.encode(encoded),
        is_ambiguous,
        ignored_options,
    })
}

fn explain<T>(error: Error) -> Result<T> {
    let cure = match error.is_file_not_found() {
        true => ": add a reference with that name",
        false if error.to_string().contains("'edition'") => ": use proto2 or proto3 instead",
        false => "",
    };
    // Only the debug format has the line and column.
    let text = format!("{error:?}{cure}");
    fail(text.strip_prefix("default:").unwrap_or(&text).trim_start())
}

/// The bytes of a descriptor. No `.proto` text is valid base64.
pub(super) fn descriptor(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.trim()).ok()
}

fn read(name: &str, text: &str) -> Result<File> {
    let Some(mut bytes) = descriptor(text) else {
        check_nesting(text)?;
        return File::from_source(name, without_bom(text)).or_else(explain);
    };
    // The last occurrence of a field counts, so this renames the file and keeps custom options.
    prost::encoding::string::encode(1, &name.to_owned(), &mut bytes);
    let file = File::decode_file_descriptor_proto(&*bytes)
        .or_else(|_| fail("expected the text of a .proto file, or its descriptor in base64"))?;
    // Such options hold text, which would escape `check_nesting`. No compiler leaves any.
    if format!("{:?}", file.file_descriptor_proto()).contains("UninterpretedOption {") {
        return fail("the descriptor has uninterpreted options: send the .proto text instead");
    }
    Ok(file)
}

/// The compiler recurses without a limit into the value of an option and along its dotted name.
fn check_nesting(text: &str) -> Result<()> {
    let (mut depth, mut dots) = (0_usize, 0);
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        let mut last = 0;
        match (byte, bytes.peek()) {
            (b'/', Some(b'/')) | (b'#', _) => _ = bytes.find(|it| *it == b'\n'),
            (b'/', Some(b'*')) => {
                bytes.next();
                bytes.find(|it| [std::mem::replace(&mut last, *it), *it] == *b"*/");
            }
            (b'"' | b'\'', _) => {
                while let Some(inner) = bytes.next().filter(|it| *it != byte) {
                    bytes.next_if(|_| inner == b'\\');
                }
            }
            (b'{' | b'<' | b'[', _) => depth += 1,
            (b'}' | b'>' | b']', _) => depth = depth.saturating_sub(1),
            (b'.', _) => dots += 1,
            (b'=' | b';' | b',' | b':', _) => dots = 0,
            _ => {}
        }
        if depth.max(dots) > MAX_SCHEMA_DEPTH {
            return fail(format!("the schema nests more than {MAX_SCHEMA_DEPTH} levels deep"));
        }
    }
    Ok(())
}
