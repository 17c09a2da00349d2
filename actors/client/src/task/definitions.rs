//! The topic in which a stream application records what its internal topics contain. Applications
//! and the reset command both read it.
//!
//! A record's key is the name of an internal topic, and its value the definition. Further
//! properties are headers, because released applications compare the whole value.

use std::collections::BTreeMap;

use super::TableReader;
use crate::{Client, Error, Header, NewRecord, TopicPartition};

/// The property of a table's changelog that names the topic from which the table is read.
pub const TABLE_INPUT: &str = "input";

/// What is recorded about an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The kind of its step, with the partition count.
    pub text: String,
    /// Where its contents come from, and how they are encoded.
    pub properties: BTreeMap<String, String>,
}

impl Definition {
    /// The record for the definitions topic `topic` that describes the topic `internal`.
    #[must_use]
    pub fn into_record(self, topic: &str, internal: &str) -> NewRecord {
        let headers = self.properties.into_iter();
        let headers =
            headers.map(|(key, value)| Header { key: key.into(), value: Some(value.into()) });
        let record = NewRecord::new(topic, self.text).with_key(internal.to_owned());
        NewRecord { headers: headers.collect(), ..record }
    }
}

/// Reads a definitions topic, which has one partition.
///
/// # Errors
/// The topic cannot be read, or delivers nothing for `default.api.timeout.ms`.
pub async fn read(client: &Client, topic: &str) -> Result<BTreeMap<String, Definition>, Error> {
    let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let partition = TopicPartition::new(topic, 0);
    let mut reader = TableReader::start(client).await?;
    let end = reader.high_watermarks(std::slice::from_ref(&partition)).await?[&partition];
    reader.add(partition.clone(), None);
    let mut definitions = BTreeMap::new();
    while reader.position(&partition) < Some(end) {
        let before = reader.position(&partition);
        for record in reader.poll(client.config().api_timeout).await? {
            let name = to_text(&record.key.unwrap_or_default());
            let Some(value) = record.value else {
                definitions.remove(&name);
                continue;
            };
            let headers = record.headers.into_iter();
            let properties = headers.filter_map(|it| Some((to_text(&it.key), to_text(&it.value?))));
            let definition = Definition { text: to_text(&value), properties: properties.collect() };
            definitions.insert(name, definition);
        }
        if reader.position(&partition) == before {
            return Err(Error::TableBehind { partition, offset: end });
        }
    }
    Ok(definitions)
}
