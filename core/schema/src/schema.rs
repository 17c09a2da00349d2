//! A parsed schema of any format.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::avro::{self, Avro, StoredTime, Variation};
use crate::budget::on_large_stack;
use crate::definition::{compact_json, parse_json};
use crate::error::{Result, fail, shortened};
use crate::framing::prefix;
use crate::json::{self, JsonSchema};
use crate::memory::{check_full_names, check_schema, children, full_name_bytes, parse_value};
use crate::numbers::RoundedNumbers;
use crate::protobuf::{Longs, Protobuf, has_fixed_order};
use crate::tree::Tree;
use crate::{
    Definition, FieldType, Format, Framed, Import, JsonStyle, MAX_PROBLEMS, Origin, SchemaError,
};

/// A schema that is parsed together with the schemas that it references.
pub struct Schema {
    definition: Definition,
    parsed: Parsed,
}

enum Parsed {
    Avro(Box<Avro>),
    Protobuf(Protobuf),
    Json(Box<JsonSchema>),
}

/// Calls `parse` with a schema and its imports as plain JSON, if they are within the limits.
pub(crate) fn with_json_texts<T>(
    definition: &Definition,
    imports: &[Import],
    origin: Origin,
    parse: impl FnOnce(&str, &[Import]) -> Result<T>,
) -> Result<T> {
    let plain = |text: &str| match definition.format {
        Format::Avro => avro::without_comments(text),
        _ => text.to_owned(),
    };
    let definition = Definition::new(definition.format, plain(&definition.text));
    let imports: Vec<_> =
        imports.iter().map(|it| Import { name: it.name.clone(), text: plain(&it.text) }).collect();
    check_schema(&definition, &imports)?;
    let texts = imports.iter().map(|import| &import.text).chain([&definition.text]);
    let documents = texts.filter_map(|text| parse_json(text).ok());
    check_full_names(documents.map(|json| full_name_bytes(&json, 0)).sum(), origin)?;
    parse(&definition.text, &imports)
}

impl Schema {
    /// Parses a new schema. `imports` holds its direct and indirect references.
    #[doc(hidden)]
    pub fn parse(definition: Definition, imports: &[Import]) -> Result<Self> {
        Self::parse_as(definition, imports, Origin::New)
    }

    /// Like [`parse`](Self::parse), for a schema of any origin.
    #[doc(hidden)]
    pub fn parse_as(definition: Definition, imports: &[Import], origin: Origin) -> Result<Self> {
        check_schema(&definition, imports)?;
        let imports = imports.to_vec();
        on_large_stack(move || Self::parse_on_this_thread(definition, &imports, origin))
    }

    fn parse_on_this_thread(
        definition: Definition,
        imports: &[Import],
        origin: Origin,
    ) -> Result<Self> {
        let (text, parsed) = if definition.format == Format::Protobuf {
            let protobuf = Protobuf::parse(&definition.text, imports, origin)?;
            (protobuf.source(&definition.text), Parsed::Protobuf(protobuf))
        } else {
            with_json_texts(&definition, imports, origin, |text, imports| {
                let parsed = match definition.format {
                    Format::Avro => Parsed::Avro(Box::new(Avro::parse(text, imports)?)),
                    _ => Parsed::Json(Box::new(JsonSchema::parse(text, imports, origin)?)),
                };
                Ok((compact_json(text), parsed))
            })?
        };
        Ok(Self { definition: Definition { text, ..definition }, parsed })
    }

    /// What Avro's specification forbids although records can be decoded, such as a hyphen in a
    /// name or a default of the wrong type. Other registries hold such schemas, so they parse.
    #[doc(hidden)]
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.avro().map(Avro::violations).unwrap_or_default()
    }

    /// The `.proto` text whose message indexes are those that Java's serializer writes with
    /// `normalize.schemas=true`; `None` if this schema has them already.
    #[doc(hidden)]
    #[must_use]
    pub fn normalized_text(&self) -> Option<String> {
        if let Parsed::Protobuf(it) = &self.parsed { it.normalized_text() } else { None }
    }

    /// The `.proto` text with `map` fields, from which `protoc` derives this schema's indexes.
    #[doc(hidden)]
    #[must_use]
    pub fn protoc_text(&self) -> Option<String> {
        self.protobuf().ok().map(Protobuf::protoc_text)
    }

    /// Whether the text was printed from a Protobuf descriptor.
    #[doc(hidden)]
    #[must_use]
    pub fn is_from_descriptor(&self) -> bool {
        self.protobuf().is_ok_and(|it| it.prints_as(&self.definition.text))
    }

    /// Whether Java and `protoc` derive different message indexes from this `.proto` text.
    #[doc(hidden)]
    #[must_use]
    pub fn has_ambiguous_indexes(&self) -> bool {
        matches!(&self.parsed, Parsed::Protobuf(it) if it.is_ambiguous)
    }

    /// Whether both are written alike, apart from layout, comments and the order of JSON keys.
    #[doc(hidden)]
    #[must_use]
    pub fn is_spelled_like(&self, other: &Self) -> bool {
        match (&self.parsed, &other.parsed) {
            (Parsed::Protobuf(one), Parsed::Protobuf(other)) => one.printed() == other.printed(),
            _ => parse_json(&self.definition.text).ok() == parse_json(&other.definition.text).ok(),
        }
    }

    /// The schema as a registry stores it: compact JSON, or the text of a `.proto` file.
    #[must_use]
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// The schema's language.
    #[must_use]
    pub fn format(&self) -> Format {
        self.definition.format
    }

    /// A value in plain JSON for a person to fill in. It need not meet all constraints.
    #[doc(hidden)]
    #[must_use]
    pub fn sample(&self) -> String {
        match &self.parsed {
            Parsed::Avro(avro) => avro.sample(),
            Parsed::Protobuf(protobuf) => protobuf.sample().unwrap_or_default(),
            Parsed::Json(json) => json.sample(),
        }
    }

    /// The type of a top-level field. `message` names a Protobuf message other than the first.
    #[doc(hidden)]
    #[must_use]
    pub fn field_type(&self, name: &str, message: Option<&str>) -> Option<FieldType> {
        match &self.parsed {
            Parsed::Avro(avro) => avro.field_type(name),
            Parsed::Protobuf(it) => FieldType::in_protobuf(&it.message(message).ok()?, name),
            Parsed::Json(json) => json.field_type(name),
        }
    }

    /// The names of the top-level fields. `message` names a Protobuf message other than the first.
    #[doc(hidden)]
    #[must_use]
    pub fn field_names(&self, message: Option<&str>) -> Vec<String> {
        match &self.parsed {
            Parsed::Avro(avro) => avro.field_names(),
            Parsed::Protobuf(protobuf) => match protobuf.message(message) {
                Ok(message) => message.fields().map(|it| it.name().to_owned()).collect(),
                Err(_) => Vec::new(),
            },
            Parsed::Json(json) => json.field_names(),
        }
    }

    fn avro(&self) -> Option<&Avro> {
        if let Parsed::Avro(avro) = &self.parsed { Some(avro) } else { None }
    }

    /// An Avro schema as written, with each referenced type defined at its first use.
    #[must_use]
    pub fn avro_json(&self) -> Option<Value> {
        self.avro().map(|avro| avro.json.clone())
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    #[doc(hidden)]
    #[must_use]
    pub fn serialized(&self) -> Option<&str> {
        if let Parsed::Protobuf(it) = &self.parsed { Some(&it.serialized) } else { None }
    }

    /// The first message type of a Protobuf schema.
    #[doc(hidden)]
    pub fn protobuf_type(&self) -> Result<prost_reflect::MessageDescriptor> {
        self.protobuf()?.message(None)
    }

    /// Reads a key or value of a Protobuf schema.
    #[doc(hidden)]
    pub fn protobuf_message(&self, framed: &Framed<'_>) -> Result<prost_reflect::DynamicMessage> {
        self.protobuf()?.read(framed)
    }

    fn protobuf(&self) -> Result<&Protobuf> {
        match &self.parsed {
            Parsed::Protobuf(protobuf) => Ok(protobuf),
            _ => fail(format!("expected PROTOBUF, found {}", self.format())),
        }
    }

    /// The full name of a record's type; for JSON Schema, the title.
    #[doc(hidden)]
    pub fn record_name(&self, framed: &Framed<'_>) -> Result<String> {
        match &self.parsed {
            Parsed::Avro(avro) => Ok(avro.name().to_owned()),
            Parsed::Protobuf(protobuf) => Ok(protobuf.split(framed)?.0.full_name().to_owned()),
            Parsed::Json(json) => json.title().map(str::to_owned),
        }
    }

    /// Why this schema cannot read all that `writer` can write; empty if it can. Each entry names a
    /// field and a cure. `is_new` tells whether this schema is the one that can still be changed.
    #[doc(hidden)]
    #[must_use]
    pub fn problems_reading(&self, writer: &Self, is_new: bool) -> Vec<String> {
        self.problems_reading_with(writer, is_new, false)
    }

    /// The same under a policy. A lenient one lets the objects of JSON Schema gain and lose
    /// optional properties.
    #[doc(hidden)]
    #[must_use]
    pub fn problems_reading_with(
        &self,
        writer: &Self,
        is_new: bool,
        is_lenient: bool,
    ) -> Vec<String> {
        let problems = match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(it), Parsed::Avro(writer)) => it.problems_reading(writer, is_new),
            (Parsed::Protobuf(it), Parsed::Protobuf(writer)) => it.problems_reading(writer, is_new),
            (Parsed::Json(it), Parsed::Json(writer)) => {
                it.problems_reading(writer, is_new, is_lenient)
            }
            _ => vec![format!(
                "{} cannot be read as {}: keep the format, or use another subject",
                writer.format(),
                self.format()
            )],
        };
        problems.into_iter().take(MAX_PROBLEMS).map(shortened).collect()
    }

    /// Converts a key or value to one line of JSON, in which 64-bit numbers are exact.
    ///
    /// # Errors
    /// The bytes were not written with this schema.
    pub fn decode(&self, framed: &Framed<'_>, style: JsonStyle) -> Result<String> {
        match &self.parsed {
            Parsed::Avro(avro) => avro.decode(framed.body, style, Variation::None),
            Parsed::Protobuf(protobuf) => protobuf.decode(framed, Longs::Strings),
            Parsed::Json(_) => json::decode(framed.body),
        }
    }

    /// Like [`decode`](Self::decode) in the plain style, with Avro's times in ISO 8601.
    #[doc(hidden)]
    pub fn decode_with_iso_times(&self, framed: &Framed<'_>) -> Result<String> {
        match self.avro() {
            Some(avro) => avro.decode(framed.body, JsonStyle::Plain, Variation::IsoTimes),
            None => self.decode(framed, JsonStyle::Plain),
        }
    }

    /// The numbers in a key or value that have one of Avro's logical types for dates and times.
    #[doc(hidden)]
    pub fn times(&self, framed: &Framed<'_>) -> Result<Vec<StoredTime>> {
        self.avro().map_or(Ok(Vec::new()), |avro| avro.times(framed.body))
    }

    /// Like [`decode`](Self::decode), for a reader that knows the type of each Avro field but a
    /// union of several types: those unions are in the plain style, and the rest is in the raw one.
    #[doc(hidden)]
    pub fn decode_for_types(&self, framed: &Framed<'_>) -> Result<String> {
        match self.avro() {
            Some(avro) => avro.decode(framed.body, JsonStyle::Raw, Variation::PlainChoices),
            None => self.decode(framed, JsonStyle::Raw),
        }
    }

    /// Checks a key or value.
    ///
    /// # Errors
    /// It does not match this schema.
    pub fn validate(&self, framed: &Framed<'_>) -> Result<()> {
        match &self.parsed {
            Parsed::Avro(avro) => avro.validate(framed.body),
            Parsed::Protobuf(protobuf) => protobuf.validate(framed),
            Parsed::Json(json) => json.validate(&parse_value(framed.body)?),
        }
    }

    /// Converts JSON to a key or value that starts with `id`. `message` names a Protobuf message
    /// other than the first.
    ///
    /// # Errors
    /// The value does not match this schema.
    pub fn encode(
        &self,
        id: i32,
        value: &Value,
        style: JsonStyle,
        message: Option<&str>,
    ) -> Result<Vec<u8>> {
        self.encode_value(id, value, &RoundedNumbers::default(), style, message)
    }

    /// Like [`encode`](Self::encode), for JSON text. Its numbers keep all their digits, whereas a
    /// [`Value`] has only those of an `f64`.
    ///
    /// # Errors
    /// The text is not JSON, repeats a field, or does not match this schema.
    pub fn encode_text(
        &self,
        id: i32,
        json: &str,
        style: JsonStyle,
        message: Option<&str>,
    ) -> Result<Vec<u8>> {
        let value = parse_value(json.as_bytes())?;
        let rounded = RoundedNumbers::find(json, &value)?;
        match &self.parsed {
            // Other JSON is printed from the value, so that equal keys get the same partition.
            Parsed::Json(schema) if !rounded.is_empty() => {
                schema.validate(&value)?;
                Ok([prefix(id), compact_json(json).into_bytes()].concat())
            }
            _ => self.encode_value(id, &value, &rounded, style, message),
        }
    }

    /// Like [`encode_text`](Self::encode_text) in the plain style, for new data. It also refuses a
    /// number for an Avro time that was probably meant in another unit, such as Unix seconds.
    #[doc(hidden)]
    pub fn encode_new(&self, id: i32, json: &str, message: Option<&str>) -> Result<Vec<u8>> {
        let Some(avro) = self.avro() else {
            return self.encode_text(id, json, JsonStyle::Plain, message);
        };
        let (value, mut out) = (parse_value(json.as_bytes())?, prefix(id));
        avro.encode(
            &value,
            &RoundedNumbers::find(json, &value)?,
            JsonStyle::Plain,
            true,
            &mut out,
        )?;
        Ok(out)
    }

    /// Whether the JSON of a key or value is encoded to the same bytes each time.
    #[doc(hidden)]
    #[must_use]
    pub fn has_stable_encoding(&self, framed: &Framed<'_>) -> bool {
        match &self.parsed {
            Parsed::Protobuf(it) => it.read(framed).is_ok_and(|it| has_fixed_order(&it)),
            Parsed::Avro(_) | Parsed::Json(_) => true,
        }
    }

    fn encode_value(
        &self,
        id: i32,
        value: &Value,
        rounded: &RoundedNumbers<'_>,
        style: JsonStyle,
        message: Option<&str>,
    ) -> Result<Vec<u8>> {
        let mut out = prefix(id);
        match &self.parsed {
            Parsed::Avro(avro) => avro.encode(value, rounded, style, false, &mut out)?,
            Parsed::Protobuf(protobuf) => protobuf.encode(value, rounded, message, &mut out)?,
            Parsed::Json(json) => {
                json.validate(value)?;
                serde_json::to_writer(&mut out, value).or_else(fail)?;
            }
        }
        Ok(out)
    }

    /// Like [`encode`](Self::encode), for a Rust value.
    #[doc(hidden)]
    pub fn serialize(&self, id: i32, value: &impl Serialize) -> Result<Vec<u8>> {
        let Some(avro) = self.avro() else {
            let json = serde_json::to_value(value).or_else(fail)?;
            if has_null(&json) && !Tree::of(value, true)?.is_finite() {
                return fail("infinity and NaN can only be written with an Avro schema");
            }
            let numbers = RoundedNumbers::of_rust_value();
            return self.encode_value(id, &json, &numbers, JsonStyle::Plain, None);
        };
        let mut out = prefix(id);
        avro.serialize(value, &mut out)?;
        Ok(out)
    }

    /// Reads what this schema wrote as a Rust value whose own schema is `reader`.
    #[doc(hidden)]
    pub fn deserialize<T: DeserializeOwned>(
        &self,
        framed: &Framed<'_>,
        reader: &Self,
    ) -> Result<T> {
        match (&self.parsed, &reader.parsed) {
            (Parsed::Avro(avro), Parsed::Avro(reader)) => avro.deserialize(framed.body, reader),
            (Parsed::Protobuf(protobuf), Parsed::Protobuf(reader)) => {
                serde_json::from_str(&protobuf.decode_as(framed, reader)?).map_err(SchemaError::new)
            }
            (Parsed::Json(_), Parsed::Json(_)) => json::from_slice(framed.body),
            _ => fail(format!("expected {}, found {}", reader.format(), self.format())),
        }
    }
}

fn has_null(json: &Value) -> bool {
    json.is_null() || children(json).any(has_null)
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.definition.fmt(f)
    }
}
