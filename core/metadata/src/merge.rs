//! The merge that follows an election if a replica has batches behind a lost page.
//!
//! The logs are ranked with those pending batches, which gives their [`Lineage`]. The replica with
//! the longest intact part of it is elected, and appends the rest before it leads. The partition
//! keeps its recovery state until that replica ends the merge, so no failure can skip it. If any
//! replica fails meanwhile, the logs are compared again.

use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::decision::Draft;
use super::image::{MetadataImage, PartitionImage};
use super::lineage::Lineage;
use super::log_extent::LogExtent;
use super::partition_ref::PartitionRef;
use super::reassignment::push_election;
use super::record::{MetadataRecord, PartitionChangeRecord};
use super::recovery::{ReplicaRecovery, ReplicaReport};

/// A merge that an elected replica has to finish before it leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMerge {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The leader epoch of the election.
    pub leader_epoch: LeaderEpoch,
    /// The log that the merge is to produce.
    pub lineage: Lineage,
    /// The other replicas that have pending batches.
    pub sources: Vec<BrokerId>,
    /// Whether a replica takes no part, so that it may have records where the result has a gap.
    pub is_unclean: bool,
    /// Whether `min.insync.replicas` replicas may have lost records, as it takes to lose every copy
    /// of a committed one.
    pub may_lack_committed: bool,
    /// Whether the offsets that no replica has may have held abort markers.
    pub may_lack_aborts: bool,
}

impl MetadataImage {
    /// The merges that `broker` has to finish.
    #[must_use]
    pub fn pending_merges(&self, broker: BrokerId) -> Vec<PendingMerge> {
        let pending = |it: PartitionRef<'_>| PendingMerge {
            partition: TopicPartition::new(&*it.topic.name, it.index),
            topic_id: it.topic.id,
            leader_epoch: it.leader_epoch,
            lineage: it.lineage(it.replicas.clone()),
            sources: it.merge_sources().collect(),
            is_unclean: it.replicas.iter().any(|id| it.report_of(*id).is_none()),
            may_lack_committed: it.may_lack_committed(),
            may_lack_aborts: it.may_lack_aborts(),
        };
        self.with_recovery().filter(|it| it.leader == broker).map(pending).collect()
    }

    /// Whether the partition's elected replica has yet to finish a merge.
    #[must_use]
    pub fn is_merging(&self, topic_id: TopicId, partition: i32) -> bool {
        self.recovery(topic_id, partition).is_some()
            && self.partition_ref(topic_id, partition).is_some_and(|it| it.has_leader())
    }

    /// Whether the partition has a leader that serves clients, which it does not while it merges.
    #[must_use]
    pub fn is_online(&self, topic_id: TopicId, index: i32, partition: &PartitionImage) -> bool {
        partition.has_leader() && self.recovery(topic_id, index).is_none()
    }

    /// Whether no other election has followed the one that began `merge`.
    #[must_use]
    pub fn is_pending(&self, merge: &PendingMerge) -> bool {
        self.merging_partition(merge).is_some()
    }

    fn merging_partition(&self, merge: &PendingMerge) -> Option<PartitionRef<'_>> {
        let partition = self.partition_ref(merge.topic_id, merge.partition.partition);
        partition.filter(|it| it.leader_epoch == merge.leader_epoch && it.is_merging())
    }
}

/// Lets the elected replicas of the finished `merges` lead, in a new leader epoch. Stale merges are
/// ignored.
#[must_use]
pub fn end_merges(image: &MetadataImage, merges: &[PendingMerge]) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    for partition in merges.iter().filter_map(|merge| image.merging_partition(merge)) {
        push_election(&mut draft, partition.end_merge());
    }
    draft.records
}

impl PartitionRef<'_> {
    pub(super) fn is_merging(&self) -> bool {
        self.image.is_merging(self.topic.id, self.index)
    }

    pub(super) fn is_merged_by(&self, replica: BrokerId) -> bool {
        self.leader == replica && self.is_merging()
    }

    fn has_pending_on(&self, replica: BrokerId) -> bool {
        self.report_of(replica).is_some_and(|log| !log.pending.is_empty())
    }

    /// Whether as many replicas may have lost records as a committed record has copies.
    pub(super) fn may_lack_committed(&self) -> bool {
        // Replicas that are still being added do not raise the effective `min.insync.replicas`.
        let present = self.replicas.iter().filter(|id| !self.adding_replicas.contains(id));
        let min_isr = self.min_isr(&present.copied().collect::<Vec<_>>());
        self.replicas.iter().filter(|id| self.may_have_lost(**id)).count() >= min_isr
    }

    fn may_lack_aborts(&self) -> bool {
        self.replicas.iter().filter_map(|id| self.report_of(*id)).any(|log| log.may_lack_aborts)
    }

    /// Whether `replica` has not reported, or may lack records that it once had.
    pub(super) fn may_have_lost(&self, replica: BrokerId) -> bool {
        self.report_of(replica).is_none_or(|log| !log.pending.is_empty())
            || self.isr_exit(replica).is_some_and(|exit| exit.suspect_after.is_some())
    }

    fn merge_sources(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|id| *id != self.leader && self.has_pending_on(*id))
    }

    /// Whether pending batches may be the last copies of committed records.
    pub(super) fn needs_merge(&self) -> bool {
        self.replicas.iter().any(|id| self.has_pending_on(*id))
            && (self.has_leader() || !self.has_complete_replica())
    }

    fn has_complete_replica(&self) -> bool {
        self.complete_replicas().any(|id| self.is_available(id))
    }

    /// The lineage of the logs that `replicas` have reported.
    fn lineage(&self, mut replicas: Vec<BrokerId>) -> Lineage {
        let mut ranked = Vec::new();
        while let Some(&best) = self.most_recent(&replicas).first() {
            ranked.extend(self.report_of(best));
            replicas.retain(|id| *id != best);
        }
        Lineage::of(ranked)
    }

    /// Of `replicas`, the one with the longest intact part of their lineage. It needs nothing but
    /// pending batches from the others, and no cleaner has removed a tombstone from those.
    pub(super) fn merge_base(&self, replicas: Vec<BrokerId>) -> Option<BrokerId> {
        let lineage = self.lineage(replicas.clone());
        let common_end = |id: &BrokerId| self.report_of(*id).map(|log| lineage.common_end(log));
        replicas.into_iter().rev().max_by_key(common_end)
    }

    /// The recovery state that remains if `leader` is elected now.
    pub(super) fn recovery_after_election(&self, leader: BrokerId) -> Option<ReplicaRecovery> {
        let is_complete = self.complete_replicas().any(|id| id == leader);
        let merges = self.needs_merge() && !is_complete && self.report_of(leader).is_some();
        let mut recovery = merges.then(|| self.recovery())?;
        recovery.reports.retain(|report| self.is_available(report.replica));
        if recovery.awaited.is_empty() {
            // An unclean election: if the merge is interrupted, any replica may be the best.
            recovery.awaited.clone_from(&self.replicas);
        }
        Some(recovery)
    }

    /// Lets the elected replica merge what it has, without waiting for the others or for
    /// transaction coordinators. If it cannot have been waiting for any, ends the merge.
    pub(super) fn force_merge(&self) -> PartitionChangeRecord {
        let mut record = self.end_merge();
        if self.merge_sources().next().is_some() || self.may_lack_aborts() {
            let pending = self.lineage(self.replicas.clone()).ranges().to_vec();
            let log = Some(LogExtent { pending, ..LogExtent::default() });
            let reports = vec![ReplicaReport { replica: self.leader, log }];
            record.recovery = Some(ReplicaRecovery { reports, ..self.recovery() });
        }
        record
    }

    pub(super) fn end_merge(&self) -> PartitionChangeRecord {
        let mut record = self.change();
        record.leader = Some(self.leader);
        record.recovery = Some(ReplicaRecovery::default());
        record
    }

    /// Interrupts the merge. The elected replica may lack records, so it does not enter the ELR.
    pub(super) fn interrupt_merge(&self, recovery: ReplicaRecovery) -> PartitionChangeRecord {
        let mut record = self.change();
        record.leader = Some(BrokerId(-1));
        self.set_isr(&mut record, &[], &self.replicas);
        record.recovery = Some(ReplicaRecovery { reports: Vec::new(), ..recovery });
        record
    }
}
