//! The records of Kafka's internal topics and its control records as JSON, for `dump-log`, the
//! console consumer and the HTTP API.

pub mod decoder;
mod json;
pub mod schema;
pub mod schemas;

use ottla_wire::messages::schema::RecordType;

use self::schema::take_version;
use self::schemas::{OFFSETS, SHARE_STATE, TRANSACTIONS};

fn kinds(topic: &str) -> Option<&'static [RecordType]> {
    match topic {
        "__consumer_offsets" => Some(OFFSETS),
        "__transaction_state" => Some(TRANSACTIONS),
        "__share_group_state" => Some(SHARE_STATE),
        _ => None,
    }
}

/// Whether [`to_json`] knows the records of this topic.
#[must_use]
pub fn is_known(topic: &str) -> bool {
    kinds(topic).is_some()
}

/// The fields of `value`, or without one those of `key`; `None` if they cannot be read.
#[must_use]
pub fn to_json(topic: &str, mut key: &[u8], value: Option<&[u8]>) -> Option<String> {
    let id = take_version(&mut key).ok()?;
    let kind = kinds(topic)?.iter().find(|kind| kind.id == id)?;
    let Some(mut value) = value else { return schema::to_json(&kind.key, 0, &mut key).ok() };
    let version = take_version(&mut value).ok().filter(|it| kind.value.has(*it))?;
    schema::to_json(decoder::schema_of(kind, version, value), version, &mut value).ok()
}
