//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.
//!
//! As in Kafka, a version above the newest is read as the newest.

use std::sync::Arc;

use bytes::Bytes;

use super::field::{Field, Result};
use super::prefixed;
use super::schema::Schema;
use crate::base::TopicName;

/// The newest version of both messages.
pub const NEWEST: i16 = 3;

crate::flexible_structs! {
    pub struct Subscription {
        topics: Vec<TopicName>;
        user_data: Option<Bytes>;
        owned_partitions: Option<Vec<TopicPartitions>>, since 1;
        generation_id: i32 = -1, since 2;
        rack_id: Option<Arc<str>>, since 3;
    }

    pub struct Assignment {
        assigned_partitions: Option<Vec<TopicPartitions>>;
        user_data: Option<Bytes>;
    }

    pub struct TopicPartitions {
        topic: TopicName;
        partitions: Vec<i32>;
    }
}

impl Subscription {
    /// The layout in all versions.
    pub const SCHEMA: Schema = Schema { newest: NEWEST, ..Schema::classic(Self::KIND) };

    /// Decodes a member's metadata.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        let (version, body) = prefixed::split(bytes)?;
        prefixed::decode_value(Self::SCHEMA.version(version.max(0)), body).or_else(|error| {
            // Some clients write version 1 or 2 without the fields that it has added.
            let exactly = |older| {
                let mut rest = body;
                let subscription = Self::read(&mut rest, Self::SCHEMA.version(older)).ok()?;
                rest.is_empty().then_some(subscription)
            };
            if version <= 2 { (0..version).find_map(exactly).ok_or(error) } else { Err(error) }
        })
    }

    /// Decodes only the topics, with which every version begins.
    pub fn parse_topics(bytes: &[u8]) -> Result<Vec<TopicName>> {
        prefixed::decode_value(Self::SCHEMA.version(0), prefixed::split(bytes)?.1)
    }
}

impl Assignment {
    /// The layout in all versions. None has added a field to version 0.
    pub const SCHEMA: Schema = Schema { newest: NEWEST, ..Schema::classic(Self::KIND) };

    /// Decodes a member's assignment. Empty bytes are an empty assignment.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        prefixed::decode_value(Self::SCHEMA.version(0), prefixed::split(bytes)?.1)
    }
}
