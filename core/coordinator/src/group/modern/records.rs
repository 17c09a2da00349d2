//! Writes and loads a group's records, in Kafka's layouts.
//!
//! ```text
//! key    i16 type, group id, and for some types a member id or another name; not flexible
//! value  i16 version 0, the fields of the type; flexible
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::TopicId;
use ottla_wire::base::fields::{FieldError, Reader};
use ottla_wire::messages::field::{Explicit, Field, Version};
use ottla_wire::messages::prefixed;

use super::{Context, Current, Group, Kind, Member, Partition, Profile};
use crate::group::layouts::{
    GroupKey, MemberKey, PATTERN_KEY, PatternKey, TargetEpochValue, TopicPartitions,
};
use crate::group::{EncodedRecord, MemberId, MemberMemory, RecordError};

const VERSION: Version = Version::flexible(0);

/// An estimate of the bytes in memory for each byte of a record.
const EXPANSION: usize = 3;

/// A decoded key.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) code: i16,
    pub(super) group: &'a str,
    name: Option<&'a str>,
}

impl<'a> Key<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut from = Reader::<FieldError>::classic(bytes);
        let (code, group) = (from.i16().ok()?, from.text().ok()??);
        let name = if from.remaining() > 0 { from.text().ok()? } else { None };
        Some(Self { code, group, name })
    }
}

/// Encodes a value behind its version.
fn encode(value: &impl Field) -> Bytes {
    prefixed::encode_value(VERSION, value)
}

/// Decodes what follows the version of a value.
pub(crate) fn decode<T: Field>(body: &[u8]) -> Result<T, RecordError> {
    Ok(prefixed::decode_value(VERSION, body)?)
}

impl<K: Kind> Group<K> {
    fn key(&self, code: i16, name: Option<&str>) -> Bytes {
        let group_id = Arc::clone(&self.id);
        match name.map(Arc::from) {
            None => prefixed::encode_key(code, &GroupKey { group_id }),
            Some(regular_expression) if code == PATTERN_KEY => {
                prefixed::encode_key(code, &PatternKey { group_id, regular_expression })
            }
            Some(member_id) => prefixed::encode_key(code, &MemberKey { group_id, member_id }),
        }
    }

    fn push(&self, cx: &mut Context<'_>, code: i16, name: Option<&str>, value: Option<Bytes>) {
        cx.records.push(EncodedRecord { key: self.key(code, name), value });
    }

    /// Writes one of the kind's other records, which the caller keeps below the record size limit.
    pub(crate) fn store(
        &mut self,
        cx: &mut Context<'_>,
        code: i16,
        name: Option<&str>,
        value: &impl Field,
    ) {
        let record = EncodedRecord { key: self.key(code, name), value: Some(encode(value)) };
        self.track_other(&record, cx.memory);
        cx.records.push(record);
    }

    /// Removes one of the kind's other records, if it exists.
    pub(crate) fn erase(&mut self, cx: &mut Context<'_>, code: i16, name: Option<&str>) {
        if self.other_keys.remove(&self.key(code, name)).is_some() {
            self.push(cx, code, name, None);
        }
    }

    fn track_other(&mut self, record: &EncodedRecord, memory: &MemberMemory) {
        if record.value.is_some() {
            self.other_keys.insert(record.key.clone(), memory.reserve(EXPANSION * record.size()));
        } else {
            self.other_keys.remove(&record.key);
        }
    }

    pub(super) fn store_epoch(&self, cx: &mut Context<'_>) {
        self.push(cx, K::KEYS.epoch, None, Some(encode(&K::write_epoch(self))));
    }

    /// Declares the members' targets to be those of the group epoch.
    pub(crate) fn store_target_epoch(&mut self, cx: &mut Context<'_>) {
        (self.target_epoch, self.target_timestamp) = (self.epoch, cx.now.wall_ms);
        let value = encode(&TargetEpochValue {
            assignment_epoch: self.target_epoch,
            assignment_timestamp: Explicit(Some(self.target_timestamp)),
        });
        self.push(cx, K::KEYS.target_epoch, None, Some(value));
    }

    /// An estimate of a member's memory use in bytes.
    pub(super) fn member_size(id: &str, profile: &Profile<K::Details>) -> usize {
        let encoded = encode(&K::write_member(profile));
        size_of::<Member<K>>() + id.len() + EXPANSION * encoded.len()
    }

    pub(crate) fn store_profile(
        &mut self,
        cx: &mut Context<'_>,
        id: &MemberId,
        profile: Profile<K::Details>,
    ) {
        self.push(cx, K::KEYS.member, Some(id), Some(encode(&K::write_member(&profile))));
        self.put_profile(id, profile, cx.memory);
    }

    fn put_profile(&mut self, id: &MemberId, profile: Profile<K::Details>, memory: &MemberMemory) {
        let member = self.member_or_new(id);
        member.reservation = memory.reserve_member(Self::member_size(id, &profile));
        member.has_changed = true;
        self.set_profile(id, profile);
    }

    pub(crate) fn store_target(
        &mut self,
        cx: &mut Context<'_>,
        id: &MemberId,
        units: BTreeSet<K::Unit>,
    ) {
        self.push(cx, K::KEYS.target, Some(id), Some(encode(&K::write_target(&units))));
        self.member_or_new(id).target = units;
    }

    pub(crate) fn store_current(
        &mut self,
        cx: &mut Context<'_>,
        id: &MemberId,
        current: Current<K::Unit>,
    ) {
        let value = encode(&K::write_current(&current));
        self.push(cx, K::KEYS.current, Some(id), Some(value));
        self.set_current(id, current);
    }

    pub(super) fn erase_member(&mut self, cx: &mut Context<'_>, id: &MemberId) {
        cx.records.extend(self.member_keys(id).map(|key| EncodedRecord { key, value: None }));
        self.drop_member(id);
    }

    fn member_keys(&self, id: &str) -> [Bytes; 3] {
        [K::KEYS.current, K::KEYS.target, K::KEYS.member].map(|code| self.key(code, Some(id)))
    }

    /// The keys of all the group's records, in the order in which Kafka expects their tombstones.
    pub(super) fn all_keys(&self) -> impl Iterator<Item = Bytes> {
        let members = self.members.keys().flat_map(|id| self.member_keys(id));
        let epochs = [K::KEYS.target_epoch, K::KEYS.epoch].map(|code| self.key(code, None));
        members.chain(self.other_keys.keys().cloned()).chain(epochs)
    }

    /// Loads a record. After compaction, a group's records may come in any order.
    pub(super) fn load(
        &mut self,
        key: Key<'_>,
        record: &EncodedRecord,
        memory: &MemberMemory,
    ) -> Result<(), RecordError> {
        let body = match record.value.as_deref().map(prefixed::split).transpose()? {
            Some((version, _)) if version != VERSION.number => {
                return Err(RecordError::UnknownVersion(version));
            }
            value => value.map(|(_, body)| body),
        };
        if K::KEYS.others.contains(&key.code) {
            self.kind.read_other(key.code, key.name, body)?;
            self.track_other(record, memory);
            Ok(())
        } else if key.code == K::KEYS.epoch {
            body.map_or(Ok(()), |body| K::read_epoch(self, body))
        } else if key.code == K::KEYS.target_epoch {
            (self.target_epoch, self.target_timestamp) =
                body.map_or(Ok((1, 0)), read_target_epoch)?;
            Ok(())
        } else {
            let id = MemberId::from(key.name.ok_or(RecordError::Truncated)?);
            self.load_member(key.code, &id, body, memory)
        }
    }

    fn load_member(
        &mut self,
        code: i16,
        id: &MemberId,
        body: Option<&[u8]>,
        memory: &MemberMemory,
    ) -> Result<(), RecordError> {
        if body.is_none() && !self.members.contains_key(id) {
            return Ok(());
        }
        if code == K::KEYS.target {
            let target = body.map(K::read_target).transpose()?;
            self.member_or_new(id).target = target.unwrap_or_default();
        } else if code == K::KEYS.current {
            self.set_current(id, body.map(K::read_current).transpose()?.unwrap_or_default());
        } else if let Some(body) = body {
            self.put_profile(id, K::read_member(body)?, memory);
        } else {
            self.drop_member(id);
        }
        Ok(())
    }
}

fn read_target_epoch(body: &[u8]) -> Result<(i32, i64), RecordError> {
    let value: TargetEpochValue = decode(body)?;
    Ok((value.assignment_epoch, value.assignment_timestamp.0.unwrap_or(0)))
}

/// Groups sorted partitions by topic.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for (topic, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if last == topic => indexes.push(*index),
            _ => topics.push((*topic, vec![*index])),
        }
    }
    topics
}

/// Converts sorted partitions to their stored form, without epochs.
pub(in crate::group) fn write_partitions<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Vec<TopicPartitions> {
    let stored =
        |(topic_id, partitions)| TopicPartitions { topic_id, partitions, assignment_epochs: None };
    by_topic(partitions).into_iter().map(stored).collect()
}

pub(in crate::group) fn read_partitions(
    topics: Vec<TopicPartitions>,
) -> impl Iterator<Item = Partition> {
    topics
        .into_iter()
        .flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic_id, index)))
}
