//! Formats `__consumer_offsets` records as JSON, with the fields in the order of Kafka's schemas.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use ottla_client::ConsumerRecord;
use ottla_coordinator::group::{CommittedOffset, GroupMetadata, GroupRecord, MemberMetadata};

use super::format::FormatError;

/// The kind of coordinator record to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coordinator {
    /// Committed offsets.
    Offsets,
    /// Group metadata, including the members.
    Groups,
}

impl Coordinator {
    /// Appends a record's JSON if the record is of this kind.
    pub(super) fn write(
        self,
        record: &ConsumerRecord,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        let Some(key) = &record.key else { return Ok(()) };
        let decoded = GroupRecord::decode(key, record.value.as_ref()).map_err(|error| {
            let offset = record.offset;
            FormatError(format!("record at offset {offset}: {error}"))
        })?;
        let written = record.value.as_deref().map_or(0, version);
        let (data, value) = match (self, decoded) {
            (Self::Offsets, GroupRecord::Offset(key, value)) => {
                let data = object(&[
                    ("group", quoted(&key.group)),
                    ("topic", quoted(&key.topic)),
                    ("partition", key.partition.to_string()),
                ]);
                (data, value.map(|value| committed(&value, written)))
            }
            (Self::Groups, GroupRecord::Group(group, value)) => {
                let data = object(&[("group", quoted(&group))]);
                (data, value.map(|value| generation(&value, written)))
            }
            _ => return Ok(()),
        };
        let key = object(&[("type", version(key).to_string()), ("data", data)]);
        let value = value.map_or("null".to_owned(), |data| {
            object(&[("version", written.to_string()), ("data", data)])
        });
        // No trailing newline, as in Kafka's formatter.
        out.extend_from_slice(object(&[("key", key), ("value", value)]).as_bytes());
        Ok(())
    }
}

/// Reads the version prefix of a key or value.
fn version(bytes: &[u8]) -> i16 {
    bytes.first_chunk::<2>().map_or(-1, |version| i16::from_be_bytes(*version))
}

fn committed(value: &CommittedOffset, version: i16) -> String {
    let mut fields = vec![("offset", value.offset.to_string())];
    if version >= 3 {
        fields.push(("leaderEpoch", value.leader_epoch.to_string()));
    }
    fields.push(("metadata", quoted(&value.metadata)));
    fields.push(("commitTimestamp", value.commit_timestamp.to_string()));
    if version == 1 {
        fields.push(("expireTimestamp", value.expire_timestamp.unwrap_or(-1).to_string()));
    }
    if version >= 4 && !value.topic_id.is_nil() {
        let id = URL_SAFE.encode(value.topic_id.as_bytes());
        fields.push(("topicId", quoted(id.trim_end_matches('='))));
    }
    object(&fields)
}

fn generation(value: &GroupMetadata, version: i16) -> String {
    let nullable = |text: Option<&str>| text.map_or("null".to_owned(), quoted);
    let mut fields = vec![
        ("protocolType", quoted(&value.protocol_type)),
        ("generation", value.generation.to_string()),
        ("protocol", nullable(value.protocol.as_deref())),
        ("leader", nullable(value.leader.as_deref())),
    ];
    if version >= 2 {
        fields.push(("currentStateTimestamp", value.state_timestamp.to_string()));
    }
    let members: Vec<String> = value.members.iter().map(|m| member(m, version)).collect();
    fields.push(("members", format!("[{}]", members.join(","))));
    object(&fields)
}

fn member(member: &MemberMetadata, version: i16) -> String {
    let mut fields = vec![("memberId", quoted(&member.member_id))];
    if version >= 3 {
        let id = member.instance_id.as_deref();
        fields.push(("groupInstanceId", id.map_or("null".to_owned(), quoted)));
    }
    fields.push(("clientId", quoted(&member.client_id)));
    fields.push(("clientHost", quoted(&member.client_host)));
    if version >= 1 {
        fields.push(("rebalanceTimeout", member.rebalance_timeout.to_string()));
    }
    fields.push(("sessionTimeout", member.session_timeout.to_string()));
    fields.push(("subscription", quoted(&STANDARD.encode(&member.subscription))));
    fields.push(("assignment", quoted(&STANDARD.encode(&member.assignment))));
    object(&fields)
}

fn object(fields: &[(&str, String)]) -> String {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", fields.join(","))
}

/// `text` as a JSON string, as Jackson writes it.
fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            c if c < ' ' => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}
