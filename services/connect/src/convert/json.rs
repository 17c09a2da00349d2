//! The JSON converter. In an envelope the schema is most of the record, so a known one is
//! recognised by its bytes and not parsed again.

use std::collections::VecDeque;

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::data::parse;
use crate::data::print::Style;
use crate::{Config, Data, Error, Problem, Result, Schema, Setting, Text, Value, View};

const SETTINGS: &[Setting] = &[
    Setting::boolean("schemas.enable", ""),
    Setting::boolean("replace.null.with.default", ""),
    Setting::string("decimal.format", "").one_of(&["BASE64", "NUMERIC"]),
];
const BEFORE_SCHEMA: &[u8] = br#"{"schema":"#;
const BEFORE_PAYLOAD: &[u8] = br#","payload":"#;
const MAX_SCHEMAS: usize = 256;

pub(crate) struct Json {
    /// `schemas.enable`. Without it, envelopes are written, and both forms are read.
    has_envelopes: Option<bool>,
    /// `schema.content` (KIP-1054): the schema of records that have no envelope.
    fixed: Option<Schema>,
    style: Style,
    /// Schemas with their text, the most recently used first.
    known: VecDeque<(String, Option<Schema>)>,
}

#[derive(serde::Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

fn read_schema(text: &str) -> Result<Option<Schema>, String> {
    match parse::value(&text.into(), None)? {
        Value::Null => Ok(None),
        json => parse::schema(View::new(None, &json)).map(Some),
    }
}

impl Json {
    pub(super) fn new(config: Config) -> Result<Self, Problem> {
        let config = config.checked(SETTINGS)?;
        config.note_unknown(SETTINGS, &["schema.content"]);
        let fixed = read_schema(config.get("schema.content").unwrap_or("null"));
        Ok(Self {
            has_envelopes: config.get("schemas.enable").map(|it| it == "true"),
            fixed: fixed.map_err(|error| config.problem("schema.content", error))?,
            style: Style {
                numeric_decimals: config.string("decimal.format") == "NUMERIC",
                replaces_null: config.boolean("replace.null.with.default"),
            },
            known: VecDeque::new(),
        })
    }

    pub(super) fn encode(&self, data: &Data, out: &mut Vec<u8>) {
        if self.has_envelopes == Some(false) {
            return self.style.write(data.view(), out);
        }
        out.extend_from_slice(BEFORE_SCHEMA);
        out.extend_from_slice(data.schema.as_ref().map_or(b"null", Schema::json));
        out.extend_from_slice(BEFORE_PAYLOAD);
        self.style.write(data.view(), out);
        out.push(b'}');
    }

    pub(super) fn decode(&mut self, bytes: &Bytes) -> Result<Data> {
        let mut data = match self.with_known_schema(bytes) {
            Some(data) => data,
            None => self.parse(bytes).map_err(Error::bad_record)?,
        };
        if let Some(schema) = data.schema.as_ref().filter(|_| self.style.replaces_null) {
            replace_nulls(schema, &mut data.value);
        }
        Ok(data)
    }

    fn with_known_schema(&mut self, bytes: &Bytes) -> Option<Data> {
        let inside = bytes.strip_prefix(BEFORE_SCHEMA)?.strip_suffix(b"}")?;
        let (index, payload) = self.known.iter().enumerate().find_map(|(index, (text, _))| {
            Some((index, inside.strip_prefix(text.as_bytes())?.strip_prefix(BEFORE_PAYLOAD)?))
        })?;
        self.known.swap(0, index);
        let schema = self.known.front()?.1.clone();
        let payload = Text::from_utf8(bytes.slice_ref(payload)).ok()?;
        Some(Data { value: parse::value(&payload, schema.as_ref()).ok()?, schema })
    }

    fn parse(&mut self, bytes: &Bytes) -> Result<Data, String> {
        let not_json = |reason: String| {
            let other = if bytes.starts_with(&[0]) { "Avro" } else { "String" };
            format!("not JSON ({reason}); {other}Converter may read it")
        };
        let bytes = bytes.slice(if bytes.starts_with("\u{feff}".as_bytes()) { 3.. } else { 0.. });
        let text = Text::from_utf8(bytes).map_err(|error| not_json(error.to_string()))?;
        if let Some(schema) = &self.fixed {
            return Ok(Data::new(schema.clone(), parse::value(&text, Some(schema))?));
        }
        let plain = Data::from(parse::value(&text, None).map_err(not_json)?);
        match (self.has_envelopes, is_envelope(plain.view())) {
            (Some(false), _) | (None, false) => Ok(plain),
            (_, true) => self.unwrap(&text),
            (Some(true), false) => Err("not an envelope of \"schema\" and \"payload\"; for plain \
                                        JSON set the converter's schemas.enable=false"
                .to_owned()),
        }
    }

    fn unwrap(&mut self, text: &Text) -> Result<Data, String> {
        let envelope: Envelope<'_> = serde_json::from_str(text).map_err(|it| it.to_string())?;
        let written = envelope.schema.get();
        let schema = match self.known.iter().find(|(text, _)| text == written) {
            Some((_, schema)) => schema.clone(),
            None => {
                let schema = read_schema(written)?;
                self.known.push_front((written.to_owned(), schema.clone()));
                self.known.truncate(MAX_SCHEMAS);
                schema
            }
        };
        let value = parse::value(&text.slice_ref(envelope.payload.get()), schema.as_ref())?;
        Ok(Data { schema, value })
    }
}

fn is_envelope(json: View<'_>) -> bool {
    matches!(json.value, Value::Map(members) if members.len() == 2)
        && json.field("payload").is_some()
        && json.field("schema").is_some_and(|it| it.value.is_null() || it.field("type").is_some())
}

fn replace_nulls(schema: &Schema, value: &mut Value) {
    match value {
        Value::Null => *value = schema.default_value().cloned().into(),
        Value::Struct(values) => {
            schema
                .fields()
                .iter()
                .zip(values)
                .for_each(|(it, value)| replace_nulls(&it.schema, value));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENVELOPE: &str = concat!(
        r#"{"schema":{"type":"struct","fields":[{"type":"int8","optional":true,"default":7,"#,
        r#""field":"n"},{"type":"bytes","optional":false,"#,
        r#""name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2"},"#,
        r#""field":"price"},{"type":"map","keys":{"type":"int32","optional":false},"#,
        r#""values":{"type":"float","optional":false},"optional":true,"field":"m"}],"#,
        r#""optional":false,"name":"Row"},"#,
        r#""payload":{"n":null,"price":"/zg=","m":[[1,0.1],[2,"NaN"]]}}"#,
    );

    fn converter(pairs: &[(&str, &str)]) -> Json {
        Json::new(Config::new(&[], pairs.iter().copied())).unwrap()
    }

    fn encode(json: &Json, data: &Data) -> String {
        let mut out = Vec::new();
        json.encode(data, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn envelopes_survive_a_round_trip_and_share_their_schema() {
        let mut json = converter(&[]);
        let reordered =
            ENVELOPE.replace(r#""n":null,"price":"/zg=""#, r#" "price":-2,"x":[],"n":null"#);
        let all =
            [ENVELOPE, ENVELOPE, &reordered].map(|it| json.decode(&it.to_owned().into()).unwrap());
        for data in &all {
            assert_eq!(encode(&json, data), ENVELOPE);
            assert!(data.schema.as_ref().unwrap().is_same(all[0].schema.as_ref().unwrap()));
        }
        let plain = converter(&[
            ("schemas.enable", "false"),
            ("decimal.format", "numeric"),
            ("replace.null.with.default", "true"),
        ]);
        assert_eq!(encode(&plain, &all[0]), r#"{"n":7,"price":-2.00,"m":[[1,0.1],[2,"NaN"]]}"#);
        let error = json.decode(&ENVELOPE.replace(r#""n":null"#, r#""n":300"#).into()).unwrap_err();
        assert!(error.to_string().starts_with("field n: expected int8"), "{error}");
    }

    #[test]
    fn plain_json_is_read_unless_envelopes_are_required() {
        let plain = Bytes::from(r#"{"schema":"public","payload":1}"#);
        assert_eq!(converter(&[]).decode(&plain).unwrap().view().fields().count(), 2);
        let error = converter(&[("schemas.enable", "true")]).decode(&plain).unwrap_err();
        assert!(error.to_string().contains("schemas.enable=false"));
    }
}
