//! The requests that set up and check a benchmark (ApiVersions, Metadata, CreateTopics,
//! DeleteTopics and ListOffsets), and their responses.

use std::collections::BTreeMap;

use bytes::BufMut;

use super::fields::{Fields, Truncated, put_length, put_string};
use crate::error::BenchError;

/// An API that the bench actors use, with the versions they support in order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Api {
    pub(crate) key: i16,
    pub(crate) name: &'static str,
    versions: &'static [i16],
}

impl Api {
    pub(crate) const PRODUCE: Self =
        Self { key: 0, name: "Produce", versions: &[7, 8, 6, 5, 4, 3] };
    pub(crate) const FETCH: Self =
        Self { key: 1, name: "Fetch", versions: &[11, 10, 9, 8, 7, 6, 5, 4] };
    pub(crate) const LIST_OFFSETS: Self =
        Self { key: 2, name: "ListOffsets", versions: &[2, 1, 3, 4, 5] };
    pub(crate) const METADATA: Self = Self { key: 3, name: "Metadata", versions: &[4, 5, 6, 7] };
    pub(crate) const API_VERSIONS: Self = Self { key: 18, name: "ApiVersions", versions: &[0] };
    pub(crate) const CREATE_TOPICS: Self =
        Self { key: 19, name: "CreateTopics", versions: &[4, 3, 2] };
    pub(crate) const DELETE_TOPICS: Self =
        Self { key: 20, name: "DeleteTopics", versions: &[1, 2, 3] };
}

/// The ListOffsets timestamp that selects the latest offset.
pub(crate) const LATEST: i64 = -1;
/// The ListOffsets timestamp that selects the earliest offset.
pub(crate) const EARLIEST: i64 = -2;

/// The API version ranges that a broker supports.
#[derive(Clone, Debug, Default)]
pub(crate) struct Versions(BTreeMap<i16, (i16, i16)>);

impl Versions {
    /// Returns the preferred version of `api` that both sides support.
    pub(crate) fn pick(&self, api: Api) -> Result<i16, BenchError> {
        let theirs = self.0.get(&api.key).copied();
        let both = theirs.and_then(|(low, high)| {
            api.versions.iter().copied().find(|version| (low..=high).contains(version))
        });
        both.ok_or_else(|| BenchError::Version {
            api: api.name,
            ours: (
                api.versions.iter().copied().min().unwrap_or(0),
                api.versions.iter().copied().max().unwrap_or(0),
            ),
            theirs,
        })
    }
}

/// Parses an ApiVersions response.
pub(super) fn api_versions(response: &[u8]) -> Result<(i16, Versions), Truncated> {
    let mut fields = Fields::classic(response);
    let code = fields.i16()?;
    let mut versions = BTreeMap::new();
    for _ in 0..fields.count()? {
        versions.insert(fields.i16()?, (fields.i16()?, fields.i16()?));
    }
    Ok((code, Versions(versions)))
}

/// A topic as the broker describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) code: i16,
    /// The leader of each partition, -1 where there is none.
    pub(crate) leaders: Vec<i32>,
}

/// The nodes of a cluster and some of its topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// `HOST:PORT` of each node.
    pub(crate) nodes: BTreeMap<i32, String>,
    pub(crate) topics: Vec<Topic>,
}

/// Encodes a Metadata request for `topics`, without auto-creation.
pub(super) fn metadata_request(topics: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    put_length(&mut out, topics.len());
    topics.iter().for_each(|topic| put_string(&mut out, topic));
    out.put_i8(0);
    out
}

/// Parses a Metadata response.
pub(super) fn metadata(version: i16, response: &[u8]) -> Result<Metadata, Truncated> {
    let mut fields = Fields::classic(response);
    let mut found = Metadata::default();
    fields.i32()?;
    for _ in 0..fields.count()? {
        let (id, host, port) = (fields.i32()?, fields.text()?.unwrap_or_default(), fields.i32()?);
        fields.text()?;
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        found.nodes.insert(id, format!("{host}:{port}"));
    }
    fields.text()?;
    fields.i32()?;
    for _ in 0..fields.count()? {
        found.topics.push(topic(version, &mut fields)?);
    }
    Ok(found)
}

fn topic(version: i16, fields: &mut Fields<'_>) -> Result<Topic, Truncated> {
    let code = fields.i16()?;
    let name = fields.text()?.unwrap_or_default().to_owned();
    fields.i8()?;
    let mut leaders = BTreeMap::new();
    for _ in 0..fields.count()? {
        fields.i16()?;
        leaders.insert(fields.i32()?, fields.i32()?);
        if version >= 7 {
            fields.i32()?;
        }
        // skip the replicas, the ISR and the offline replicas
        for _ in 0..if version >= 5 { 3 } else { 2 } {
            for _ in 0..fields.count()? {
                fields.i32()?;
            }
        }
    }
    Ok(Topic { name, code, leaders: leaders.into_values().collect() })
}

/// Encodes a CreateTopics request for one topic.
pub(super) fn create_topic_request(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    settings: &[(String, String)],
) -> Vec<u8> {
    let mut out = Vec::new();
    put_length(&mut out, 1);
    put_string(&mut out, name);
    out.put_i32(partitions);
    out.put_i16(replication_factor);
    put_length(&mut out, 0);
    put_length(&mut out, settings.len());
    for (key, value) in settings {
        put_string(&mut out, key);
        put_string(&mut out, value);
    }
    out.put_i32(60_000);
    out.put_i8(0);
    out
}

/// Returns the error code of a CreateTopics response.
pub(super) fn created(response: &[u8]) -> Result<i16, Truncated> {
    let mut fields = Fields::classic(response);
    fields.i32()?;
    fields.count()?;
    fields.text()?;
    fields.i16()
}

/// Encodes a DeleteTopics request for one topic.
pub(super) fn delete_topic_request(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put_length(&mut out, 1);
    put_string(&mut out, name);
    out.put_i32(60_000);
    out
}

/// Encodes a ListOffsets request for `partitions`.
pub(super) fn list_offsets_request(
    version: i16,
    topic: &str,
    partitions: &[i32],
    timestamp: i64,
) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_i32(-1);
    if version >= 2 {
        out.put_i8(0);
    }
    put_length(&mut out, 1);
    put_string(&mut out, topic);
    put_length(&mut out, partitions.len());
    for partition in partitions {
        out.put_i32(*partition);
        if version >= 4 {
            out.put_i32(-1);
        }
        out.put_i64(timestamp);
    }
    out
}

/// Parses a ListOffsets response into each partition's error code and offset.
pub(super) fn offsets(
    version: i16,
    response: &[u8],
) -> Result<BTreeMap<i32, (i16, i64)>, Truncated> {
    let mut fields = Fields::classic(response);
    let mut found = BTreeMap::new();
    if version >= 2 {
        fields.i32()?;
    }
    for _ in 0..fields.count()? {
        fields.text()?;
        for _ in 0..fields.count()? {
            let (partition, code) = (fields.i32()?, fields.i16()?);
            fields.i64()?;
            found.insert(partition, (code, fields.i64()?));
            if version >= 4 {
                fields.i32()?;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_version_of_both_is_picked() {
        let versions = Versions(BTreeMap::from([(0, (3, 13)), (1, (12, 17))]));
        assert_eq!(versions.pick(Api::PRODUCE).unwrap(), 7);
        let text = versions.pick(Api::FETCH).unwrap_err().to_string();
        assert_eq!(text, "Fetch: no common version: broker supports 12 to 17, benchmark 4 to 11");
        assert!(versions.pick(Api::METADATA).is_err());
    }

    #[test]
    fn a_truncated_response_is_rejected() {
        assert!(api_versions(&[0, 0, 0, 0, 0, 1, 0]).is_err());
        assert!(metadata(4, &[0; 7]).is_err());
        assert!(created(&[0; 5]).is_err());
        assert!(offsets(2, &[0, 0, 0, 0, 0, 0, 0, 1]).is_err());
    }

    #[test]
    fn offsets_are_read_in_every_version() {
        for version in [1, 2, 4, 5] {
            let mut response = Vec::new();
            if version >= 2 {
                response.put_i32(0);
            }
            put_length(&mut response, 1);
            put_string(&mut response, "t");
            put_length(&mut response, 1);
            response.put_i32(3);
            response.put_i16(0);
            response.put_i64(-1);
            response.put_i64(77);
            if version >= 4 {
                response.put_i32(0);
            }
            assert_eq!(offsets(version, &response), Ok(BTreeMap::from([(3, (0, 77))])));
        }
    }
}
