//! Kafka's message formatters.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write;

use ottla_client::ConsumerRecord;
use ottla_inspect::internal::decoder::{Family, format_record};
use ottla_inspect::records::write_json_line;
use ottla_wire::record::TimestampType;

use super::coordinator::Coordinator;
use super::deserialize::Deserializer;

/// The Java packages of Kafka's formatters, in current and older releases.
const PACKAGES: [&str; 4] = [
    "org.apache.kafka.tools.consumer.",
    "kafka.tools.",
    "kafka.coordinator.group.GroupMetadataManager$",
    "kafka.coordinator.transaction.TransactionLog$",
];

/// Kafka's deserializer class that returns the bytes unchanged.
const BYTE_ARRAY_DESERIALIZER: &str = "org.apache.kafka.common.serialization.ByteArrayDeserializer";

/// A record could not be formatted because it is not what the formatter expects.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct FormatError(pub(super) String);

/// Formats a record as a line of output.
#[derive(Clone, Debug)]
pub(super) enum Formatter {
    /// `DefaultMessageFormatter`.
    Plain(Box<Plain>),
    /// `LoggingMessageFormatter`: like the default, plus a log line.
    Logging(Box<Plain>),
    /// `NoOpMessageFormatter`.
    Nothing,
    /// `OffsetsMessageFormatter` and `GroupMetadataMessageFormatter`.
    Coordinator(Coordinator),
    /// The formatters for transactions, share groups and share state.
    Internal(Family),
    /// Ottla's own format: one JSON object per line.
    Json,
}

impl Formatter {
    /// Returns the formatter for a Java class name, if it is known.
    pub(super) fn of_class(name: &str, properties: &BTreeMap<String, String>) -> Option<Self> {
        let class = PACKAGES.iter().find_map(|package| name.strip_prefix(package))?;
        match class {
            "DefaultMessageFormatter" => Some(Self::Plain(Box::new(Plain::new(properties)))),
            "LoggingMessageFormatter" => Some(Self::Logging(Box::new(Plain::new(properties)))),
            "NoOpMessageFormatter" => Some(Self::Nothing),
            "OffsetsMessageFormatter" => Some(Self::Coordinator(Coordinator::Offsets)),
            "GroupMetadataMessageFormatter" => Some(Self::Coordinator(Coordinator::Groups)),
            "TransactionLogMessageFormatter" => Some(Self::Internal(Family::Transactions)),
            "ShareGroupMessageFormatter" => Some(Self::Internal(Family::ShareGroups)),
            "group.share.ShareGroupStateMessageFormatter" => {
                Some(Self::Internal(Family::ShareState))
            }
            _ => None,
        }
    }

    /// Appends the formatted record to `out`.
    ///
    /// # Errors
    /// Fails if the record is not what the formatter expects. Output appended before the error is
    /// kept.
    pub(super) fn write(
        &self,
        record: &ConsumerRecord,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        self.write_delivered(record, None, out)
    }

    /// Like [`write`](Self::write), for a record with a decoded copy. JSON has both.
    pub(super) fn write_decoded(
        &self,
        stored: &ConsumerRecord,
        decoded: &ConsumerRecord,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        if !matches!(self, Self::Json) {
            return self.write(decoded, out);
        }
        write_json_line(stored, decoded, None, out);
        Ok(())
    }

    /// Like [`write`](Self::write), with the delivery count that a share group reports.
    pub(super) fn write_delivered(
        &self,
        record: &ConsumerRecord,
        delivery: Option<u16>,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        match self {
            Self::Plain(plain) => plain.write(record, delivery, out),
            Self::Logging(plain) => {
                plain.write(record, delivery, out)?;
                eprintln!("{}", logged(record));
                Ok(())
            }
            Self::Nothing => Ok(()),
            Self::Coordinator(coordinator) => coordinator.write(record, out),
            Self::Internal(family) => {
                let Some(key) = &record.key else { return Ok(()) };
                let text =
                    format_record(*family, key, record.value.as_deref()).ok_or_else(|| {
                        FormatError(format!("record at offset {}: malformed", record.offset))
                    })?;
                put(out, text);
                Ok(())
            }
            Self::Json => {
                write_json_line(record, record, delivery, out);
                Ok(())
            }
        }
    }
}

fn timestamp(record: &ConsumerRecord) -> String {
    let kind = match record.timestamp_type {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    };
    format!("{kind}:{}", record.timestamp)
}

fn logged(record: &ConsumerRecord) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let key = record.key.as_deref().map_or("null ".to_owned(), |key| text(key) + ", ");
    let value = record.value.as_deref().map_or("null".to_owned(), text);
    format!("{}, key:{key}value:{value}", timestamp(record))
}

/// The configuration of `DefaultMessageFormatter`.
#[derive(Clone, Debug)]
pub(super) struct Plain {
    /// The fields to print, in Kafka's order.
    fields: Vec<Field>,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null_literal: Vec<u8>,
    key_deserializer: Option<Deserializer>,
    value_deserializer: Option<Deserializer>,
    headers_deserializer: Option<Deserializer>,
}

impl Plain {
    fn new(properties: &BTreeMap<String, String>) -> Self {
        let flag = |name: &str, default: bool| {
            properties.get(name).map_or(default, |text| text.trim().eq_ignore_ascii_case("true"))
        };
        let bytes = |name: &str, default: &str| {
            properties.get(name).map_or(default, String::as_str).as_bytes().to_vec()
        };
        let deserializer = |name: &str| {
            // Treat `ByteArrayDeserializer` as no deserializer and print the raw bytes. Java would
            // print the array's type and address, which is useless.
            let class = properties.get(name).filter(|class| *class != BYTE_ARRAY_DESERIALIZER)?;
            let known = Deserializer::of_class(class);
            if known.is_none() {
                eprintln!(
                    "ERROR {class} is not one of Kafka's built-in deserializers: the field \
                     is printed as text"
                );
            }
            known
        };
        let wanted = |(name, default, field)| flag(name, default).then_some(field);
        let fields = [
            ("print.timestamp", false, Field::Timestamp),
            ("print.partition", false, Field::Partition),
            ("print.offset", false, Field::Offset),
            ("print.delivery", false, Field::Delivery),
            ("print.epoch", false, Field::Epoch),
            ("print.headers", false, Field::Headers),
            ("print.key", false, Field::Key),
            ("print.value", true, Field::Value),
        ];
        Self {
            fields: fields.into_iter().filter_map(wanted).collect(),
            key_separator: bytes("key.separator", "\t"),
            line_separator: bytes("line.separator", "\n"),
            headers_separator: bytes("headers.separator", ","),
            null_literal: bytes("null.literal", "null"),
            key_deserializer: deserializer("key.deserializer"),
            value_deserializer: deserializer("value.deserializer"),
            headers_deserializer: deserializer("headers.deserializer"),
        }
    }

    fn write(
        &self,
        record: &ConsumerRecord,
        delivery: Option<u16>,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        let mut separator: &[u8] = &[];
        for field in &self.fields {
            out.extend_from_slice(separator);
            separator = &self.key_separator;
            match field {
                Field::Timestamp => put(out, timestamp(record)),
                Field::Partition => put(out, format_args!("Partition:{}", record.partition)),
                Field::Offset => put(out, format_args!("Offset:{}", record.offset)),
                Field::Delivery => match delivery {
                    Some(count) => put(out, format_args!("Delivery:{count}")),
                    None => out.extend_from_slice(b"Delivery:NOT_PRESENT"),
                },
                // Kafka's tools do not pass the leader epoch to their formatters.
                Field::Epoch => out.extend_from_slice(b"Epoch:NOT_PRESENT"),
                Field::Headers => self.headers(record, out)?,
                Field::Key => self.bytes(record.key.as_deref(), self.key_deserializer, out)?,
                Field::Value => {
                    self.bytes(record.value.as_deref(), self.value_deserializer, out)?
                }
            }
        }
        if !self.fields.is_empty() {
            out.extend_from_slice(&self.line_separator);
        }
        Ok(())
    }

    fn headers(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<(), FormatError> {
        if record.headers.is_empty() {
            out.extend_from_slice(b"NO_HEADERS");
        }
        for (index, header) in record.headers.iter().enumerate() {
            if index > 0 {
                out.extend_from_slice(&self.headers_separator);
            }
            out.extend_from_slice(String::from_utf8_lossy(&header.key).as_bytes());
            out.push(b':');
            self.bytes(header.value.as_deref(), self.headers_deserializer, out)?;
        }
        Ok(())
    }

    fn bytes(
        &self,
        bytes: Option<&[u8]>,
        deserializer: Option<Deserializer>,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        // A null field is replaced by the `null.literal` text, which then goes through the
        // deserializer, as in Kafka's tool.
        let bytes = bytes.unwrap_or(&self.null_literal);
        match deserializer {
            None => out.extend_from_slice(bytes),
            Some(deserializer) => {
                let text = deserializer.text(bytes).map_err(FormatError)?;
                out.extend_from_slice(text.as_bytes());
            }
        }
        Ok(())
    }
}

fn put(out: &mut Vec<u8>, text: impl Display) {
    // Writing to a `Vec` cannot fail.
    _ = write!(out, "{text}");
}

#[derive(Clone, Copy, Debug)]
enum Field {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

#[cfg(test)]
#[path = "format_tests.rs"]
mod tests;
