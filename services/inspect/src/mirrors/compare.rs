//! Compares what consumers read from one partition in a source and in its copy.
//!
//! Each cluster compacts at its own pace. So in a compacted topic, the records that both still have
//! must be equal, and each key must end with the same committed record. In any other
//! topic, a side may lack records only below its [dropped end](ottla_wire::dropped_jobs).

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::Duration;

use ottla_client::machine::fetcher::FetchedRecords;
use ottla_client::{Admin, ConsumerRecord, IsolationLevel};
use ottla_wire::base::{HashMap, Offset, TopicPartition};

use crate::Error;

const FETCH_BYTES: i32 = 1 << 20;
/// A broker that enforces a quota responds without records for a while.
const MAX_EMPTY_FETCHES: u32 = 300;
/// After this many, the rest of a compacted log counts as removed, as it can be before Kafka 4.0.
const COMPACTED_EMPTY_FETCHES: u32 = 50;
const EMPTY_FETCH_PAUSE: Duration = Duration::from_millis(100);
/// For how many keys of a partition the last record is checked.
const MAX_KEYS: usize = 1_000_000;

/// Reads a range of offsets.
pub(super) struct Reader<'a> {
    admin: &'a Admin,
    partition: &'a TopicPartition,
    isolation: IsolationLevel,
    remaining: Range<Offset>,
    fetched: Option<FetchedRecords>,
    /// Whether the range may end in offsets without a batch.
    may_end_early: bool,
    /// The highest dropped end that a fetch has reported.
    dropped_end: Offset,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        partition: &'a TopicPartition,
        isolation: IsolationLevel,
        range: Range<Offset>,
    ) -> Self {
        Self {
            admin,
            partition,
            isolation,
            remaining: range,
            fetched: None,
            may_end_early: false,
            dropped_end: Offset::ZERO,
        }
    }

    pub(super) async fn read(&mut self) -> Result<Option<ConsumerRecord>, Error> {
        let mut empty_fetches = 0;
        loop {
            if let Some(fetched) = &mut self.fetched {
                if let Some(record) = fetched.next() {
                    let record = record.map_err(|error| Error::Invalid(error.to_string()))?;
                    return Ok((record.offset < self.remaining.end).then_some(record));
                }
                if fetched.next_offset() == self.remaining.start {
                    empty_fetches += 1;
                    tokio::time::sleep(EMPTY_FETCH_PAUSE).await;
                }
                self.remaining.start = fetched.next_offset();
            }
            let from = self.remaining.start;
            if self.remaining.is_empty()
                || self.may_end_early && empty_fetches > COMPACTED_EMPTY_FETCHES
            {
                return Ok(None);
            } else if empty_fetches > MAX_EMPTY_FETCHES {
                return Err(Error::Unavailable(format!("no records arrive from offset {from}")));
            }
            let fetch = self.admin.fetch(self.partition, from, FETCH_BYTES, self.isolation);
            let fetched = self.fetched.insert(fetch.await?);
            self.dropped_end = self.dropped_end.max(fetched.dropped_end);
        }
    }
}

/// The offset of a key's last record on each side; `None` if it has none, or a tombstone.
#[derive(Default)]
struct LastOffsets {
    source: Option<Offset>,
    copy: Option<Offset>,
}

/// One pass over both sides, at one isolation level.
#[derive(Default)]
pub(super) struct Comparison {
    is_compacted: bool,
    /// The number of records that are equal.
    pub(super) equal: u64,
    /// The first difference.
    pub(super) difference: Option<String>,
    /// By the hash of the key; only for a compacted topic.
    keys: HashMap<u64, LastOffsets>,
    hasher: RandomState,
}

impl Comparison {
    /// Reads both sides, up to their first difference.
    pub(super) async fn run(
        mut source: Reader<'_>,
        mut copy: Reader<'_>,
        is_compacted: bool,
    ) -> Result<Self, Error> {
        let mut comparison = Self { is_compacted, ..Self::default() };
        source.may_end_early = is_compacted;
        let mut next_original = source.read().await?;
        let mut next_copied = copy.read().await?;
        while comparison.difference.is_none() {
            let lowest = next_original.iter().chain(&next_copied).map(|it| it.offset).min();
            let Some(offset) = lowest else { break };
            let original = next_original.take_if(|it| it.offset == offset);
            let copied = next_copied.take_if(|it| it.offset == offset);
            let lacking = if original.is_none() { &source } else { &copy };
            comparison.add(original.as_ref(), copied.as_ref(), lacking.dropped_end);
            if original.is_some() {
                next_original = source.read().await?;
            }
            if copied.is_some() {
                next_copied = copy.read().await?;
            }
        }
        Ok(comparison)
    }

    /// Compares what both sides have at one offset. `dropped_end` is that of a side without it.
    fn add(
        &mut self,
        original: Option<&ConsumerRecord>,
        copied: Option<&ConsumerRecord>,
        dropped_end: Offset,
    ) {
        let Some(record) = original.or(copied) else { return };
        let offset = record.offset;
        match (original, copied) {
            (Some(original), Some(copied)) if is_same(original, copied) => self.equal += 1,
            (Some(_), Some(_)) => self.difference = Some(format!("offset {offset} differs")),
            _ if self.is_compacted || offset < dropped_end => {}
            (Some(_), None) => self.difference = Some(format!("the copy lacks offset {offset}")),
            (None, _) => self.difference = Some(format!("the source lacks offset {offset}")),
        }
        let Some(key) = record.key.as_ref().filter(|_| self.is_compacted) else { return };
        let key = self.hasher.hash_one(key);
        if self.keys.len() < MAX_KEYS || self.keys.contains_key(&key) {
            let last = self.keys.entry(key).or_default();
            let live = record.value.is_some().then_some(offset);
            if original.is_some() {
                last.source = live;
            }
            if copied.is_some() {
                last.copy = live;
            }
        }
    }

    /// Stops checking the key of a record beyond the compared range, for which one side may have
    /// removed the earlier ones.
    pub(super) fn supersede(&mut self, later: &ConsumerRecord) {
        if let Some(key) = &later.key {
            self.keys.remove(&self.hasher.hash_one(key));
        }
    }

    /// The first offset that holds the last value of its key on only one side.
    pub(super) fn unmatched_key(&self) -> Option<Offset> {
        let unmatched = self.keys.values().filter(|last| last.source != last.copy);
        unmatched.filter_map(|last| last.source.max(last.copy)).min()
    }
}

fn is_same(original: &ConsumerRecord, copied: &ConsumerRecord) -> bool {
    original.key == copied.key
        && original.value == copied.value
        && original.headers == copied.headers
        && original.timestamp == copied.timestamp
}

#[cfg(test)]
mod tests {
    use ottla_client::{LeaderEpoch, TimestampType};

    use super::*;

    /// A record of the only key. A letter is its value, `-` a tombstone, and a space no record.
    fn record(offset: i64, value: u8) -> Option<ConsumerRecord> {
        (value != b' ').then(|| ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: Offset(offset),
            timestamp: 0,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: LeaderEpoch::NONE,
            key: Some("key".into()),
            value: (value != b'-').then(|| vec![value].into()),
            headers: Vec::new(),
        })
    }

    fn compare(source: &str, copy: &str, is_compacted: bool) -> Comparison {
        compare_cleaned(source, copy, is_compacted, 0)
    }

    fn compare_cleaned(
        source: &str,
        copy: &str,
        is_compacted: bool,
        dropped_end: i64,
    ) -> Comparison {
        let mut comparison = Comparison { is_compacted, ..Comparison::default() };
        for (offset, (original, copied)) in (0..).zip(source.bytes().zip(copy.bytes())) {
            let (original, copied) = (record(offset, original), record(offset, copied));
            comparison.add(original.as_ref(), copied.as_ref(), Offset(dropped_end));
        }
        comparison
    }

    #[test]
    fn a_side_may_lack_old_records_only_below_its_dropped_end() {
        let difference = |source, end| compare_cleaned(source, "abc", false, end).difference;
        assert_eq!(difference("a c", 2), None);
        assert_eq!(difference("a  ", 2).as_deref(), Some("the source lacks offset 2"));
        assert_eq!(difference("axc", 2).as_deref(), Some("offset 1 differs"));
    }

    #[test]
    fn a_changed_missing_or_added_record_is_a_difference() {
        for (copy, expected) in [
            ("a c", None),
            ("a x", Some("offset 2 differs")),
            ("  c", Some("the copy lacks offset 0")),
            ("abc", Some("the source lacks offset 1")),
        ] {
            assert_eq!(compare("a c", copy, false).difference.as_deref(), expected);
        }
    }

    #[test]
    fn compaction_excuses_only_the_records_that_were_replaced() {
        for (source, copy, unmatched) in
            [("ab", " b", None), ("  ", "a-", None), ("ab", "a ", Some(1)), ("a-", "a ", Some(0))]
        {
            let mut comparison = compare(source, copy, true);
            assert_eq!(comparison.difference, None);
            assert_eq!(comparison.unmatched_key(), unmatched.map(Offset), "{source}, {copy}");
            comparison.supersede(&record(2, b'c').unwrap());
            assert_eq!(comparison.unmatched_key(), None);
        }
    }
}
