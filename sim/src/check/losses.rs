//! Decides which records a cluster may lose, from the contents of the disks.
//!
//! A batch that a fault removes from one disk is at risk until every replica has it again. Its loss
//! is excused only if no replica's disk has it and no broker removed a copy. This takes at least as
//! many faults as `min.insync.replicas`, and a power loss does not count if the brokers fsync every
//! write.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_metadata::{CONSUMER_OFFSETS, PartitionImage};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};

use super::observer::{Observer, machine_of};
use crate::clients::{TOPIC, partitions};
use crate::disk::{Batches, SimDisk};
use crate::environment::Environment;
use crate::net::HostId;
use crate::run_config::{MIN_ISR, OFFSETS_PARTITIONS};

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

/// The batches of one disk, for each partition whose records are checked.
pub(crate) struct Contents(Vec<(TopicPartition, Batches)>);

impl Contents {
    pub(crate) fn of(disk: &SimDisk) -> Self {
        let offsets = (0..OFFSETS_PARTITIONS).map(|at| TopicPartition::new(CONSUMER_OFFSETS, at));
        let all = partitions().into_iter().chain(offsets);
        Self(all.map(|partition| (partition.clone(), disk.batches(&partition))).collect())
    }
}

/// A batch with its base offset.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Batch {
    base: i64,
    bytes: Bytes,
}

impl Batch {
    fn is_in(&self, batches: &Batches) -> bool {
        batches.get(&self.base) == Some(&self.bytes)
    }
}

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
    /// Whether the brokers fsync every write.
    syncs: bool,
    /// The number of faults that may have destroyed a copy of an acknowledged record.
    faults: usize,
    /// The fewest copies that an acknowledged record was ever promised.
    fewest_copies: usize,
}

impl Losses {
    pub(crate) fn new(syncs: bool) -> Self {
        Self { partitions: BTreeMap::new(), syncs, faults: 0, fewest_copies: MIN_ISR }
    }

    /// Records that the operator is about to ask for only `copies` copies of acknowledged records.
    pub(crate) fn lower_guarantee(&mut self, copies: usize) {
        self.fewest_copies = self.fewest_copies.min(copies);
    }

    /// Records that a fault turned a disk with the contents `before` into `after`, which the
    /// observer already knows.
    pub(crate) fn on_fault(
        &mut self,
        loss: Loss,
        before: Contents,
        after: &SimDisk,
        env: &Environment,
    ) {
        let mut is_hit = false;
        for (partition, batches) in before.0 {
            let left = after.recoverable_batches(&partition);
            let at_risk = self.partitions.entry(partition).or_default();
            let batches = batches.into_iter().map(|(base, bytes)| Batch { base, bytes });
            for batch in batches.filter(|batch| !batch.is_in(&left)) {
                let risk = at_risk.batches.entry(batch).or_default();
                risk.holders = None;
                at_risk.reviewed = None;
                is_hit = true;
            }
        }
        let is_harmless = self.syncs && matches!(loss, Loss::Power | Loss::Tail);
        self.faults += usize::from(is_hit && !is_harmless);
        self.review(&env.observer.borrow(), env);
    }

    /// Reviews the batches at risk in the partitions whose leadership has changed.
    pub(crate) fn review(&mut self, observer: &Observer, env: &Environment) {
        let may_lose = self.faults >= self.fewest_copies;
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
                    false => (id, disk.recoverable_batches(partition)),
                })
            };
            let replicas = image.replicas.iter().filter_map(|id| disk(machine_of(*id)?));
            let review = Review { replicas: replicas.collect(), may_lose };
            let mut excused = Vec::new();
            at_risk.batches.retain(|batch, risk| {
                let verdict = review.judge(batch, risk);
                if verdict == Verdict::Excused {
                    excused.push((batch.base, batch.bytes.clone()));
                }
                verdict == Verdict::AtRisk
            });
            at_risk.reviewed = Some(leadership);
            excuse(partition, &excused, env);
        }
    }
}

fn excuse(partition: &TopicPartition, batches: &[(i64, Bytes)], env: &Environment) {
    let Some(((first, _), (last, _))) = batches.first().zip(batches.last()) else { return };
    env.log(format!("{partition}: the loss of the batches at {first} to {last} is excused"));
    let mut history = env.history.borrow_mut();
    match &*partition.topic == TOPIC {
        true => batches.iter().for_each(|(_, batch)| history.excuse(partition.partition, batch)),
        false => history.excuse_commits(),
    }
}

/// The state of one partition at a review.
struct Review {
    replicas: BTreeMap<HostId, Batches>,
    /// Whether there were enough faults to destroy every promised copy of a record.
    may_lose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The batch needs further reviews.
    AtRisk,
    /// The cluster may lose the batch.
    Excused,
    /// The faults so far do not excuse a loss: all replicas have the batch, or brokers removed it.
    NotExcused,
}

impl Review {
    fn judge(&self, batch: &Batch, risk: &mut Risk) -> Verdict {
        let holders = self.replicas.iter().filter(|(_, batches)| batch.is_in(batches));
        let holders: Vec<_> = holders.map(|(id, _)| *id).collect();
        if holders.is_empty() {
            // holders that are no longer replicas were dropped on the operator's request
            let mut earlier = risk.holders.iter().flatten();
            let was_removed = earlier.any(|id| self.replicas.contains_key(id));
            return if self.may_lose && !was_removed {
                Verdict::Excused
            } else {
                Verdict::NotExcused
            };
        }
        if holders.len() == self.replicas.len() {
            return Verdict::NotExcused;
        }
        risk.holders = Some(holders);
        Verdict::AtRisk
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch() -> Batch {
        Batch { base: 7, bytes: Bytes::from_static(b"batch") }
    }

    /// Three replicas, of which `holders` have the batch.
    fn review(holders: &[HostId]) -> Review {
        let batches = |id| holders.contains(&id).then(|| (7, batch().bytes)).into_iter().collect();
        Review { replicas: (1..=3).map(|id| (id, batches(id))).collect(), may_lose: true }
    }

    #[test]
    fn a_batch_is_excused_only_if_faults_destroyed_every_copy() {
        assert_eq!(review(&[]).judge(&batch(), &mut Risk::default()), Verdict::Excused);
        let too_few_faults = Review { may_lose: false, ..review(&[]) };
        assert_eq!(too_few_faults.judge(&batch(), &mut Risk::default()), Verdict::NotExcused);

        let mut risk = Risk::default();
        assert_eq!(review(&[3]).judge(&batch(), &mut risk), Verdict::AtRisk);
        // replica 3 truncates the last copy
        assert_eq!(review(&[]).judge(&batch(), &mut risk), Verdict::NotExcused);
    }
}
