//! Reads replicas from their disks and applies their markers, independently of the brokers'
//! producer state and transaction indexes. This checks followers too, which no client reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_log::partition::AbortedTxn;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::TopicPartition;
use ottla_wire::record::{BatchIter, RecordIter};

use super::ledger::{Found, Scan};
use super::observer::machine_of;
use crate::disk::SimDisk;
use crate::environment::Environment;
use crate::net::HostId;
use crate::topics::{TOPIC, all_partitions, ledger_partitions};

/// The key of a commit marker: version 0, type 1.
const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];

/// The contents of one replica.
#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) node: HostId,
    /// The committed records, by offset.
    pub(super) committed: Vec<Found>,
    /// The offsets of the aborted records.
    pub(super) aborted: Vec<i64>,
    pub(super) active_base: i64,
    /// The transactions without a marker, by producer id.
    open: BTreeMap<i64, Open>,
    /// The entries of the transaction indexes.
    index: Vec<AbortedTxn>,
    /// The offsets of the markers that those entries contradict.
    misindexed: Vec<i64>,
}

#[derive(Debug)]
struct Open {
    first_offset: i64,
    records: Vec<Found>,
}

impl Replica {
    /// Reads all replicas of a partition.
    pub(super) fn all(env: &Environment, partition: &TopicPartition) -> Vec<Self> {
        let mut observer = env.observer.borrow_mut();
        observer.refresh();
        let image = observer.image.partition(&partition.topic, partition.partition);
        let nodes = image.iter().flat_map(|it| it.replicas.iter()).filter_map(|id| machine_of(*id));
        nodes.filter_map(|id| Some(Self::read(id, observer.disks.get(&id)?, partition))).collect()
    }

    fn read(node: HostId, disk: &SimDisk, partition: &TopicPartition) -> Self {
        let active_base = disk.active_base(partition).unwrap_or(0);
        let index = disk.aborted_transactions(partition);
        let mut replica = Self { node, active_base, index, ..Self::default() };
        disk.batches(partition).values().for_each(|batch| replica.apply(batch));
        replica.committed.sort_by_key(|record| record.offset);
        replica
    }

    fn apply(&mut self, bytes: &Bytes) {
        let Some(Ok(batch)) = BatchIter::new(bytes).next() else { return };
        let (base, producer) = (batch.header.base_offset.0, batch.header.producer_id.0);
        let records = RecordIter::of_batch(bytes, &batch, usize::MAX).into_iter().flatten();
        let mut records = records.map_while(Result::ok).map(|it| Found {
            offset: base + i64::from(it.offset_delta),
            key: it.key,
            value: it.value,
            headers: it.headers,
        });
        if !batch.header.is_transactional() {
            self.committed.extend(records);
        } else if !batch.header.is_control() {
            let new = Open { first_offset: base, records: Vec::new() };
            self.open.entry(producer).or_insert(new).records.extend(records);
        } else if let Some(marker) = records.next()
            && let Some(open) = self.open.remove(&producer)
        {
            let is_commit = marker.key.as_deref() == Some(COMMIT_KEY);
            let is_indexed = |record: &Found| {
                let mut own = self.index.iter().filter(|it| it.producer_id.0 == producer);
                own.any(|it| (it.first_offset.0..it.last_offset.0).contains(&record.offset))
            };
            // the entries of the active segment may still be in memory
            if base < self.active_base && open.records.iter().any(|it| is_indexed(it) == is_commit)
            {
                self.misindexed.push(base);
            }
            match is_commit {
                true => self.committed.extend(open.records),
                false => self.aborted.extend(open.records.iter().map(|it| it.offset)),
            }
        }
    }
}

/// Checks that all replicas of a compacted partition have the same latest value for each key.
///
/// # Errors
/// The first key that differs.
pub(crate) fn compare_keys(env: &Environment, partition: &TopicPartition) -> Result<(), String> {
    let latest = |replica: Replica| {
        let records = replica.committed.into_iter();
        (replica.node, records.map(|it| (it.key, it.value)).collect::<BTreeMap<_, _>>())
    };
    let replicas: Vec<_> = Replica::all(env, partition).into_iter().map(latest).collect();
    for [(one, own), (other, others)] in replicas.array_windows() {
        if let Some(key) =
            own.keys().chain(others.keys()).find(|it| own.get(*it) != others.get(*it))
        {
            return Err(format!("{partition}: replicas {one} and {other} differ in key {key:?}"));
        }
    }
    Ok(())
}

/// Checks that no replica has an open transaction or a wrong transaction index, and enters the
/// replicas of the ledger's partitions in the ledger.
pub(crate) fn scan_all(env: &Environment) {
    let in_ledger = ledger_partitions(&env.config);
    for partition in all_partitions(&env.config).iter().filter(|it| &*it.topic != TOPIC) {
        for Replica { node, committed, open, misindexed, .. } in Replica::all(env, partition) {
            for marker in misindexed {
                env.add_violation(format!(
                    "{partition}: the index of replica {node} contradicts the marker at {marker}"
                ));
            }
            for Open { first_offset, .. } in open.values() {
                env.add_violation(format!(
                    "{partition}: the transaction at {first_offset} is open on replica {node}"
                ));
            }
            if in_ledger.contains(partition) {
                let mut ledger = env.ledger.borrow_mut();
                let found = |it: &Found| Some((it.offset, ledger.observe(partition, it)?));
                let records = committed.iter().filter_map(found).collect();
                let (reader, partition) = (format!("replica {node}"), partition.clone());
                let at = monotonic_ms();
                ledger.add_scan(Scan { reader, partition, records, at, is_snapshot: true });
            }
        }
    }
}
