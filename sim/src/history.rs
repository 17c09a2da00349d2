//! What clients did and saw, and what must hold of it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use ottla_wire::record::{BatchIter, RecordIter};

use crate::trace::moment;

/// A partition of the topic under test.
pub(crate) type Partition = i32;

/// The records of each partition, by offset.
pub(crate) type Logs = BTreeMap<Partition, Vec<(i64, Bytes)>>;

/// A record, as its producer knows it: who it is, and the how many-th record of that one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    pub(crate) producer: u32,
    pub(crate) number: u32,
}

impl RecordId {
    /// The record's value: its id, and padding that follows from it.
    pub(crate) fn value(self) -> Bytes {
        let length = (self.producer as usize * 31 + self.number as usize * 17) % 400;
        let mut value = format!("{}:{}:", self.producer, self.number).into_bytes();
        value.extend((0..length).map(|at| b'a' + ((at + self.number as usize) % 26) as u8));
        value.into()
    }

    /// Reads what [`Self::value`] wrote; none if it is anything else.
    fn of(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let mut parts = text.split(':');
        let id =
            Self { producer: parts.next()?.parse().ok()?, number: parts.next()?.parse().ok()? };
        (id.value() == value).then_some(id)
    }
}

/// Everything that was said to clients, as far as it can be checked.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Where each record is; no offset for one that had been written before its answer got lost.
    acknowledged: BTreeMap<RecordId, (Partition, Option<i64>)>,
    seen: BTreeMap<(Partition, i64), Bytes>,
    committed: BTreeMap<Partition, i64>,
    /// The furthest that somebody has told a partition's start to be.
    deleted: BTreeMap<Partition, i64>,
    /// How many bytes of a partition stay at least, where old records go by size.
    retention: Option<u64>,
    violations: Vec<String>,
}

/// No record takes more on disk beside its value, even if it is alone in its batch.
const AROUND: usize = 75;

impl History {
    pub(crate) fn new(retention: Option<u64>) -> Self {
        Self { retention, ..Self::default() }
    }

    /// A producer was told that its record is stored.
    pub(crate) fn acknowledge(&mut self, id: RecordId, partition: Partition, offset: Option<i64>) {
        if let Some(before) = self.acknowledged.insert(id, (partition, offset)) {
            self.violate(format!("{id:?} was answered twice: {before:?} and {offset:?}"));
        }
    }

    /// Whether producers know of every record in a segment that it is stored.
    pub(crate) fn is_acknowledged(&self, segment: Vec<u8>) -> bool {
        let segment = Bytes::from(segment);
        BatchIter::new(&segment).map_while(Result::ok).all(|batch| {
            let records = RecordIter::of_batch(&segment, &batch, usize::MAX);
            records.into_iter().flatten().map_while(Result::ok).all(|record| {
                let id = record.value.as_deref().and_then(RecordId::of);
                id.is_some_and(|id| self.acknowledged.contains_key(&id))
            })
        })
    }

    /// A consumer was given a record.
    pub(crate) fn see(&mut self, partition: Partition, offset: i64, value: Bytes) {
        let wrong = match self.seen.entry((partition, offset)) {
            Entry::Occupied(before) if *before.get() == value => return,
            Entry::Occupied(before) => {
                format!("was {:?} and is {:?}", RecordId::of(before.get()), RecordId::of(&value))
            }
            Entry::Vacant(_) if RecordId::of(&value).is_none() => {
                format!("holds what nobody wrote: {value:?}")
            }
            Entry::Vacant(new) => {
                new.insert(value);
                return;
            }
        };
        self.violate(format!("{partition}@{offset} {wrong}"));
    }

    /// A group's offset is stored.
    pub(crate) fn commit(&mut self, partition: Partition, offset: i64) {
        let before = self.committed.entry(partition).or_default();
        *before = offset.max(*before);
    }

    /// What groups were told is stored so far.
    pub(crate) fn committed(&self) -> BTreeMap<Partition, i64> {
        self.committed.clone()
    }

    /// A group was told where it had got to, after `stored` had been committed.
    pub(crate) fn resume(&mut self, partition: Partition, offset: i64, stored: i64) {
        if offset < stored {
            self.violate(format!("{partition}: {stored} was committed and {offset} is known"));
        }
    }

    /// Records before an offset were deleted on request.
    pub(crate) fn delete(&mut self, partition: Partition, before: i64) {
        let known = self.deleted.entry(partition).or_default();
        *known = before.max(*known);
    }

    /// Something else does not hold.
    pub(crate) fn violate(&mut self, what: String) {
        self.violations.push(format!("{}: {what}", moment()));
    }

    /// How many records were acknowledged.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// What is there after a start must be what was there before. Only where a log begins may have
    /// changed: more went by size, or a deletion is not known any more after a sudden end.
    pub(crate) fn compare(&mut self, before: &Logs, after: &Logs) {
        for (partition, before) in before {
            let after = after.get(partition).map_or(&[][..], Vec::as_slice);
            let common = before.iter().rev().zip(after.iter().rev());
            let (last, found) = (before.last(), after.last());
            if let Some((was, is)) = common.into_iter().find(|(was, is)| was != is) {
                self.violate(format!("{partition}: a start has made {is:?} of {was:?}"));
            } else if last != found && !(before.is_empty() || after.is_empty()) {
                self.violate(format!(
                    "{partition}: a start has changed the end: {last:?}, {found:?}"
                ));
            }
        }
    }

    /// Compares all that was said with what lies in the logs at the end.
    pub(crate) fn check(mut self, logs: &Logs) -> Vec<String> {
        for (&partition, log) in logs {
            for (offset, value) in log {
                self.see(partition, *offset, value.clone());
            }
            if let Some(gap) = log.windows(2).find(|pair| pair[1].0 != pair[0].0 + 1) {
                self.violate(format!("{partition}: behind {} comes {}", gap[0].0, gap[1].0));
            }
            self.check_order(partition, log);
            self.check_retention(partition, log);
        }
        self.check_acknowledged(logs);
        self.violations
    }

    /// Each record of a producer once, in the order in which it was sent.
    fn check_order(&mut self, partition: Partition, log: &[(i64, Bytes)]) {
        let mut last: BTreeMap<u32, u32> = BTreeMap::new();
        for (offset, value) in log {
            let Some(id) = RecordId::of(value) else { continue };
            if let Some(before) = last.insert(id.producer, id.number)
                && before >= id.number
            {
                let what = format!("{partition}@{offset}: {id:?} comes behind number {before}");
                self.violate(what);
            }
        }
    }

    /// What went by size is not missed, if enough was left.
    fn check_retention(&mut self, partition: Partition, log: &[(i64, Bytes)]) {
        let (Some(bytes), Some((start, _))) = (self.retention, log.first()) else { return };
        let deleted = self.deleted.get(&partition).copied().unwrap_or(0);
        if *start <= deleted {
            return;
        }
        let left: usize = log.iter().map(|(_, value)| value.len() + AROUND).sum();
        if (left as u64) < bytes {
            self.violate(format!("{partition}: at most {left} bytes are left, and {bytes} stay"));
        }
        self.delete(partition, *start);
    }

    fn check_acknowledged(&mut self, logs: &Logs) {
        let mut there = BTreeMap::new();
        for (&partition, log) in logs {
            let records = log.iter().filter_map(|(at, value)| Some((RecordId::of(value)?, *at)));
            there.extend(records.map(|(id, at)| (id, (partition, at))));
        }
        let mut lost = Vec::new();
        for (id, &(partition, offset)) in &self.acknowledged {
            let found = there.get(id).filter(|(there, _)| *there == partition).map(|(_, at)| *at);
            let is_there = found.is_some_and(|at| offset.is_none_or(|offset| offset == at));
            // without an offset it cannot be told whether it was among the deleted ones
            let deleted = self.deleted.get(&partition).copied().unwrap_or(0);
            if !is_there && offset.unwrap_or(0) >= deleted {
                let found = there.get(id);
                lost.push(format!(
                    "{partition}@{offset:?}: {id:?} was acknowledged and is lost (there: {found:?})"
                ));
            }
        }
        self.violations.extend(lost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(producer: u32, number: u32) -> RecordId {
        RecordId { producer, number }
    }

    fn check(history: History, records: &[(i64, RecordId)]) -> Vec<String> {
        let log = records.iter().map(|(at, id)| (*at, id.value())).collect();
        history.check(&BTreeMap::from([(0, log)]))
    }

    #[test]
    fn a_good_history_has_no_violations() {
        let mut history = History::default();
        history.acknowledge(id(1, 1), 0, Some(0));
        history.acknowledge(id(1, 2), 0, None);
        history.see(0, 1, id(2, 1).value());
        history.commit(0, 2);
        history.resume(0, 2, 2);
        assert!(check(history, &[(0, id(1, 1)), (1, id(2, 1)), (2, id(1, 2))]).is_empty());
    }

    #[test]
    fn whatever_is_lost_doubled_moved_or_changed_is_named() {
        let one = |with: fn(&mut History), records: &[(i64, RecordId)], what: &str| {
            let mut history = History::default();
            with(&mut history);
            let found = check(history, records);
            assert!(found.len() == 1 && found[0].contains(what), "{found:?}");
        };
        one(|history| history.acknowledge(id(1, 1), 0, Some(0)), &[], "is lost");
        one(|_| {}, &[(0, id(1, 1)), (1, id(1, 1))], "comes behind");
        one(|_| {}, &[(0, id(1, 2)), (1, id(1, 1))], "comes behind");
        one(|_| {}, &[(0, id(1, 1)), (2, id(1, 2))], "behind 0 comes 2");
        one(|history| history.see(0, 0, id(2, 1).value()), &[(0, id(1, 1))], "and is");
        one(|history| history.see(0, 7, Bytes::from_static(b"x")), &[], "nobody wrote");
        let back = |history: &mut History| {
            history.commit(0, 5);
            history.resume(0, 4, history.committed()[&0]);
        };
        one(back, &[], "was committed");
    }

    #[test]
    fn what_was_deleted_on_request_is_not_missed() {
        let mut history = History::default();
        history.acknowledge(id(1, 1), 0, Some(0));
        history.delete(0, 1);
        assert!(check(history, &[]).is_empty());
    }
}
