//! Reads a topic to learn where its keys lie: a sample of it, or all of it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::try_join_all;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, ConsumerRecord, IsolationLevel};
use ottla_streams_core::partitioners::{Recognition, key_hash};
use ottla_wire::base::{Offset, TopicPartition};

use crate::resets::look_up;
use crate::{Error, fetch};

const READ_BYTES: i32 = 256 << 10;
const SAMPLED_PARTITIONS: usize = 32;
/// The offsets that a sample takes from each end of a partition.
const SAMPLED_OFFSETS: i64 = 200;
/// Bounds the bytes of a sample of large records.
const SAMPLE_READS: usize = 4;

/// Shows `keys` the oldest and the newest records of some of `partitions`. If the topic's producer
/// or its partition count has changed, those differ.
pub(super) async fn sample(
    admin: &Admin,
    partitions: &[TopicPartition],
    keys: Recognition,
) -> Result<Recognition, Error> {
    let step = partitions.len().div_ceil(SAMPLED_PARTITIONS).max(1);
    let chosen = Vec::from_iter(partitions.iter().step_by(step).cloned());
    let keys = RefCell::new(keys);
    let note = |record: ConsumerRecord| {
        keys.borrow_mut().note(record.partition, &record.key.unwrap_or_default());
    };
    let logs = offsets(admin, &chosen).await?;
    try_join_all(logs.iter().map(|(at, log)| async move {
        let newest = log.start.max(log.end.plus(-SAMPLED_OFFSETS));
        visit(admin, at, log.start..newest, 1, note).await?;
        visit(admin, at, newest..log.end, SAMPLE_READS, note).await
    }))
    .await?;
    Ok(*keys.borrow())
}

/// The partitions in which a topic has each key.
#[derive(Default)]
pub(super) struct KeyIndex {
    /// Whether a key has a value there, and not a tombstone, by its hash and a partition.
    entries: BTreeMap<(u64, i32), bool>,
    /// How far each partition has been read. It is empty unless `entries` has all keys so far.
    ends: BTreeMap<TopicPartition, Offset>,
}

impl KeyIndex {
    /// Reads what is new in `partitions`, for the keys with the `wanted` hashes, and shows it to
    /// `keys`. It also keeps up to `max_entries` for others, which may save the next call a read.
    pub(super) async fn update(
        &mut self,
        admin: &Admin,
        partitions: &[TopicPartition],
        wanted: &BTreeSet<u64>,
        max_entries: usize,
        keys: &mut Recognition,
    ) -> Result<(), Error> {
        let mut ends = std::mem::take(&mut self.ends);
        let is_first = ends.is_empty();
        if is_first {
            self.entries.clear();
        }
        let mut is_complete = true;
        for (at, log) in offsets(admin, partitions).await? {
            let start = ends.get(&at).map_or(log.start, |it| log.start.max(*it));
            let note = |record: ConsumerRecord| {
                let Some(key) = record.key else { return };
                keys.note(at.partition, &key);
                let hash = key_hash(&key);
                if self.entries.len() < max_entries || wanted.contains(&hash) {
                    let has_value = self.entries.entry((hash, at.partition)).or_default();
                    // Our own tombstones arrive one by one, and must not move a key meanwhile.
                    *has_value = record.value.is_some() || *has_value && !is_first;
                } else {
                    is_complete = false;
                }
            };
            visit(admin, &at, start..log.end, usize::MAX, note).await?;
            ends.insert(at, log.end);
        }
        if is_complete {
            self.ends = ends;
        }
        Ok(())
    }

    /// The partitions in which `key` has a value, or else one in which it had one.
    pub(super) fn partitions_of(&self, key: &[u8]) -> Vec<i32> {
        let hash = key_hash(key);
        let all = self.entries.range((hash, 0)..=(hash, i32::MAX));
        let has_any_value = all.clone().any(|(_, has_value)| *has_value);
        let current = all.filter(|(_, has_value)| **has_value == has_any_value);
        let partitions = current.map(|((_, partition), _)| *partition);
        partitions.take(if has_any_value { usize::MAX } else { 1 }).collect()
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

/// Passes on the records from the start of `range`, up to its end or for `max_reads`.
async fn visit(
    admin: &Admin,
    at: &TopicPartition,
    mut range: Range<Offset>,
    max_reads: usize,
    mut each: impl FnMut(ConsumerRecord),
) -> Result<(), Error> {
    for _ in 0..max_reads {
        if range.is_empty() {
            break;
        }
        // A key of an open transaction is about to lie there too.
        let read = fetch::read(admin, at, range.start, READ_BYTES, IsolationLevel::ReadUncommitted);
        let read = read.await?.ok_or_else(|| {
            Error::Unavailable(format!("offset {} of {at} was deleted meanwhile", range.start))
        })?;
        read.records.into_iter().for_each(&mut each);
        range.start = read.next;
    }
    Ok(())
}
