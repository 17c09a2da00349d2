//! Decides which records a cluster may lose, from the contents of the disks.
//!
//! A batch that a fault removes from one disk is at risk until every replica has it again. Its loss
//! is excused only if no replica's disk has it and no broker removed a copy. This takes at least as
//! many faults as `min.insync.replicas`, and a power loss does not count if the brokers fsync every
//! write. If leaders fsync, no number of power losses excuses anything until a fault has also
//! destroyed files. A copy behind a lost page or in an `.aside` file excuses nothing: its disk has
//! the batch, but no consumer gets it.
//!
//! Each replica of a compacted partition cleans its log by itself, so a replica counts as having a
//! batch that its cleaner has rewritten or removed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_metadata::{CONSUMER_OFFSETS, PartitionImage, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_runtime::monotonic_ms;
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};
use ottla_wire::record::BatchHeader;

use super::history::History;
use super::observer::{Observer, machine_of};
use crate::disk::{Batches, SegmentFile, SimDisk};
use crate::environment::Environment;
use crate::net::HostId;
use crate::run_config::{MIN_ISR, RunConfig};
use crate::topics::{self, DEAD_LETTERS, QUEUE, TOPIC, is_compacted};

/// The position in a batch after its offset, length and leader epoch.
const EPOCH_END: usize = 16;

/// How a fault destroys data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Unsynced data is lost in a reboot.
    Power,
    /// Unsynced data is lost under the same boot id.
    Tail,
    /// Files are removed, or replaced with a backup.
    Files,
}

/// The log and the pending batches on one disk, for each partition whose records are checked.
pub(crate) struct Contents(Vec<(TopicPartition, Batches, Quarantined)>);

impl Contents {
    pub(crate) fn of(disk: &SimDisk, config: &RunConfig) -> Self {
        let (disk, all) = (disk.replayed(), topics::all_partitions(config).into_iter());
        let contents = |partition: TopicPartition| {
            let pending = disk.log_files(&partition, |suffix| suffix.starts_with(".aside.pending"));
            let pending = pending.iter().flat_map(SegmentFile::batches).collect();
            (partition.clone(), disk.batches(&partition), pending)
        };
        Self(all.map(contents).collect())
    }
}

/// A batch with its base offset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Batch {
    base: i64,
    bytes: Bytes,
    /// In a compacted partition, the end of the preceding batch; otherwise `None`.
    gap_start: Option<i64>,
}

impl Batch {
    fn all(partition: &TopicPartition, batches: Batches) -> impl Iterator<Item = Self> + use<> {
        let (is_compacted, mut end) = (is_compacted(partition), 0);
        batches.into_iter().map(move |(base, bytes)| {
            let gap_start = is_compacted.then_some(end);
            end = header(&bytes).next_offset().0;
            Self { base, bytes, gap_start }
        })
    }

    fn is_in(&self, batches: &Batches) -> bool {
        batches.get(&self.base) == Some(&self.bytes)
            || self.gap_start.is_some() && self.is_cleaned_in(batches)
    }

    fn is_among(&self, quarantined: &Quarantined) -> bool {
        quarantined.contains(&(self.base, self.bytes.clone()))
    }

    /// Whether `batches` has what a cleaner leaves of this batch: a part of it, or a gap.
    fn is_cleaned_in(&self, batches: &Batches) -> bool {
        let previous = batches.range(..self.base).next_back();
        let is_covered = previous.is_some_and(|(_, it)| header(it).next_offset().0 > self.base);
        let Some((&base, next)) = batches.range(self.base..).next() else { return false };
        let next = header(next);
        // recovery marks the offsets of a lost tail with an empty batch that has no producer
        let follows_loss = next.records_count == 0 && !next.has_producer_id();
        let is_same = next.partition_leader_epoch == header(&self.bytes).partition_leader_epoch;
        !is_covered && !follows_loss && (base > self.base || is_same)
    }
}

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("the batch has a valid checksum")
}

/// The intact but unsynced batches that follow a page that a replica has lost, until it has
/// recovered. They leave its log with that page.
#[derive(Debug, Default)]
struct Cuts(BTreeMap<(HostId, TopicPartition), Batches>);

impl Cuts {
    /// Returns the batches that a stopped node with the `replayed` disk has when it has recovered.
    fn recoverable(&self, id: HostId, partition: &TopicPartition, replayed: &SimDisk) -> Batches {
        let mut batches = replayed.batches(partition);
        let cut = self.0.get(&(id, partition.clone()));
        batches.retain(|base, _| cut.is_none_or(|cut| !cut.contains_key(base)));
        batches
    }

    /// Returns the batches that a node has, or will have, in quarantined files.
    fn quarantined(&self, id: HostId, partition: &TopicPartition, disk: &SimDisk) -> Quarantined {
        let files = disk.log_files(partition, |suffix| suffix.starts_with(".aside"));
        let cut = self.0.get(&(id, partition.clone())).cloned().into_iter().flatten();
        files.iter().flat_map(SegmentFile::batches).chain(cut).collect()
    }
}

type Quarantined = BTreeSet<(i64, Bytes)>;

/// What is known about a batch that a replica has lost.
#[derive(Debug, Default)]
struct Risk {
    /// The replicas that had the batch at the last review; `None` if a fault has hit it since.
    holders: Option<Vec<HostId>>,
}

/// The part of a partition's state whose change calls for a review.
#[derive(Debug, PartialEq, Eq)]
struct Leadership {
    epoch: LeaderEpoch,
    /// The leader, if it is running.
    leader: Option<HostId>,
    replicas: Vec<BrokerId>,
}

impl Leadership {
    fn of(partition: &PartitionImage, observer: &Observer) -> Self {
        let leader = machine_of(partition.leader).filter(|id| observer.running.contains_key(id));
        Self { epoch: partition.leader_epoch, leader, replicas: partition.replicas.clone() }
    }
}

/// The batches at risk in one partition.
#[derive(Debug, Default)]
struct AtRisk {
    batches: BTreeMap<Batch, Risk>,
    reviewed: Option<Leadership>,
}

/// The batches at risk, and the faults that put them there.
#[derive(Debug)]
pub(crate) struct Losses {
    partitions: BTreeMap<TopicPartition, AtRisk>,
    cuts: Cuts,
    /// Whether the brokers fsync every write.
    syncs: bool,
    /// Whether every acknowledged record is still in the synced files of a replica.
    has_synced_copies: bool,
    /// The number of faults that may have destroyed a copy of an acknowledged record.
    faults: usize,
    /// The fewest copies that an acknowledged record was ever promised.
    fewest_copies: usize,
}

impl Losses {
    pub(crate) fn new(config: &RunConfig, is_cluster: bool) -> Self {
        let (partitions, cuts) = Default::default();
        Self {
            partitions,
            cuts,
            syncs: config.syncs,
            has_synced_copies: config.leader_syncs && !config.corrupts_files,
            faults: 0,
            fewest_copies: if is_cluster { MIN_ISR } else { 1 },
        }
    }

    /// Whether every acknowledged record must be in the synced files of a replica.
    pub(crate) fn has_synced_copies(&self) -> bool {
        self.has_synced_copies
    }

    /// Records that the operator is about to ask for only `copies` copies of acknowledged records.
    pub(crate) fn lower_guarantee(&mut self, copies: usize) {
        self.fewest_copies = self.fewest_copies.min(copies);
    }

    /// Records that a fault hit the disk of `node`, which had the contents `before`. The observer
    /// already knows the new disk.
    pub(crate) fn on_fault(
        &mut self,
        loss: Loss,
        node: HostId,
        before: Contents,
        env: &Environment,
    ) {
        let (observer, mut is_hit) = (env.observer.borrow(), false);
        env.has_lost_log_starts.update(|it| it || loss == Loss::Files);
        env.ledger.borrow_mut().transactions.on_fault(loss == Loss::Files);
        let replayed = observer.disks[&node].replayed();
        for (partition, batches, pending) in before.0 {
            let replica = (node, partition.clone());
            self.cuts.0.remove(&replica);
            let mut left = self.cuts.recoverable(node, &partition, &replayed);
            if loss != Loss::Files
                && let Some(&cut) = batches.keys().find(|base| !left.contains_key(base))
            {
                self.cuts.0.insert(replica, left.split_off(&cut));
            }
            let disk = observer.disks.get(&node);
            let aside =
                disk.map(|it| self.cuts.quarantined(node, &partition, it)).unwrap_or_default();
            let pending = pending.difference(&aside).cloned();
            let is_compacted = is_compacted(&partition);
            let pending = pending.map(|(base, bytes)| Batch {
                base,
                bytes,
                gap_start: is_compacted.then_some(base),
            });
            let lost = Batch::all(&partition, batches).chain(pending);
            let at_risk = self.partitions.entry(partition).or_default();
            for batch in lost.filter(|batch| !batch.is_in(&left)) {
                at_risk.batches.entry(batch).or_default().holders = None;
                is_hit = true;
            }
            for (batch, risk) in &mut at_risk.batches {
                let is_gone = !batch.is_in(&left) && !batch.is_among(&aside);
                risk.holders.take_if(|holders| is_gone && holders.contains(&node));
            }
            at_risk.reviewed = None;
        }
        let is_harmless = self.syncs && matches!(loss, Loss::Power | Loss::Tail);
        self.faults += usize::from(is_hit && !is_harmless);
        self.has_synced_copies &= !(is_hit && loss == Loss::Files);
        self.review(&observer, env);
    }

    /// Checks that the recovery of `node` has destroyed no batch that follows a lost page, unless
    /// a client has deleted it.
    pub(crate) fn on_recovered(
        &mut self,
        node: HostId,
        disk: &SimDisk,
        history: &History,
    ) -> Result<(), String> {
        let own: Vec<_> = self.cuts.0.keys().filter(|(id, _)| *id == node).cloned().collect();
        for replica @ (_, partition) in &own {
            let mut cut = self.cuts.0.remove(replica).unwrap_or_default();
            let files = disk
                .log_files(partition, |suffix| suffix.is_empty() || suffix.starts_with(".aside"));
            // a merge may already have given the batches a new leader epoch
            let kept = files.iter().flat_map(SegmentFile::batches);
            let kept: BTreeSet<_> = kept.map(|(base, it)| (base, it.slice(EPOCH_END..))).collect();
            cut.retain(|base, bytes| !kept.contains(&(*base, bytes.slice(EPOCH_END..))));
            if *partition.topic == *TOPIC {
                cut = cut.split_off(&history.deleted_before(partition.partition));
            } else if is_compacted(partition) {
                // a slow start may already have fetched those offsets from a cleaned log
                let log = disk.batches(partition);
                cut.retain(|&base, bytes| {
                    !Batch { base, bytes: bytes.clone(), gap_start: Some(base) }.is_in(&log)
                });
            }
            // a replica that was reassigned meanwhile has no files
            if let Some(base) = cut.keys().next().filter(|_| !files.is_empty()) {
                return Err(format!("{partition}: node {node} did not keep the batch at {base}"));
            }
        }
        Ok(())
    }

    /// Reviews the batches at risk in the partitions whose leadership has changed.
    pub(crate) fn review(&mut self, observer: &Observer, env: &Environment) {
        let may_lose = self.faults >= self.fewest_copies && !self.has_synced_copies;
        for (partition, at_risk) in self.partitions.iter_mut().filter(|it| !it.1.batches.is_empty())
        {
            let Some(image) = observer.image.partition(&partition.topic, partition.partition)
            else {
                continue;
            };
            let leadership = Leadership::of(image, observer);
            if at_risk.reviewed.as_ref() == Some(&leadership) {
                continue;
            }
            let disk = |id| {
                let disk = observer.disks.get(&id)?;
                Some(match observer.running.contains_key(&id) {
                    true => (id, disk.batches(partition)),
                    false => (id, self.cuts.recoverable(id, partition, &disk.replayed())),
                })
            };
            let replicas = image.replicas.iter().filter_map(|id| disk(machine_of(*id)?));
            let replicas: BTreeMap<_, _> = replicas.collect();
            let aside = replicas.keys().filter_map(|id| {
                Some((*id, self.cuts.quarantined(*id, partition, observer.disks.get(id)?)))
            });
            let review = Review { aside: aside.collect(), replicas, may_lose };
            let mut excused = Vec::new();
            at_risk.batches.retain(|batch, risk| {
                let verdict = review.judge(batch, risk);
                if verdict == Verdict::Excused {
                    excused.push(batch.clone());
                } else if verdict == Verdict::Unreplicated && *partition.topic == *TOPIC {
                    let mut history = env.history.borrow_mut();
                    history.allow_gap(partition.partition, batch.base, &batch.bytes);
                }
                verdict == Verdict::AtRisk
            });
            at_risk.reviewed = Some(leadership);
            excuse(partition, &excused, env);
        }
    }
}

fn excuse(partition: &TopicPartition, batches: &[Batch], env: &Environment) {
    let Some((first, last)) = batches.first().zip(batches.last()) else { return };
    let (first, last) = (first.base, last.base);
    env.log(format!("{partition}: the loss of the batches at {first} to {last} is excused"));
    let (mut history, mut ledger) = (env.history.borrow_mut(), env.ledger.borrow_mut());
    for batch in batches {
        let header = header(&batch.bytes);
        match &*partition.topic {
            TOPIC => history.excuse(partition.partition, &batch.bytes),
            TRANSACTION_STATE => ledger.transactions.excuse_decisions(),
            CONSUMER_OFFSETS if header.is_transactional() => ledger.transactions.excuse_offsets(),
            QUEUE | DEAD_LETTERS | SHARE_GROUP_STATE => env.jobs.borrow_mut().is_excused = true,
            CONSUMER_OFFSETS => history.excuse_commits(),
            _ => {
                let offsets = batch.gap_start.unwrap_or(batch.base)..header.next_offset().0;
                ledger.excuse(partition, offsets, monotonic_ms());
            }
        }
        if header.is_control() {
            ledger.transactions.excuse_marker();
            // an id may expire, with its decisions, before the transaction is found hanging
            if env.config.expires_ids {
                ledger.transactions.excuse_decisions();
            }
        }
    }
}

/// The state of one partition at a review.
struct Review {
    replicas: BTreeMap<HostId, Batches>,
    aside: BTreeMap<HostId, Quarantined>,
    /// Whether there were enough faults to destroy every promised copy of a record.
    may_lose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The batch needs further reviews.
    AtRisk,
    /// The cluster may lose the batch.
    Excused,
    /// Faults have destroyed every copy, but there were fewer than an acknowledged batch has. Its
    /// offsets may be skipped, and its loss is a violation if it was acknowledged or consumed.
    Unreplicated,
    /// The faults so far do not excuse a loss: all replicas have the batch, or brokers removed it.
    NotExcused,
}

impl Review {
    fn judge(&self, batch: &Batch, risk: &mut Risk) -> Verdict {
        let holders = self.replicas.iter().filter(|(_, batches)| batch.is_in(batches));
        let mut holders: Vec<_> = holders.map(|(id, _)| *id).collect();
        if holders.len() == self.replicas.len() {
            return Verdict::NotExcused;
        }
        holders.extend(self.aside.iter().filter(|(_, it)| batch.is_among(it)).map(|(id, _)| *id));
        if holders.is_empty() {
            // holders that are no longer replicas were dropped on the operator's request
            let mut earlier = risk.holders.iter().flatten();
            let was_removed = earlier.any(|id| self.replicas.contains_key(id));
            return match (was_removed, self.may_lose) {
                (true, _) => Verdict::NotExcused,
                (false, true) => Verdict::Excused,
                (false, false) => Verdict::Unreplicated,
            };
        }
        risk.holders = Some(holders);
        Verdict::AtRisk
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::record::{BatchBuilder, Compression};

    use super::*;

    fn batch() -> Batch {
        Batch { base: 7, bytes: Bytes::from_static(b"batch"), gap_start: None }
    }

    /// Three replicas, of which `holders` have the batch.
    fn review(holders: &[HostId]) -> Review {
        let batches = |id| holders.contains(&id).then(|| (7, batch().bytes)).into_iter().collect();
        let replicas = (1..=3).map(|id| (id, batches(id))).collect();
        Review { replicas, aside: BTreeMap::new(), may_lose: true }
    }

    #[test]
    fn a_cleaned_batch_is_not_lost_but_a_replaced_one_is() {
        let stored = |base: i64, epoch: i32| {
            let mut builder = BatchBuilder::new();
            builder.push(0, Some(b"key"), None, &[]);
            let mut bytes = builder.finish(Compression::None).to_bytes().to_vec();
            bytes[..8].copy_from_slice(&base.to_be_bytes());
            bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
            (base, Bytes::from(bytes))
        };
        let batch = Batch { base: 7, bytes: stored(7, 1).1, gap_start: Some(5) };
        assert!(batch.is_in(&[stored(4, 1), stored(9, 2)].into()));
        assert!(!batch.is_in(&[stored(4, 1)].into()));
        assert!(!batch.is_in(&[stored(7, 2), stored(9, 2)].into()));
    }

    #[test]
    fn a_batch_is_excused_only_if_faults_destroyed_every_copy() {
        assert_eq!(review(&[]).judge(&batch(), &mut Risk::default()), Verdict::Excused);
        let too_few_faults = Review { may_lose: false, ..review(&[]) };
        assert_eq!(too_few_faults.judge(&batch(), &mut Risk::default()), Verdict::Unreplicated);

        let mut risk = Risk::default();
        assert_eq!(review(&[3]).judge(&batch(), &mut risk), Verdict::AtRisk);
        // replica 3 truncates the last copy
        assert_eq!(review(&[]).judge(&batch(), &mut risk), Verdict::NotExcused);
    }

    #[test]
    fn a_batch_in_a_quarantined_file_is_not_excused() {
        let aside = [(2, [(7, batch().bytes)].into())].into();
        let review = Review { aside, ..review(&[]) };
        assert_eq!(review.judge(&batch(), &mut Risk::default()), Verdict::AtRisk);
    }
}
