//! Writes the JSON form of a record with plain strings, as `ottla consume` prints it. Wherever a
//! string does not have the stored bytes, a field beside it has them in base64.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::ConsumerRecord;
use serde::Serialize;

use super::encode::RecordInput;

#[derive(Serialize)]
struct Line<'a> {
    #[serde(rename = "deliveryCount", skip_serializing_if = "Option::is_none")]
    delivery_count: Option<u16>,
    headers: Vec<LineHeader<'a>>,
    key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    offset: i64,
    partition: i32,
    timestamp: i64,
    topic: &'a str,
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

#[derive(Serialize)]
struct LineHeader<'a> {
    key: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// Appends a line for `stored`. The texts of its key and value are those of `shown`, which is the
/// same record or a decoded copy.
pub fn write_json_line(
    stored: &ConsumerRecord,
    shown: &ConsumerRecord,
    delivery_count: Option<u16>,
    out: &mut Vec<u8>,
) {
    let headers = stored.headers.iter().map(|header| LineHeader {
        key: String::from_utf8_lossy(&header.key),
        key_base64: base64_unless_shown(Some(&header.key), Some(&header.key)),
        value: header.value.as_deref().map(String::from_utf8_lossy),
        value_base64: base64_unless_shown(header.value.as_ref(), header.value.as_ref()),
    });
    let line = Line {
        delivery_count,
        headers: headers.collect(),
        key: shown.key.as_deref().map(String::from_utf8_lossy),
        key_base64: base64_unless_shown(stored.key.as_ref(), shown.key.as_ref()),
        offset: stored.offset.0,
        partition: stored.partition,
        timestamp: stored.timestamp,
        topic: &stored.topic,
        value: shown.value.as_deref().map(String::from_utf8_lossy),
        value_base64: base64_unless_shown(stored.value.as_ref(), shown.value.as_ref()),
    };
    // Writing to a `Vec` cannot fail.
    _ = serde_json::to_writer(&mut *out, &line);
    out.push(b'\n');
}

fn base64_unless_shown(stored: Option<&Bytes>, shown: Option<&Bytes>) -> Option<String> {
    let hidden = stored.filter(|bytes| stored != shown || str::from_utf8(bytes).is_err());
    hidden.map(|bytes| BASE64_STANDARD.encode(bytes))
}

/// Whether a line is a whole record from `ottla consume` or an export, rather than a value.
pub fn is_printed_record(line: &[u8]) -> bool {
    line.starts_with(b"{")
        && serde_json::from_slice::<RecordInput>(line).is_ok_and(|it| {
            it.partition.is_some()
                && it.timestamp.is_some()
                && it.key.is_some()
                && it.value.is_some()
        })
}
