//! Ottla's tagged fields of DescribeShareGroupOffsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::describe_share_group_offsets_request as describe;

use super::field::{self, Field, Version};

const VERSION: Version = Version::flexible(0);

/// A boolean field of the request.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// Set by a broker that asks the leader of the partitions.
    Forwarded = 1_000,
    /// Set by a broker that needs only the group's topics, and must not load its partitions.
    OnlyTopics = 1_001,
    /// Set by a mirror, which asks for the start offsets that it has set itself.
    OnlyCopied = 1_040,
    /// Set by a mirror, which also copies the ranges and the owner of the dead letters.
    WithState = 1_041,
}

impl Flag {
    /// Whether the request has this flag.
    #[must_use]
    pub fn is_set(self, request: &DescribeShareGroupOffsetsRequest) -> bool {
        let value = request.unknown_tagged_fields.get(&(self as i32));
        value.and_then(|it| it.first()).is_some_and(|byte| *byte != 0)
    }
}

/// A request with these flags about a group's `topics`, or about all of them.
#[must_use]
pub fn flagged_request(
    group: &str,
    topics: Option<Vec<describe::DescribeShareGroupOffsetsRequestTopic>>,
    flags: &[Flag],
) -> DescribeShareGroupOffsetsRequest {
    let group = describe::DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(crate::codec::text(group).into())
        .with_topics(topics);
    let fields = flags.iter().map(|flag| (*flag as i32, Bytes::from_static(&[1])));
    DescribeShareGroupOffsetsRequest::default()
        .with_groups(vec![group])
        .with_unknown_tagged_fields(fields.collect())
}

/// A bytes field of the response. It is absent if it is empty.
#[derive(Clone, Copy, Debug)]
pub struct BytesTag(i32);

/// Of a partition: the encoded queue statistics, if the leader has any.
pub const STATISTICS: BytesTag = BytesTag(1_000);
/// Of a partition: the encoded ranges after the start offset, with [`Flag::WithState`].
pub const RANGES: BytesTag = BytesTag(1_041);
/// Of a group: on whose behalf dead letters are written, with [`Flag::WithState`].
pub const OWNER: BytesTag = BytesTag(1_041);

impl BytesTag {
    /// The value among a struct's tagged fields; empty if it is absent or malformed.
    #[must_use]
    pub fn get(self, fields: &BTreeMap<i32, Bytes>) -> Bytes {
        let value = fields.get(&self.0).and_then(|it| Bytes::read(&mut it.clone(), VERSION).ok());
        value.unwrap_or_default()
    }

    /// Adds the value to a struct's tagged fields.
    pub fn set(self, fields: &mut BTreeMap<i32, Bytes>, value: &Bytes) {
        fields.extend(field::tagged(value, &Bytes::new(), VERSION).map(|it| (self.0, it.into())));
    }
}
