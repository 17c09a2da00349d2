//! Reads a topic to learn where its keys lie: a sample of it, or all of it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::try_join_all;
use ottla_client::admin::OffsetSpec;
use ottla_client::machine::partition_for_key;
use ottla_client::{Admin, ConsumerRecord, IsolationLevel};
use ottla_registry::Part;
use ottla_streams_core::partitioners::{Partitioner, Recognition, key_hash};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::Instant;

use super::forms::Forms;
use crate::resets::look_up;
use crate::{Error, Reader};

const READ_BYTES: i32 = 256 << 10;
const SAMPLED_PARTITIONS: usize = 32;
const READS_AT_ONCE: usize = 8;
/// The offsets that a sample takes from each end of a partition.
const SAMPLED_OFFSETS: i64 = 200;
/// Bounds the bytes of a sample of large records.
const SAMPLE_READS: usize = 4;

/// What the oldest and the newest records of a topic show. If its producer, its key schema or its
/// partition count has changed, those differ.
pub(super) struct Sample {
    pub(super) partitions: i32,
    pub(super) taken_at: Instant,
    pub(super) records: usize,
    pub(super) keys: Recognition,
    /// Those of the keys that have a value.
    pub(super) key_forms: Forms,
    /// Those of the newest records.
    pub(super) value_forms: Forms,
}

impl Sample {
    /// Reads from some of the `online` partitions of a topic that has `partitions`.
    pub(super) async fn take(
        reader: &Reader,
        online: &[TopicPartition],
        partitions: i32,
    ) -> Result<Self, Error> {
        let _permit = reader.permit().await;
        let step = online.len().div_ceil(SAMPLED_PARTITIONS).max(1);
        let chosen = Vec::from_iter(online.iter().step_by(step).cloned());
        let sample = RefCell::new(Self {
            partitions,
            taken_at: Instant::now(),
            records: 0,
            keys: Recognition::new(partitions, partition_for_key),
            key_forms: Forms::default(),
            value_forms: Forms::default(),
        });
        let logs = Vec::from_iter(offsets(&reader.admin, &chosen).await?);
        for logs in logs.chunks(READS_AT_ONCE) {
            let sample = &sample;
            try_join_all(logs.iter().map(|(at, log)| async move {
                let newest = log.start.max(log.end.plus(-SAMPLED_OFFSETS));
                let note = |it: &ConsumerRecord| sample.borrow_mut().note(it, it.offset >= newest);
                visit(reader, at, log.start..newest, 1, note).await?;
                visit(reader, at, newest..log.end, SAMPLE_READS, note).await
            }))
            .await?;
        }
        Ok(sample.into_inner())
    }

    fn note(&mut self, record: &ConsumerRecord, is_new: bool) {
        self.records += 1;
        self.keys.note(record.partition, record.key.as_deref().unwrap_or_default());
        if record.value.is_some() {
            self.key_forms.note(record, Part::Key);
        }
        if is_new {
            self.value_forms.note(record, Part::Value);
        }
    }
}

/// What an index is asked.
pub(super) struct Search<'a> {
    pub(super) topic: &'a str,
    pub(super) partitions: i32,
    /// The keys, by their hashes.
    pub(super) wanted: BTreeMap<u64, &'a [u8]>,
    /// A partitioner whose choice for a key may be among the results without having the key.
    pub(super) home: Option<Partitioner>,
    /// How many other keys are kept, which saves the next search a read.
    pub(super) max_entries: usize,
    /// Whether the caller's earlier tombstones may still be on their way. They arrive one by one,
    /// and must not move a key meanwhile.
    pub(super) has_written: bool,
}

/// The partitions in which a topic has each key.
pub(super) struct KeyIndex {
    partitions: i32,
    /// The keys that lie where this puts them have no entries, so that a large topic needs few.
    home: Option<Partitioner>,
    /// Whether a key has a value there, and not a tombstone, by its hash and a partition.
    entries: BTreeMap<(u64, i32), bool>,
    /// Whether keys were left out for lack of room.
    has_overflowed: bool,
    /// How far each partition has been read.
    ends: BTreeMap<TopicPartition, Offset>,
    /// What all keys so far have shown.
    pub(super) keys: Recognition,
}

impl Default for KeyIndex {
    fn default() -> Self {
        Self::new(0, None)
    }
}

impl KeyIndex {
    fn new(partitions: i32, home: Option<Partitioner>) -> Self {
        let (entries, ends) = Default::default();
        let keys = Recognition::new(partitions, partition_for_key);
        Self { partitions, home, entries, has_overflowed: false, ends, keys }
    }

    /// The number of entries; `None` if they cannot serve another search.
    pub(super) fn size(&self) -> Option<usize> {
        (!self.has_overflowed).then_some(self.entries.len())
    }

    /// Reads what is new in the topic, and returns the partitions of each wanted key. If it is
    /// interrupted, the next search goes on from there.
    pub(super) async fn search(
        &mut self,
        reader: &Reader,
        search: &Search<'_>,
    ) -> Result<BTreeMap<u64, Vec<i32>>, Error> {
        let _permit = reader.permit().await;
        let all = (0..search.partitions).map(|it| TopicPartition::new(search.topic, it));
        let logs = offsets(&reader.admin, &Vec::from_iter(all)).await?;
        let is_truncated =
            |(at, end): (&TopicPartition, &Offset)| logs.get(at).is_none_or(|log| log.end < *end);
        let is_valid = !self.has_overflowed
            && self.partitions == search.partitions
            && (self.home.is_none() || search.home.is_some())
            && !self.ends.iter().any(is_truncated);
        if !is_valid {
            *self = Self::new(search.partitions, search.home);
        }
        let keeps_values = is_valid && search.has_written;
        for (at, log) in logs {
            let mut next = self.ends.get(&at).map_or(log.start, |it| log.start.max(*it));
            while next < log.end {
                let note = |record: &ConsumerRecord| self.note(record, search, keeps_values);
                next = visit(reader, &at, next..log.end, 1, note).await?;
                self.ends.insert(at.clone(), next.min(log.end));
            }
        }
        Ok(search.wanted.iter().map(|(hash, key)| (*hash, self.partitions_of(key))).collect())
    }

    fn note(&mut self, record: &ConsumerRecord, search: &Search<'_>, keeps_value: bool) {
        let Some(key) = &record.key else { return };
        self.keys.note(record.partition, key);
        if self.home.is_some_and(|place| place(key, self.partitions) == record.partition) {
            return;
        }
        let hash = key_hash(key);
        if self.entries.len() < search.max_entries || search.wanted.contains_key(&hash) {
            let has_value = self.entries.entry((hash, record.partition)).or_default();
            *has_value = record.value.is_some() || *has_value && keeps_value;
        } else {
            self.has_overflowed = true;
        }
    }

    /// The partitions in which `key` has or may have a value, or else one in which it had one.
    fn partitions_of(&self, key: &[u8]) -> Vec<i32> {
        let hash = key_hash(key);
        let mut all = self.entries.range((hash, 0)..=(hash, i32::MAX));
        let with_value = all.clone().filter(|(_, has_value)| **has_value);
        let home = self.home.map(|place| place(key, self.partitions));
        let mut found: Vec<_> = with_value.map(|((_, it), _)| *it).chain(home).collect();
        if found.is_empty() {
            found.extend(all.next().map(|((_, it), _)| *it));
        }
        found
    }
}

/// The offsets that each of `partitions` has now.
async fn offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Range<Offset>>, Error> {
    let list = |spec| look_up(admin, partitions.iter().map(move |at| (at, spec)));
    let starts = list(OffsetSpec::Earliest).await?;
    let logs = list(OffsetSpec::Latest).await?.into_iter().map(|(at, end)| {
        let start = Offset(starts.get(&at).copied().unwrap_or(0));
        (at, start..Offset(end))
    });
    Ok(logs.collect())
}

/// Passes on the records from the start of `range`, up to its end or for `max_reads`. Returns the
/// next offset.
async fn visit(
    reader: &Reader,
    at: &TopicPartition,
    mut range: Range<Offset>,
    max_reads: usize,
    mut each: impl FnMut(&ConsumerRecord),
) -> Result<Offset, Error> {
    for _ in 0..max_reads {
        if range.is_empty() {
            break;
        }
        // A key of an open transaction is about to lie there too.
        let read = reader.read(at, range.start, READ_BYTES, IsolationLevel::ReadUncommitted);
        let read = read.await?.ok_or_else(|| {
            Error::Unavailable(format!("offset {} of {at} was deleted meanwhile", range.start))
        })?;
        read.records.iter().for_each(&mut each);
        range.start = read.next;
    }
    Ok(range.start)
}
