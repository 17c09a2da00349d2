//! Adds the header with the encodings to those records of a source that a sink could misread.

use std::rc::Rc;

use ottla_wire::base::HashMap;

use crate::encodings::{HEADER, row_fields, row_position};
use crate::{Config, Data, FieldEncoding, Record, RowEncodings, Schema, Text, Value};

/// The most layouts that are kept.
const MAX_LAYOUTS: usize = 10_000;

/// What one schema of a topic says about encodings.
struct Layout {
    topic: Text,
    schema: Schema,
    header: Text,
    /// The positions of the rows in a change event; none for a plain row.
    rows: Vec<usize>,
    /// The encoding of each field of a row, and whether the converter may write an ambiguous
    /// default in place of a null.
    fields: Vec<(FieldEncoding, bool)>,
}

/// Whether a sink needs `encoding` to read `value`. In a plain row, a sink takes a decimal as text
/// and bytes as base64; in a change event, it accepts only what can mean nothing else.
fn is_ambiguous(value: &Value, encoding: FieldEncoding, is_event: bool) -> bool {
    match (value, encoding) {
        (Value::Array(items), _) => items.iter().any(|it| is_ambiguous(it, encoding, is_event)),
        (Value::Int(number), FieldEncoding::Micros) => {
            !FieldEncoding::EVIDENT_MICROS.contains(&number.unsigned_abs())
        }
        // Such a text is valid as base64, and also as hex or as a decimal.
        (Value::String(text), FieldEncoding::Plain) if is_event => {
            !text.is_empty()
                && text.len().is_multiple_of(4)
                && text.bytes().all(|it| it.is_ascii_hexdigit())
        }
        // Base64 without padding can look like hex.
        (Value::Bytes(bytes), FieldEncoding::Plain) => is_event && bytes.len().is_multiple_of(3),
        (Value::Null, _) | (_, FieldEncoding::Plain) => false,
        _ => true,
    }
}

impl Layout {
    fn new(topic: &Text, schema: &Schema, binary: FieldEncoding) -> Self {
        let after = row_position(schema);
        let fields = row_fields(schema).iter().map(|field| {
            let encoding = FieldEncoding::of(&field.schema);
            let default = field.schema.default_value();
            (encoding, default.is_some_and(|it| is_ambiguous(it, encoding, after.is_some())))
        });
        Self {
            topic: topic.clone(),
            schema: schema.clone(),
            header: RowEncodings::new(schema, binary).to_header(topic),
            rows: after.into_iter().chain(after.and(schema.position("before"))).collect(),
            fields: fields.collect(),
        }
    }

    fn needs_header(&self, value: &Value) -> bool {
        match value {
            Value::Struct(parts) if !self.rows.is_empty() => self
                .rows
                .iter()
                .any(|at| parts.get(*at).is_some_and(|row| self.has_ambiguous(row, true))),
            row => self.has_ambiguous(row, false),
        }
    }

    fn has_ambiguous(&self, row: &Value, is_event: bool) -> bool {
        let Value::Struct(values) = row else { return false };
        values.iter().zip(&self.fields).any(|(value, &(encoding, has_ambiguous_default))| {
            match value {
                Value::Null => has_ambiguous_default,
                _ => is_ambiguous(value, encoding, is_event),
            }
        })
    }
}

pub(super) struct EncodingHeaders {
    binary: FieldEncoding,
    /// By topic, and by whether they describe the key of a tombstone.
    layouts: HashMap<(Text, bool), Rc<Layout>>,
    /// The layout of the last record, which the next one usually shares.
    last: Option<Rc<Layout>>,
}

impl EncodingHeaders {
    /// `None` if the records' schemas tell a sink everything.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let binary = config.get("binary.handling.mode").unwrap_or("bytes");
        let schemas = config.string("value.converter.schemas.enable").trim();
        (schemas.eq_ignore_ascii_case("false") || binary != "bytes").then(|| Self {
            binary: FieldEncoding::of_binary_mode(binary),
            layouts: HashMap::default(),
            last: None,
        })
    }

    /// Adds the header if `record` needs it.
    pub(super) fn add(&mut self, record: &mut Record) {
        if let Some(header) = self.header(record) {
            record.headers.push((Text::from_static(HEADER), Value::String(header).into()));
        }
    }

    fn header(&mut self, record: &Record) -> Option<Text> {
        let is_tombstone = record.value.value.is_null();
        let Data { schema, value } = if is_tombstone { &record.key } else { &record.value };
        let schema = schema.as_ref()?;
        // In the other modes, any string may hold bytes.
        let is_forced = self.binary != FieldEncoding::Base64;
        if schema.fields().is_empty() {
            let is_needed = is_tombstone
                && (is_forced || is_ambiguous(value, FieldEncoding::of(schema), false));
            return is_needed
                .then(|| RowEncodings::new(schema, self.binary).to_header(&record.topic));
        }
        let layout = match &self.last {
            Some(last) if last.schema.is_same(schema) && last.topic == record.topic => last,
            _ => {
                if self.layouts.len() > MAX_LAYOUTS {
                    self.layouts.clear();
                }
                let build = || Rc::new(Layout::new(&record.topic, schema, self.binary));
                let key = (record.topic.clone(), is_tombstone);
                let known = self.layouts.entry(key).or_insert_with(build);
                if !known.schema.is_same(schema) {
                    *known = build();
                }
                self.last.insert(Rc::clone(known))
            }
        };
        (is_forced || layout.needs_header(value)).then(|| layout.header.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FieldEncoding::{Decimal, Micros, Millis, Plain};
    use crate::{Field, Type};

    fn headers() -> EncodingHeaders {
        let config = Config::new(&[], [("value.converter.schemas.enable", "false")]);
        EncodingHeaders::new(&config).unwrap()
    }

    fn row(scale: i64) -> Record {
        let schema = Schema::new(Type::Struct(vec![Field::new("price", Schema::decimal(scale))]));
        Record::new("t", Data::new(schema, Value::Struct(vec![Value::Bytes(vec![1].into())])))
    }

    /// The encoding of the price, if the record gets a header.
    fn send(headers: &mut EncodingHeaders, mut record: Record) -> Option<FieldEncoding> {
        headers.add(&mut record);
        let header = RowEncodings::header(&record)?;
        Some(RowEncodings::from_header(header, "t").unwrap().field("price"))
    }

    #[test]
    fn records_of_one_millisecond_keep_their_own_scales() {
        let mut headers = headers();
        for scale in [2, 2, 4, 4, 2] {
            assert_eq!(send(&mut headers, row(scale)), Some(Decimal(scale)));
        }
    }

    #[test]
    fn only_a_value_with_two_readings_needs_a_header() {
        for (value, encoding, in_row, in_event) in [
            (Value::Int(1_709_212_455_123_000), Micros, false, false),
            (Value::Int(73_526_400_000_000), Micros, true, true),
            (Value::Int(1_709_212_455_123), Millis, true, true),
            (Value::Array(vec![Value::Null, Value::Int(7)]), Micros, true, true),
            (Value::Int(7), Plain, false, false),
            ("12.5".into(), Plain, false, false),
            ("1200".into(), Plain, false, true),
            (Value::Bytes(vec![0xd3, 0x4d, 0x34].into()), Plain, false, true),
        ] {
            let found = [false, true].map(|is_event| is_ambiguous(&value, encoding, is_event));
            assert_eq!(found, [in_row, in_event], "{value:?}");
        }
    }

    #[test]
    fn a_tombstone_has_the_scale_of_its_key_after_a_restart() {
        let tombstone = Record { topic: "t".into(), key: row(4).value, ..Record::default() };
        assert_eq!(send(&mut headers(), tombstone), Some(Decimal(4)));
    }
}
