//! The history of the `records` workload, and the invariants checked against it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::record::{BatchIter, RecordIter};

use crate::trace::elapsed_text;

/// A partition of the topic under test.
pub(crate) type Partition = i32;

/// The records of each partition, by offset.
pub(crate) type Logs = BTreeMap<Partition, Vec<(i64, Bytes)>>;

/// The identity of a record: its producer and its sequence number within that producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    pub(crate) producer: u32,
    pub(crate) number: u32,
}

impl RecordId {
    /// Returns the record's value: its id followed by deterministic padding.
    pub(crate) fn value(self) -> Bytes {
        let length = (self.producer as usize * 31 + self.number as usize * 17) % 400;
        let mut value = format!("{}:{}:", self.producer, self.number).into_bytes();
        value.extend((0..length).map(|at| b'a' + ((at + self.number as usize) % 26) as u8));
        value.into()
    }

    /// Parses a value written by [`Self::value`]. Returns `None` for anything else.
    fn of(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let mut parts = text.split(':');
        let id =
            Self { producer: parts.next()?.parse().ok()?, number: parts.next()?.parse().ok()? };
        (id.value() == value).then_some(id)
    }
}

/// Every checkable result that clients have received.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The partition and offset of each acknowledged record. The offset is missing if the record
    /// was written by an attempt whose response was lost.
    acknowledged: BTreeMap<RecordId, (Partition, Option<i64>)>,
    /// The acknowledged record with the highest offset in each partition.
    last_acknowledged: BTreeMap<Partition, (i64, RecordId)>,
    seen: BTreeMap<(Partition, i64), Bytes>,
    /// The newest leader epoch that named a latest offset of each partition, and that offset.
    latest: BTreeMap<Partition, (i32, i64)>,
    committed: BTreeMap<Partition, i64>,
    /// The highest log start offset requested for each partition.
    deleted: BTreeMap<Partition, i64>,
    /// The minimum bytes retained per partition, if size-based retention is enabled.
    retention: Option<u64>,
    /// The highest log start offset that a DeleteRecords response confirmed for each partition.
    confirmed_deleted: BTreeMap<Partition, i64>,
    /// The records that a fault destroyed, with the partition and offset that they had.
    destroyed: BTreeSet<(RecordId, Partition, i64)>,
    /// The base offsets of uncommitted batches whose only copy a fault destroyed.
    allowed_gaps: BTreeSet<(Partition, i64)>,
    /// The records of those batches.
    unreplicated: BTreeSet<RecordId>,
    /// Whether a fault destroyed records of `__consumer_offsets`.
    pub(crate) commits_destroyed: bool,
    /// The findings that are violations unless a destroyed record explains them. They are judged at
    /// the end, because a client may notice a loss before the checker excuses it.
    suspicions: Vec<(Suspicion, String)>,
    violations: Vec<String>,
}

/// The records of a batch of the topic under test, with their offsets.
fn records_of(batch: &Bytes) -> Vec<(RecordId, i64)> {
    let mut found = Vec::new();
    for parsed in BatchIter::new(batch).map_while(Result::ok) {
        let records = RecordIter::of_batch(batch, &parsed, usize::MAX);
        for record in records.into_iter().flatten().map_while(Result::ok) {
            let offset = parsed.header.base_offset.0 + i64::from(record.offset_delta);
            found.extend(record.value.as_deref().and_then(RecordId::of).map(|id| (id, offset)));
        }
    }
    found
}

/// A finding that the destruction of records can explain.
#[derive(Debug)]
enum Suspicion {
    /// Consumers read two different records at one offset.
    Changed { partition: Partition, offset: i64, records: [Option<RecordId>; 2] },
    /// A replica that counts as complete lacks an acknowledged record.
    Incomplete { id: RecordId, partition: Partition, offset: i64 },
    /// A committed offset moved backwards.
    Regressed { partition: Partition },
    /// A new leader named a lower latest offset than its predecessor.
    Shrunk { partition: Partition },
}

/// The maximum on-disk overhead of a record beyond its value, even when alone in its batch.
const MAX_RECORD_OVERHEAD: usize = 75;

impl History {
    pub(crate) fn new(retention: Option<u64>) -> Self {
        Self { retention, ..Self::default() }
    }

    /// Records that a producer received an acknowledgement.
    pub(crate) fn acknowledge(&mut self, id: RecordId, partition: Partition, offset: Option<i64>) {
        if let Some(offset) = offset {
            let last = self.last_acknowledged.entry(partition).or_insert((offset, id));
            *last = (offset, id).max(*last);
        }
        if let Some(before) = self.acknowledged.insert(id, (partition, offset)) {
            self.add_violation(format!("{id:?} was acknowledged twice: {before:?} and {offset:?}"));
        }
    }

    /// Whether every record in a segment has been acknowledged to its producer.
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

    /// Records that a consumer received a record, and checks it against earlier reads.
    pub(crate) fn observe(&mut self, partition: Partition, offset: i64, value: Bytes) {
        match self.seen.entry((partition, offset)) {
            Entry::Occupied(before) if *before.get() == value => {}
            _ if RecordId::of(&value).is_none() => self.add_violation(format!(
                "{partition}@{offset} holds a record that was never produced: {value:?}"
            )),
            Entry::Occupied(mut before) => {
                let (new, old) = (RecordId::of(&value), RecordId::of(&before.insert(value)));
                let what = format!("{partition}@{offset} changed from {old:?} to {new:?}");
                self.suspect(Suspicion::Changed { partition, offset, records: [old, new] }, &what);
            }
            Entry::Vacant(new) => drop(new.insert(value)),
        }
    }

    /// Checks that the log of a member of the ISR or ELR, which ends at `end`, reaches the last
    /// acknowledged record.
    pub(crate) fn check_complete(&mut self, partition: Partition, replica: u8, end: i64) {
        let Some(&(offset, id)) = self.last_acknowledged.get(&partition) else { return };
        if end <= offset {
            let what = format!(
                "{partition}: replica {replica} is in the ISR or ELR, but its log ends at {end} \
                 and offset {offset} was acknowledged"
            );
            self.suspect(Suspicion::Incomplete { id, partition, offset }, &what);
        }
    }

    /// Checks that the latest offset does not move backwards when the leader changes (KIP-207).
    pub(crate) fn check_latest(&mut self, partition: Partition, epoch: i32, offset: i64) {
        let known = self.latest.entry(partition).or_insert((epoch, offset));
        let before = std::mem::replace(known, (epoch, offset).max(*known));
        if epoch > before.0 && offset < before.1 {
            let what = format!("{partition}: the latest offset fell from {} to {offset}", before.1);
            self.suspect(Suspicion::Shrunk { partition }, &what);
        }
    }

    fn suspect(&mut self, suspicion: Suspicion, what: &str) {
        self.suspicions.push((suspicion, format!("{}: {what}", elapsed_text())));
    }

    /// Excuses the loss of the records in `batch`, a batch of the topic under test.
    pub(crate) fn excuse(&mut self, partition: Partition, batch: &Bytes) {
        let records = records_of(batch).into_iter();
        self.destroyed.extend(records.map(|(id, offset)| (id, partition, offset)));
    }

    /// Allows a gap where `batch` was, from `offset` on, without excusing the loss of any record.
    pub(crate) fn allow_gap(&mut self, partition: Partition, offset: i64, batch: &Bytes) {
        self.allowed_gaps.insert((partition, offset));
        self.unreplicated.extend(records_of(batch).into_iter().map(|(id, _)| id));
    }

    /// Excuses the loss of offset commits.
    pub(crate) fn excuse_commits(&mut self) {
        self.commits_destroyed = true;
    }

    /// Whether a fault destroyed a record of `partition` that was acknowledged or consumed.
    fn has_lost_records(&self, partition: Partition) -> bool {
        self.destroyed.iter().any(|(id, other, offset)| {
            *other == partition
                && (self.acknowledged.contains_key(id)
                    || self.seen.contains_key(&(partition, *offset)))
        })
    }

    /// Whether the record at `offset` was trimmed before faults destroyed the partition's log. No
    /// fault is charged with its loss, yet an older copy of the log may have taken over.
    fn is_lost_after_trim(&self, partition: Partition, offset: i64) -> bool {
        offset < self.deleted_before(partition) && self.has_lost_records(partition)
    }

    fn is_explained(&self, suspicion: &Suspicion) -> bool {
        match *suspicion {
            Suspicion::Changed { partition, offset, records } => {
                let is_destroyed =
                    |id: &RecordId| self.destroyed.contains(&(*id, partition, offset));
                records.iter().flatten().any(is_destroyed)
                    || self.is_lost_after_trim(partition, offset)
            }
            Suspicion::Incomplete { id, partition, offset } => {
                self.destroyed.contains(&(id, partition, offset))
            }
            Suspicion::Shrunk { partition } => {
                self.destroyed.iter().any(|(_, other, _)| *other == partition)
            }
            // a consumer whose position is beyond the log end resets it, and commits the new one
            Suspicion::Regressed { partition } => {
                self.commits_destroyed || self.has_lost_records(partition)
            }
        }
    }

    /// Records an acknowledged offset commit.
    pub(crate) fn commit(&mut self, partition: Partition, offset: i64) {
        let before = self.committed.entry(partition).or_default();
        *before = offset.max(*before);
    }

    /// Returns the highest acknowledged commit of each partition.
    pub(crate) fn committed(&self) -> BTreeMap<Partition, i64> {
        self.committed.clone()
    }

    /// Checks that a fetched group offset is not below `stored`, which was committed earlier.
    pub(crate) fn check_committed(&mut self, partition: Partition, offset: i64, stored: i64) {
        if offset < stored {
            let what = format!("{partition}: committed offset regressed from {stored} to {offset}");
            self.suspect(Suspicion::Regressed { partition }, &what);
        }
    }

    /// Records a request to delete the records before an offset.
    pub(crate) fn delete(&mut self, partition: Partition, before: i64) {
        let known = self.deleted.entry(partition).or_default();
        *known = before.max(*known);
    }

    /// The highest offset before which records were asked to be deleted.
    pub(crate) fn deleted_before(&self, partition: Partition) -> i64 {
        self.deleted.get(&partition).copied().unwrap_or(0)
    }

    /// Records a successful response to a request to delete the records before an offset.
    pub(crate) fn confirm_deletion(&mut self, partition: Partition, before: i64) {
        let known = self.confirmed_deleted.entry(partition).or_default();
        *known = before.max(*known);
    }

    /// Checks that no record is back whose deletion was acknowledged.
    pub(crate) fn check_deletions(&mut self, logs: &Logs) {
        for (partition, log) in logs {
            let deleted = self.confirmed_deleted.get(partition).copied().unwrap_or(0);
            if let Some((start, _)) = log.first().filter(|(start, _)| *start < deleted) {
                self.add_violation(format!(
                    "{partition}: the log starts at {start} after deleting up to {deleted}"
                ));
            }
        }
    }

    /// Records an invariant violation, with the simulated time.
    pub(crate) fn add_violation(&mut self, what: String) {
        self.violations.push(format!("{}: {what}", elapsed_text()));
    }

    /// How many records were acknowledged.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// Checks that a restart did not change the logs. Only the log start offset may differ:
    /// retention may have advanced it, or a crash may have undone an unacknowledged deletion.
    pub(crate) fn compare(&mut self, before: &Logs, after: &Logs) {
        for (partition, before) in before {
            let after = after.get(partition).map_or(&[][..], Vec::as_slice);
            let common = before.iter().rev().zip(after.iter().rev());
            let (last, found) = (before.last(), after.last());
            if let Some((was, is)) = common.into_iter().find(|(was, is)| was != is) {
                self.add_violation(format!(
                    "{partition}: a restart changed record {was:?} to {is:?}"
                ));
            } else if last != found && !(before.is_empty() || after.is_empty()) {
                self.add_violation(format!(
                    "{partition}: a restart changed the last record from {last:?} to {found:?}"
                ));
            }
        }
    }

    /// Checks the whole history against the final logs, if the run got as far as reading them, and
    /// returns all violations.
    pub(crate) fn check(mut self, logs: Option<&Logs>) -> Vec<String> {
        for (&partition, log) in logs.into_iter().flatten() {
            for (offset, value) in log {
                self.observe(partition, *offset, value.clone());
            }
            // a log that knows of its lost tail does not reuse those offsets
            let is_destroyed = |at| {
                self.allowed_gaps.contains(&(partition, at))
                    || self.is_lost_after_trim(partition, at)
                    || self.destroyed.iter().any(|it| (it.1, it.2) == (partition, at))
            };
            let mut gaps = log.windows(2).filter(|pair| pair[1].0 != pair[0].0 + 1);
            if let Some(gap) = gaps.find(|pair| !is_destroyed(pair[0].0 + 1)) {
                self.add_violation(format!(
                    "{partition}: offset gap: {} is followed by {}",
                    gap[0].0, gap[1].0
                ));
            }
            self.check_order(partition, log);
            self.check_retention(partition, log);
        }
        for (suspicion, what) in std::mem::take(&mut self.suspicions) {
            if !self.is_explained(&suspicion) {
                self.violations.push(what);
            }
        }
        if let Some(logs) = logs {
            self.check_acknowledged(logs);
        }
        self.violations
    }

    /// Checks that each producer's records appear once and in send order.
    fn check_order(&mut self, partition: Partition, log: &[(i64, Bytes)]) {
        let mut last: BTreeMap<u32, u32> = BTreeMap::new();
        let mut known = BTreeSet::new();
        // a log that has lost a producer's state accepts any of its retried batches first
        let lost = self.destroyed.iter().filter(|(_, other, _)| *other == partition);
        let forgotten: BTreeSet<u32> = lost.map(|(id, ..)| id.producer).collect();
        for (offset, value) in log {
            let Some(id) = RecordId::of(value) else { continue };
            let is_duplicate = !known.insert(id);
            // a merge keeps what follows a gap that may be committed, so retries come after that
            let is_late_retry = !forgotten.is_empty() && self.unreplicated.contains(&id);
            let may_be_late = is_late_retry || forgotten.contains(&id.producer);
            if let Some(before) = last.insert(id.producer, id.number)
                && (is_duplicate || before >= id.number && !may_be_late)
            {
                let what = format!(
                    "{partition}@{offset}: {id:?} is duplicated or out of order, \
                     after number {before}"
                );
                self.add_violation(what);
            }
        }
    }

    /// Checks that size-based retention kept enough data. Then marks the records that retention
    /// removed as deleted, so that they are not reported as lost.
    fn check_retention(&mut self, partition: Partition, log: &[(i64, Bytes)]) {
        let (Some(bytes), Some((start, _))) = (self.retention, log.first()) else { return };
        let deleted = self.deleted.get(&partition).copied().unwrap_or(0);
        if *start <= deleted {
            return;
        }
        let left: usize = log.iter().map(|(_, value)| value.len() + MAX_RECORD_OVERHEAD).sum();
        if (left as u64) < bytes && !self.has_lost_records(partition) {
            self.add_violation(format!(
                "{partition}: retention kept at most {left} bytes, expected {bytes}"
            ));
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
            // a record acknowledged without an offset is treated as offset 0: once any records were
            // deleted, it may have been among them
            let deleted = self.deleted.get(&partition).copied().unwrap_or(0);
            let (first, last) = (offset.unwrap_or(0), offset.unwrap_or(i64::MAX));
            let mut destroyed =
                self.destroyed.range((*id, partition, first)..=(*id, partition, last));
            if !is_there && first >= deleted && destroyed.next().is_none() {
                let found = there.get(id);
                lost.push(format!(
                    "{partition}@{offset:?}: acknowledged record {id:?} is lost (found: {found:?})"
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
        history.check(Some(&BTreeMap::from([(0, log)])))
    }

    #[test]
    fn a_good_history_has_no_violations() {
        let mut history = History::default();
        history.acknowledge(id(1, 1), 0, Some(0));
        history.acknowledge(id(1, 2), 0, None);
        history.observe(0, 1, id(2, 1).value());
        history.commit(0, 2);
        history.check_committed(0, 2, 2);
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
        one(|_| {}, &[(0, id(1, 1)), (1, id(1, 1))], "duplicated or out of order");
        one(|_| {}, &[(0, id(1, 2)), (1, id(1, 1))], "duplicated or out of order");
        one(|_| {}, &[(0, id(1, 1)), (2, id(1, 2))], "0 is followed by 2");
        one(|history| history.observe(0, 0, id(2, 1).value()), &[(0, id(1, 1))], "changed from");
        one(|history| history.observe(0, 7, Bytes::from_static(b"x")), &[], "never produced");
        let short = |history: &mut History| {
            history.acknowledge(id(1, 1), 0, Some(0));
            history.check_complete(0, 2, 1);
            history.check_complete(0, 3, 0);
        };
        one(short, &[(0, id(1, 1))], "replica 3 is in the ISR or ELR");
        let back = |history: &mut History| {
            history.commit(0, 5);
            history.check_committed(0, 4, history.committed()[&0]);
        };
        one(back, &[], "committed offset regressed");
    }

    #[test]
    fn a_destroyed_record_excuses_only_itself() {
        let mut history = History::default();
        history.acknowledge(id(1, 1), 0, Some(0));
        history.acknowledge(id(1, 2), 0, Some(1));
        history.observe(0, 0, id(1, 1).value());
        history.destroyed.insert((id(1, 1), 0, 0));
        history.destroyed.insert((id(1, 2), 0, 7));
        let found = check(history, &[(0, id(2, 1))]);
        assert!(found.len() == 1 && found[0].contains("number: 2 } is lost"), "{found:?}");
    }

    #[test]
    fn trimmed_records_may_leave_a_gap_only_after_an_excused_loss() {
        for is_destroyed in [false, true] {
            let mut history = History::default();
            history.acknowledge(id(1, 3), 0, Some(2));
            history.delete(0, 2);
            history.destroyed.extend(is_destroyed.then_some((id(1, 3), 0, 2)));
            let found = check(history, &[(0, id(1, 1)), (3, id(1, 4))]);
            assert_eq!(found.len(), if is_destroyed { 0 } else { 2 }, "{found:?}");
        }
    }

    #[test]
    fn deleted_records_do_not_count_as_lost() {
        let mut history = History::default();
        history.acknowledge(id(1, 1), 0, Some(0));
        history.delete(0, 1);
        assert!(check(history, &[]).is_empty());
    }
}
