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
use ottla_wire::base::fields::{self, FieldError, Writer};

use super::{Context, Current, Group, Kind, Member, Partition, Profile};
use crate::group::{EncodedRecord, MemberId, MemberMemory, RecordError};

pub(crate) type Reader<'a> = fields::Reader<'a, RecordError>;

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
        let mut from = Reader::classic(bytes);
        let (code, group) = (from.i16().ok()?, from.text().ok()??);
        let name = if from.remaining() > 0 { from.text().ok()? } else { None };
        Some(Self { code, group, name })
    }
}

fn value(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut out = Writer::default();
    out.i16(0);
    write(&mut out);
    out.into()
}

impl<K: Kind> Group<K> {
    fn key(&self, code: i16, name: Option<&str>) -> Bytes {
        let mut out = Writer::classic();
        out.i16(code);
        out.string(&self.id);
        if let Some(name) = name {
            out.string(name);
        }
        out.into()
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
        write: impl FnOnce(&mut Writer),
    ) {
        let record = EncodedRecord { key: self.key(code, name), value: Some(value(write)) };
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
        self.push(cx, K::KEYS.epoch, None, Some(value(|out| K::write_epoch(self, out))));
    }

    /// Declares the members' targets to be those of the group epoch.
    pub(crate) fn store_target_epoch(&mut self, cx: &mut Context<'_>) {
        (self.target_epoch, self.target_timestamp) = (self.epoch, cx.now.wall_ms);
        let value = value(|out| {
            let mut timestamp = Writer::default();
            timestamp.i64(self.target_timestamp);
            out.i32(self.target_epoch);
            out.tagged(vec![(0, timestamp)]);
        });
        self.push(cx, K::KEYS.target_epoch, None, Some(value));
    }

    /// An estimate of a member's memory use in bytes.
    pub(super) fn member_size(id: &str, profile: &Profile<K::Details>) -> usize {
        let encoded = value(|out| K::write_member(profile, out));
        size_of::<Member<K>>() + id.len() + EXPANSION * encoded.len()
    }

    pub(crate) fn store_profile(
        &mut self,
        cx: &mut Context<'_>,
        id: &MemberId,
        profile: Profile<K::Details>,
    ) {
        self.push(cx, K::KEYS.member, Some(id), Some(value(|out| K::write_member(&profile, out))));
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
        self.push(cx, K::KEYS.target, Some(id), Some(value(|out| K::write_target(&units, out))));
        self.member_or_new(id).target = units;
    }

    pub(crate) fn store_current(
        &mut self,
        cx: &mut Context<'_>,
        id: &MemberId,
        current: Current<K::Unit>,
    ) {
        let value = value(|out| K::write_current(&current, out));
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
        let mut from = record.value.as_deref().map(Reader::new);
        if let Some(version) = from.as_mut().map(Reader::i16).transpose()?.filter(|it| *it != 0) {
            return Err(RecordError::UnknownVersion(version));
        }
        let from = from.as_mut();
        if K::KEYS.others.contains(&key.code) {
            self.kind.read_other(key.code, key.name, from)?;
            self.track_other(record, memory);
            Ok(())
        } else if key.code == K::KEYS.epoch {
            from.map_or(Ok(()), |from| K::read_epoch(self, from))
        } else if key.code == K::KEYS.target_epoch {
            (self.target_epoch, self.target_timestamp) =
                from.map_or(Ok((1, 0)), read_target_epoch)?;
            Ok(())
        } else {
            let id = MemberId::from(key.name.ok_or(RecordError::Truncated)?);
            self.load_member(key.code, &id, from, memory)
        }
    }

    fn load_member(
        &mut self,
        code: i16,
        id: &MemberId,
        from: Option<&mut Reader<'_>>,
        memory: &MemberMemory,
    ) -> Result<(), RecordError> {
        if from.is_none() && !self.members.contains_key(id) {
            return Ok(());
        }
        if code == K::KEYS.target {
            let target = from.map(K::read_target).transpose()?;
            self.member_or_new(id).target = target.unwrap_or_default();
        } else if code == K::KEYS.current {
            self.set_current(id, from.map(K::read_current).transpose()?.unwrap_or_default());
        } else if let Some(from) = from {
            self.put_profile(id, K::read_member(from)?, memory);
        } else {
            self.drop_member(id);
        }
        Ok(())
    }
}

fn read_target_epoch(from: &mut Reader<'_>) -> Result<(i32, i64), RecordError> {
    let (epoch, mut timestamp) = (from.i32()?, 0);
    from.tagged(|tag, field| {
        if tag == 0 {
            timestamp = field.i64()?;
        }
        Ok(())
    })?;
    Ok((epoch, timestamp))
}

pub(crate) fn read_nullable_text(from: &mut Reader<'_>) -> Result<Option<Arc<str>>, RecordError> {
    Ok(from.text()?.map(Arc::from))
}

pub(crate) fn read_text(from: &mut Reader<'_>) -> Result<Arc<str>, RecordError> {
    read_nullable_text(from)?.ok_or_else(|| FieldError::UnexpectedNull.into())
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

/// Writes sorted partitions as an array of topic ids with their indexes.
pub(crate) fn write_partitions<'a>(
    out: &mut Writer,
    partitions: impl IntoIterator<Item = &'a Partition>,
) {
    out.list(&by_topic(partitions), |out, (topic, indexes)| {
        out.uuid(*topic);
        out.list(indexes, |out, index| out.i32(*index));
        out.no_tagged();
    });
}

pub(crate) fn read_partitions(from: &mut Reader<'_>) -> Result<BTreeSet<Partition>, RecordError> {
    let mut partitions = BTreeSet::new();
    for _ in 0..from.count()? {
        let topic = from.uuid()?;
        partitions.extend(from.list(Reader::i32)?.into_iter().map(|index| (topic, index)));
        from.no_tagged()?;
    }
    Ok(partitions)
}
