//! Records of a type or version that this coordinator cannot read. A directory written by a newer
//! Kafka may contain them and Kafka may need them again, so they stay in the log until a classic
//! group takes their group id.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::{FieldError, Reader};

use super::{EncodedRecord, GroupId, GroupRecord};

/// The keys of the unsupported records that have a value in the offsets log, by group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ForeignRecords(BTreeSet<(GroupId, Bytes)>);

impl ForeignRecords {
    /// Notes a record; a tombstone removes its key.
    pub(super) fn put(&mut self, record: EncodedRecord) {
        let Some(group) = group_of(&record.key) else { return };
        match record.value {
            Some(_) => self.0.insert((group, record.key)),
            None => self.0.remove(&(group, record.key)),
        };
    }

    /// Drops the unsupported record, if any, that has the same key as the supported `record`.
    pub(super) fn replaced_by(&mut self, record: &GroupRecord) {
        if !self.0.is_empty()
            && let Some(key) = record.key()
        {
            self.put(EncodedRecord { key, value: None });
        }
    }

    /// Whether there are records of this group.
    pub(super) fn has(&self, group: &GroupId) -> bool {
        self.of_group(group).next().is_some()
    }

    /// Returns tombstones for all records of a group.
    pub(super) fn tombstones(&self, group: &GroupId) -> Vec<GroupRecord> {
        let keys = self.of_group(group).cloned();
        keys.map(|key| GroupRecord::Unknown(EncodedRecord { key, value: None })).collect()
    }

    fn of_group(&self, group: &GroupId) -> impl Iterator<Item = &Bytes> {
        let all = self.0.range((Arc::clone(group), Bytes::new())..);
        all.take_while(move |(of, _)| of == group).map(|(_, key)| key)
    }
}

/// The group id in a key: in every key type it directly follows the version.
fn group_of(key: &[u8]) -> Option<GroupId> {
    let mut reader = Reader::<FieldError>::classic(key);
    reader.i16().ok()?;
    reader.text().ok()?.map(Arc::from)
}
