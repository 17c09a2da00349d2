//! The target and the body of a request of the HTTP sink.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::data::parse;
use crate::data::print::Style;
use crate::{Config, Error, Record, Result, Value};

const TOPIC: &str = "${topic}";
const KEY: &str = "${key}";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The URL's path and query, with their placeholders.
pub(super) struct Target {
    template: String,
    /// For tombstones, if `template` has no key: a `DELETE` there would remove the collection.
    with_key: Option<String>,
}

impl Target {
    pub(super) fn new(text: &str) -> Result<Self, &'static str> {
        // A fragment is never sent.
        let text = text.split('#').next().unwrap_or_default();
        let template = format!("/{}", text.strip_prefix('/').unwrap_or(text));
        if template.replace(TOPIC, "").replace(KEY, "").contains("${") {
            return Err("only ${topic} and ${key} are replaced: to use a field, make it the key \
                        with ValueToKey and ExtractField$Key");
        }
        let (path, query) = template.split_at(template.find('?').unwrap_or(template.len()));
        let with_key = (!template.contains(KEY))
            .then(|| format!("{}/{KEY}{query}", path.trim_end_matches('/')));
        Ok(Self { template, with_key })
    }

    /// Whether the URL names the key also for a record that has a value.
    pub(super) fn has_key(&self) -> bool {
        self.with_key.is_none()
    }

    pub(super) fn of(&self, record: &Record) -> Result<String> {
        let with_key = self.with_key.as_ref().filter(|_| record.value.value.is_null());
        // The server would answer 404 to JSON in the path, which counts as deleted.
        if with_key.is_some() && matches!(record.key.value, Value::Struct(_) | Value::Map(_)) {
            return Err(Error::bad_record("the key has fields: choose one with ExtractField$Key"));
        }
        let mut target = with_key.unwrap_or(&self.template).clone();
        let key = record.key.view().to_plain().unwrap_or_default();
        for (placeholder, text) in [(TOPIC, record.topic.as_bytes()), (KEY, &key)] {
            // Such a path would name the collection or its parent.
            if target.contains(placeholder) && matches!(text, b"" | b"." | b"..") {
                return Err(Error::bad_record(format!("{placeholder} is empty or only dots")));
            }
            target = target.replace(placeholder, &percent_encode(text, RESERVED).to_string());
        }
        Ok(target)
    }
}

pub(super) enum BodyFormat {
    Json { is_always_array: bool },
    Text { prefix: String, separator: String, suffix: String },
}

impl BodyFormat {
    pub(super) fn new(config: &Config) -> Self {
        if config.string("request.body.format") == "json" {
            return Self::Json { is_always_array: config.boolean("batch.json.as.array") };
        }
        // Confluent's connector separates by commas, and Aiven's ends each line.
        let end = if config.boolean("batching.enabled") { "\n" } else { "" };
        let between = if config.get("http.url").is_some() { "\n" } else { "," };
        Self::Text {
            prefix: config.string("batch.prefix").to_owned(),
            separator: config.written("batch.separator").unwrap_or(between).to_owned(),
            suffix: config.written("batch.suffix").unwrap_or(end).to_owned(),
        }
    }

    pub(super) fn write(&self, records: &[&Record]) -> Vec<u8> {
        let [prefix, separator, suffix] = match self {
            Self::Json { is_always_array: false } if records.len() == 1 => [""; 3],
            Self::Json { .. } => ["[", ",", "]"],
            Self::Text { prefix, separator, suffix } => {
                [prefix, separator, suffix].map(String::as_str)
            }
        };
        let is_document = |value: &Value| {
            matches!(value, Value::String(text)
                if text.starts_with(['{', '[']) && parse::value(text, None).is_ok())
        };
        let mut body = Vec::new();
        for (index, Record { value, .. }) in records.iter().enumerate() {
            body.extend(if index == 0 { prefix } else { separator }.bytes());
            if matches!(self, Self::Json { .. }) && !is_document(&value.value) {
                Style::READABLE.write(value.view(), &mut body);
            } else {
                value.view().write_plain(&mut body);
            }
        }
        body.extend(suffix.bytes());
        body
    }
}
