//! Which records compaction may remove, and that the cleaner catches up after the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_wire::base::TopicPartition;
use tokio::time::{Instant, sleep};

use super::ledger::{Content, Judged, WriteId};
use super::replica::Replica;
use crate::environment::Environment;
use crate::topics::{all_partitions, is_compacted};

/// How long the cleaner may take to catch up. This covers the retry of a pass that failed.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long throttled moves between disks may take. The cleaner skips a log that is moving.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The writes of one partition that are not known to be aborted, by key.
pub(super) struct Keys<'a> {
    writes: BTreeMap<i32, Vec<Judged<'a>>>,
    /// How long a tombstone must stay after it was sent.
    tombstone_ms: u64,
}

impl<'a> Keys<'a> {
    pub(super) fn new(all: &[Judged<'a>], tombstone_ms: u64) -> Self {
        let mut writes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for it in all.iter().filter(|it| !it.is_aborted) {
            if let Some(key) = it.write.content.key() {
                writes.entry(key).or_default().push(*it);
            }
        }
        Self { writes, tombstone_ms }
    }

    /// Whether the cleaner may have removed a write by the time `at`: it is an expired tombstone,
    /// or another write for its key may be committed at a higher offset.
    pub(super) fn may_be_removed(&self, it: &Judged<'_>, at: u64) -> bool {
        let Some(key) = it.write.content.key() else { return false };
        let is_tombstone = matches!(it.write.content, Content::Tombstone(_));
        let overwrites = |other: &Judged<'_>| {
            other.write.id != it.write.id
                && other.write.sent_at <= at
                && other.offset.zip(it.offset).is_none_or(|(other, own)| other > own)
        };
        is_tombstone && at >= it.write.sent_at + self.tombstone_ms
            || self.writes.get(&key).is_some_and(|all| all.iter().any(overwrites))
    }

    /// Describes the deleted keys that have a value in a replica with the offsets `found`.
    pub(super) fn resurrected(
        &self,
        found: &BTreeMap<WriteId, i64>,
    ) -> impl Iterator<Item = String> {
        self.writes.values().filter_map(|all| {
            let kept = all.iter().filter_map(|it| Some((*found.get(&it.write.id)?, it.write)));
            let (offset, last) = kept.max_by_key(|(offset, _)| *offset)?;
            // after a loss, a later write may have a lower offset
            let deletion = all.iter().find(|it| {
                it.is_required
                    && it.offset > Some(offset)
                    && it.write.sent_at >= last.sent_at
                    && matches!(it.write.content, Content::Tombstone(_))
            })?;
            let is_value = matches!(last.content, Content::Value(_));
            is_value.then(|| format!("{last}, which was deleted by {}", deletion.write))
        })
    }
}

/// Waits until every replica of every compacted partition has cleaned its closed segments, and has
/// the same latest value for each key.
///
/// # Errors
/// The problem that remains when the time is up.
pub(crate) async fn wait_for_cleaner(env: &Environment) -> Result<(), String> {
    let start = Instant::now();
    let mut deadline = start + TIMEOUT;
    let mut dirty: Vec<_> = all_partitions(&env.config).into_iter().filter(is_compacted).collect();
    while let Some(partition) = dirty.last() {
        if start.elapsed() < MOVE_TIMEOUT && is_moving(env, partition) {
            deadline = Instant::now() + TIMEOUT;
        }
        let (replicas, expires) = (Replica::all(env, partition), env.config.removes_tombstones());
        let cleaned = replicas.iter().try_for_each(|replica| check_clean(replica, expires));
        match cleaned.and_then(|()| check_agreement(&replicas)) {
            Ok(()) => drop(dirty.pop()),
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Err(why) => return Err(format!("{partition}: after compaction, {why}")),
        }
    }
    Ok(())
}

fn is_moving(env: &Environment, partition: &TopicPartition) -> bool {
    let disks = &env.observer.borrow().disks;
    disks.values().any(|disk| disk.log_dirs(partition).any(|log| disk.is_moving(&log)))
}

fn check_agreement(replicas: &[Replica]) -> Result<(), String> {
    let latest = |replica: &Replica| {
        let by_key: BTreeMap<_, _> = replica.committed.iter().map(|it| (&it.key, it)).collect();
        let values = by_key.into_values().filter(|it| it.value.is_some());
        values.map(|it| it.offset).collect::<BTreeSet<_>>()
    };
    replicas.windows(2).try_for_each(|pair| {
        let (one, other) = (pair[0].node, pair[1].node);
        latest(&pair[0]).symmetric_difference(&latest(&pair[1])).next().map_or(Ok(()), |offset| {
            Err(format!("replicas {one} and {other} disagree on the key of the record at {offset}"))
        })
    })
}

fn check_clean(replica: &Replica, removes_tombstones: bool) -> Result<(), String> {
    let (node, mut keys) = (replica.node, BTreeSet::new());
    if let Some(offset) = replica.aborted.iter().find(|offset| **offset < replica.active_base) {
        return Err(format!("replica {node} keeps the aborted record at {offset}"));
    }
    for record in replica.committed.iter().rev().filter(|it| it.offset < replica.active_base) {
        let offset = record.offset;
        if !keys.insert(record.key.as_deref()) {
            return Err(format!("replica {node} keeps the overwritten record at {offset}"));
        }
        if removes_tombstones && record.value.is_none() {
            return Err(format!("replica {node} keeps the tombstone at {offset}"));
        }
    }
    Ok(())
}
