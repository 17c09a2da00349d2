//! The merge that follows an election after several replicas may have lost pages.
//!
//! The elected replica first appends what the replicas have kept from beyond their lost pages. The
//! partition keeps its recovery state until that replica ends the merge, so no failure can skip it.
//! If any replica fails meanwhile, the logs are compared again.

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::decision::Draft;
use super::image::{MetadataImage, PartitionImage};
use super::level::MetadataLevel;
use super::log_extent::LogExtent;
use super::partition_ref::PartitionRef;
use super::reassignment::push_election;
use super::record::{MetadataRecord, PartitionChangeRecord};
use super::recovery::ReplicaRecovery;

/// A merge that an elected replica has to finish before it leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingMerge {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The leader epoch of the election.
    pub leader_epoch: LeaderEpoch,
    /// See [`ReplicaRecovery::merge_start`].
    pub start: Option<Offset>,
    /// The available replicas, the elected one included.
    pub sources: Vec<BrokerId>,
}

impl MetadataImage {
    /// The merges that `broker` has to finish.
    #[must_use]
    pub fn pending_merges(&self, broker: BrokerId) -> Vec<PendingMerge> {
        let pending = |it: PartitionRef<'_>| PendingMerge {
            partition: TopicPartition::new(&*it.topic.name, it.index),
            topic_id: it.topic.id,
            leader_epoch: it.leader_epoch,
            start: it.recovery().merge_start,
            sources: it.replicas.iter().copied().filter(|id| it.is_available(*id)).collect(),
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

    /// Whether several replicas may have lost pages, so that the elected one must merge.
    pub(super) fn needs_merge(&self) -> bool {
        self.image.recovery(self.topic.id, self.index).is_some_and(|it| it.awaited.len() > 1)
            && self.image.metadata_level() >= MetadataLevel::LOG_MERGE
    }

    /// The recovery state that remains after the election of the current leader.
    pub(super) fn recovery_during_merge(&self) -> Option<ReplicaRecovery> {
        let mut recovery = self.needs_merge().then(|| self.recovery())?;
        let end = self.report_of(self.leader).map(LogExtent::records_end);
        recovery.merge_start = recovery.merge_start.into_iter().chain(end).min();
        Some(recovery)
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
