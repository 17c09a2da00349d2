//! The writes of the `compaction` and `transactions` workloads, and what readers found of them.
//!
//! Readers of these topics skip offsets: markers, aborted records and compacted records. So the
//! ledger keeps every gap that a reader crossed, and requires a reason for each committed record
//! in it. Gaps are judged at the end, when the outcome of every transaction is known.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use ottla_client::{Header, NewRecord};
use ottla_wire::base::TopicPartition;

use super::compaction::Keys;
use super::transactions::{Outcome, TransactionId, Transactions};
use crate::topics::OUTPUT;
use crate::trace::{elapsed_text, time_text};

/// The record header that holds a write's id, which a tombstone has no other place for.
const ID_HEADER: &str = "id";

/// The number of a write, counted across all producers in the order of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteId(usize);

/// Who sends a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) producer: u32,
    pub(crate) transaction: Option<TransactionId>,
}

/// What a write holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A value without a key, for the output topic.
    Output,
    /// A value for this key.
    Value(i32),
    /// A tombstone for this key.
    Tombstone(i32),
}

impl Content {
    pub(super) fn key(self) -> Option<i32> {
        match self {
            Self::Output => None,
            Self::Value(key) | Self::Tombstone(key) => Some(key),
        }
    }
}

#[derive(Debug)]
pub(super) struct Write {
    pub(super) id: WriteId,
    sender: Sender,
    partition: TopicPartition,
    pub(super) content: Content,
    /// When it was sent, in monotonic milliseconds.
    pub(super) sent_at: u64,
    is_acknowledged: bool,
    /// The offsets at which it was acknowledged or read.
    offsets: BTreeSet<i64>,
}

impl Write {
    fn record(&self) -> NewRecord {
        let WriteId(id) = self.id;
        let value = format!("{id}:{}", "abcdefgh".repeat(id % 13)).into();
        let header = Header { key: ID_HEADER.into(), value: Some(id.to_string().into()) };
        NewRecord {
            topic: self.partition.topic.to_string(),
            partition: Some(self.partition.partition),
            timestamp: None,
            key: self.content.key().map(|key| key.to_string().into()),
            value: (!matches!(self.content, Content::Tombstone(_))).then_some(value),
            headers: vec![header],
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id: WriteId(id), partition, offsets, content, .. } = self;
        write!(f, "{partition}@{offsets:?} (write {id}, {content:?}")?;
        self.sender.transaction.map_or(Ok(()), |transaction| write!(f, ", {transaction}"))?;
        write!(f, ", sent at {})", time_text(self.sent_at))
    }
}

/// A write with all that the whole run shows about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Judged<'a> {
    pub(super) write: &'a Write,
    /// Its offset, if that is known and the record was not destroyed there.
    pub(super) offset: Option<i64>,
    /// Whether it is certain that the write is committed and was not destroyed.
    pub(super) is_required: bool,
    pub(super) is_aborted: bool,
}

/// A record as a reader found it.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) offset: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
}

/// All committed records of a partition, read after the producers had finished.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) reader: String,
    pub(crate) partition: TopicPartition,
    /// The records with their offsets, in the order of reading.
    pub(crate) records: Vec<(i64, WriteId)>,
    pub(crate) at: u64,
    /// Whether all records were read at the same instant, from one replica.
    pub(crate) is_snapshot: bool,
}

/// Offsets whose every copy was destroyed by faults.
#[derive(Debug)]
struct Destroyed {
    offsets: Range<i64>,
    at: u64,
}

/// The offsets from where a consumer was to the record that it received next.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Gap {
    from: i64,
    to: i64,
}

#[derive(Debug, Default)]
struct Partition {
    /// Each gap, with the time at which a consumer first crossed it.
    gaps: BTreeMap<Gap, u64>,
    destroyed: Vec<Destroyed>,
    last_read: i64,
}

impl Partition {
    /// Whether `write` may have been destroyed at `offset`, or at any offset if that is unknown.
    fn is_destroyed(&self, write: &Write, offset: Option<i64>) -> bool {
        let mut since = self.destroyed.iter().filter(|it| it.at >= write.sent_at);
        since.any(|it| offset.is_none_or(|offset| it.offsets.contains(&offset)))
    }

    fn has_lost_below(&self, offset: i64) -> bool {
        self.destroyed.iter().any(|it| it.offsets.start <= offset)
    }
}

/// Every write to the compacted topic and the output topic, and every read of them.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) transactions: Transactions,
    writes: Vec<Write>,
    partitions: BTreeMap<TopicPartition, Partition>,
    scans: Vec<Scan>,
    producers: u32,
    /// How long a tombstone must stay after it was sent.
    tombstone_ms: u64,
    violations: Vec<String>,
}

impl Ledger {
    pub(crate) fn new(tombstone_ms: u64) -> Self {
        Self { tombstone_ms, ..Self::default() }
    }

    /// Returns the number of a new producer.
    pub(crate) fn new_producer(&mut self) -> u32 {
        self.producers += 1;
        self.producers
    }

    /// Records that a write is about to be sent, and returns its record.
    pub(crate) fn send(
        &mut self,
        sender: Sender,
        partition: TopicPartition,
        content: Content,
        sent_at: u64,
    ) -> (WriteId, NewRecord) {
        let (id, offsets) = (WriteId(self.writes.len()), BTreeSet::new());
        self.partitions.entry(partition.clone()).or_default();
        let write =
            Write { id, sender, partition, content, sent_at, is_acknowledged: false, offsets };
        let record = write.record();
        self.writes.push(write);
        (id, record)
    }

    /// Records an acknowledgement. That of a retry may lack the offset.
    pub(crate) fn acknowledge(&mut self, id: WriteId, offset: Option<i64>) {
        self.writes[id.0].is_acknowledged = true;
        self.writes[id.0].offsets.extend(offset);
    }

    pub(crate) fn transaction_of(&self, id: WriteId) -> Option<TransactionId> {
        self.writes[id.0].sender.transaction
    }

    /// Records that a reader found a record as committed. Returns its write, if it has one.
    pub(crate) fn observe(&mut self, partition: &TopicPartition, found: &Found) -> Option<WriteId> {
        let id = found.headers.first().and_then(|header| header.value.as_deref());
        let id = id.and_then(|id| std::str::from_utf8(id).ok()?.parse::<usize>().ok());
        let write = id.and_then(|id| self.writes.get_mut(id)).filter(|write| {
            let sent = write.record();
            write.partition == *partition
                && (&sent.key, &sent.value, &sent.headers)
                    == (&found.key, &found.value, &found.headers)
        });
        let Some(write) = write else {
            let at = elapsed_text();
            self.violations.push(format!("{at}: {partition}: never produced: {found:?}"));
            return None;
        };
        write.offsets.insert(found.offset);
        if let Some(transaction) = write.sender.transaction {
            self.transactions.observe(transaction, || write.to_string());
        }
        let state = self.partitions.entry(partition.clone()).or_default();
        state.last_read = state.last_read.max(found.offset);
        Some(write.id)
    }

    /// The highest offset that was read in a partition.
    pub(crate) fn last_read(&self, partition: &TopicPartition) -> i64 {
        self.partitions.get(partition).map_or(0, |it| it.last_read)
    }

    /// Records that a consumer at the start of `offsets` next received the record at their end.
    pub(crate) fn skip(&mut self, partition: TopicPartition, offsets: Range<i64>, at: u64) {
        if offsets.start != offsets.end {
            let gaps = &mut self.partitions.entry(partition).or_default().gaps;
            gaps.entry(Gap { from: offsets.start, to: offsets.end }).or_insert(at);
        }
    }

    pub(crate) fn add_scan(&mut self, scan: Scan) {
        if &*scan.partition.topic == OUTPUT {
            self.transactions.on_output_read();
        }
        self.scans.push(scan);
    }

    /// Excuses the loss of the writes at `offsets` that were sent until `at`.
    pub(crate) fn excuse(&mut self, partition: &TopicPartition, offsets: Range<i64>, at: u64) {
        let state = self.partitions.entry(partition.clone()).or_default();
        state.destroyed.push(Destroyed { offsets, at });
    }

    /// The number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> usize {
        self.writes.iter().filter(|write| write.is_acknowledged).count()
    }

    /// The number of acknowledged writes outside transactions that no replica has anymore.
    pub(crate) fn compacted(&self) -> usize {
        let snapshots = self.scans.iter().filter(|scan| scan.is_snapshot);
        let kept: BTreeSet<_> = snapshots.flat_map(|scan| &scan.records).map(|it| it.1).collect();
        let plain = self.writes.iter().filter(|it| it.sender.transaction.is_none());
        plain.filter(|write| write.is_acknowledged && !kept.contains(&write.id)).count()
    }

    /// Returns all violations.
    pub(crate) fn check(&self) -> Vec<String> {
        let mut violations = [self.violations.clone(), self.transactions.check()].concat();
        for (partition, state) in &self.partitions {
            let writes = self.writes.iter().filter(|write| write.partition == *partition);
            let writes: Vec<_> = writes.map(|it| self.judge(it, state, &mut violations)).collect();
            let by_offset = check_placement(&writes, state, &mut violations);
            let keys = Keys::new(&writes, self.tombstone_ms);
            // what a consumer saw of offsets that were destroyed and reused proves nothing
            let gaps =
                state.gaps.iter().filter(|(it, _)| !state.has_lost_below(it.from.max(it.to)));
            for (&Gap { from, to }, &at) in gaps {
                let reader = format!("{}: a consumer", time_text(at));
                if to < from {
                    violations.push(format!("{reader} of {partition} fell from {from} to {to}"));
                    continue;
                }
                let skipped = by_offset.range(from..to).map(|(_, it)| it);
                let lost = skipped.filter(|it| it.is_required && !keys.may_be_removed(it, at));
                violations.extend(lost.map(|it| format!("{reader} misses {}", it.write)));
            }
            for scan in self.scans.iter().filter(|scan| scan.partition == *partition) {
                check_scan(scan, &writes, &keys, &mut violations);
            }
        }
        violations
    }

    fn judge<'a>(&self, write: &'a Write, state: &Partition, out: &mut Vec<String>) -> Judged<'a> {
        let mut intact = write.offsets.iter().filter(|at| !state.is_destroyed(write, Some(**at)));
        let offset = intact.next().copied();
        if intact.next().is_some() {
            out.push(format!("{write} is duplicated or has moved"));
        }
        let is_destroyed = offset.is_none() && state.is_destroyed(write, None);
        let mut outputs = self.partitions.iter().filter(|(it, _)| &*it.topic == OUTPUT);
        let may_be_lost = outputs.any(|(_, state)| state.is_destroyed(write, None));
        let outcome = match write.sender.transaction {
            Some(transaction) => self.transactions.outcome(transaction, may_be_lost),
            None if write.is_acknowledged || !write.offsets.is_empty() => Outcome::Committed,
            None => Outcome::Unknown,
        };
        let is_required = outcome == Outcome::Committed && !is_destroyed;
        Judged { write, offset, is_required, is_aborted: outcome == Outcome::Aborted }
    }
}

/// Checks that no two writes share an offset, and that each producer's writes are in order.
/// Returns the writes by offset.
fn check_placement<'a>(
    writes: &[Judged<'a>],
    state: &Partition,
    out: &mut Vec<String>,
) -> BTreeMap<i64, Judged<'a>> {
    let (mut by_offset, mut last) = (BTreeMap::new(), BTreeMap::new());
    for it in writes {
        let Some(offset) = it.offset else { continue };
        if let Some(other) = by_offset.insert(offset, *it) {
            out.push(format!("{} has the offset of {}", it.write, other.write));
        }
        // a log that has lost a producer's state accepts any of its retried batches first
        if let Some(before) = last.insert(it.write.sender.producer, offset)
            && before > offset
            && !state.has_lost_below(before)
        {
            out.push(format!("{} is out of order: an earlier write is at {before}", it.write));
        }
    }
    by_offset
}

fn check_scan(scan: &Scan, writes: &[Judged<'_>], keys: &Keys<'_>, out: &mut Vec<String>) {
    let Scan { reader, partition, records, at, .. } = scan;
    let found: BTreeMap<_, _> = records.iter().map(|(offset, id)| (*id, *offset)).collect();
    if found.len() < records.len() || !records.is_sorted_by(|one, next| one.0 < next.0) {
        out.push(format!("{reader} has records of {partition} twice or out of order"));
    }
    let missing = writes.iter().filter(|it| it.is_required && !found.contains_key(&it.write.id));
    let lost = missing.filter(|it| !keys.may_be_removed(it, *at));
    out.extend(lost.map(|it| format!("{}: {reader} misses {}", time_text(*at), it.write)));
    if scan.is_snapshot {
        out.extend(keys.resurrected(&found).map(|what| format!("{reader} has {what}")));
    }
}

#[cfg(test)]
#[path = "ledger_tests.rs"]
mod tests;
