//! Records of group types that this coordinator does not support: KIP-848 consumer groups, share
//! and streams groups, and future types. A directory written by Kafka may contain them and Kafka
//! may need them again, so they are preserved unchanged.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::{EncodedRecord, GroupId, GroupRecord};

/// A record's sort key: its group, if the key names one, and the raw key.
pub(super) type ForeignKey = (Option<GroupId>, Bytes);

/// The latest value, by key, of each record in the offsets log that this coordinator does not
/// support, such as those of KIP-848 groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ForeignRecords(BTreeMap<ForeignKey, Bytes>);

impl ForeignRecords {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Stores a record; a tombstone removes its key.
    pub(super) fn put(&mut self, record: EncodedRecord) {
        let key = (record.group(), record.key);
        match record.value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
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
        let from = (Some(Arc::clone(group)), Bytes::new());
        let all = self.0.range((Bound::Included(&from), Bound::Unbounded));
        let wanted = from.0.clone();
        all.map(|(key, _)| key).take_while(move |key| key.0 == wanted).map(|(_, key)| key)
    }

    /// Iterates over the records after the key `after`, in key order.
    pub(super) fn after(
        &self,
        after: Option<&ForeignKey>,
    ) -> impl Iterator<Item = (&ForeignKey, EncodedRecord)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.0.range((from, Bound::Unbounded));
        all.map(|(key, value)| {
            (key, EncodedRecord { key: key.1.clone(), value: Some(value.clone()) })
        })
    }
}
