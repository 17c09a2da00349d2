//! Leader election and ISR changes when brokers are fenced, lag or return.

use ottla_wire::base::{BrokerId, Bug, LeaderEpoch, TopicId};
use serde::{Deserialize, Serialize};

use super::decision::Draft;
use super::image::MetadataImage;
use super::loss::resign_leader;
use super::partition_ref::PartitionRef;
use super::reassignment::{
    completing_reassignments, maybe_complete_reassignment, on_sync_confirmed,
};
use super::record::{BrokerRegistrationChangeRecord, MetadataRecord};

/// Fences brokers that are down or shutting down: moves their leaderships to other ISR members and
/// removes them from the ISRs. The last ISR member stays, so that no data is lost when it returns.
#[must_use]
pub fn fence_brokers(image: &MetadataImage, gone: &[BrokerId]) -> Vec<MetadataRecord> {
    let fenced = gone.iter().filter_map(|id| image.broker(*id)).filter(|broker| !broker.fenced);
    let mut records: Vec<_> = fenced
        .map(|broker| {
            MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
                broker_id: broker.id,
                broker_epoch: broker.epoch,
                fenced: Some(true),
                in_controlled_shutdown: false,
                log_dirs: None,
            })
        })
        .collect();
    if records.is_empty() {
        return records;
    }
    let affected = image.partitions_of(gone.iter().flat_map(|id| image.topics_on(*id)));
    let affected = affected.filter(|it| it.replicas.iter().any(|id| gone.contains(id)));
    records.extend(affected.filter_map(|it| remove_from_isr(it, gone, &[])));
    completing_reassignments(image, records)
}

/// Fences a broker that is about to stop, and records that it announced this. A log directory that
/// was not closed afterwards is then known to be suspect.
#[must_use]
pub fn controlled_shutdown(image: &MetadataImage, broker: BrokerId) -> Vec<MetadataRecord> {
    let mut records = fence_brokers(image, &[broker]);
    if let Some(MetadataRecord::BrokerRegistrationChange(change)) = records.first_mut() {
        change.in_controlled_shutdown = true;
    }
    records
}

/// Returns the partition change that removes the brokers `gone` from leadership and the ISR, and
/// the brokers `lost`, which have lost data, from the ELR. The new leader comes from the ISR, or
/// else the ELR. If neither has a live candidate, the partition stays leaderless until a replica
/// with all committed records returns, unless unclean elections are enabled.
pub(super) fn remove_from_isr(
    partition: PartitionRef<'_>,
    gone: &[BrokerId],
    lost: &[BrokerId],
) -> Option<MetadataRecord> {
    let is_affected = partition.replicas.iter().any(|id| gone.contains(id));
    if partition.is_merging() && is_affected {
        let record = partition.interrupt_merge(partition.recovery());
        return Some(MetadataRecord::PartitionChange(record));
    }
    let mut record = partition.change();
    if partition.needs_recovery() {
        partition.set_isr(&mut record, &[], lost);
        return record.isr.is_some().then_some(MetadataRecord::PartitionChange(record));
    }
    let mut isr: Vec<_> = partition.isr.iter().copied().filter(|id| !gone.contains(id)).collect();
    if partition.has_leader() && gone.contains(&partition.leader) {
        let may_lead = |from: &[BrokerId]| {
            let may = |id: &&BrokerId| from.contains(id) || Bug::OutOfSyncLeader.is_planted();
            let mut candidates = partition.replicas.iter().filter(may);
            candidates.find(|id| !gone.contains(id) && partition.is_online(**id)).copied()
        };
        let next = may_lead(&isr).or_else(|| {
            let unclean = || {
                partition.best_live_replica(gone).filter(|_| partition.unclean_election_enabled())
            };
            let next = may_lead(partition.elr()).or_else(unclean)?;
            isr = vec![next];
            Some(next)
        });
        record.leader = Some(next.unwrap_or(BrokerId(-1)));
    }
    if isr.is_empty() {
        isr = partition.complete_replicas().filter(|id| !lost.contains(id)).collect();
    }
    if !isr.is_empty() {
        partition.set_isr(&mut record, &isr, lost);
    }
    let changes = record.leader.is_some() || record.isr.is_some();
    changes.then_some(MetadataRecord::PartitionChange(record))
}

/// Moves leadership back to the preferred replica wherever it is in the ISR. Also runs an unclean
/// election for leaderless partitions whose settings allow it.
#[must_use]
pub fn elect_preferred_leaders(image: &MetadataImage) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for partition in image.partition_refs() {
        if !partition.has_leader() && partition.unclean_election_enabled() {
            if let Some(next) = partition.best_live_replica(&[]) {
                let mut record = partition.change();
                record.leader = Some(next);
                partition.set_isr(&mut record, &[next], &[]);
                records.push(MetadataRecord::PartitionChange(record));
            }
            continue;
        }
        let Some(preferred) = partition.replicas.first().copied() else { continue };
        let may_lead = partition.is_in_sync_and_online(preferred);
        if partition.has_leader() && partition.leader != preferred && may_lead {
            let mut record = partition.change();
            record.leader = Some(preferred);
            records.push(MetadataRecord::PartitionChange(record));
        }
    }
    completing_reassignments(image, records)
}

/// A leader's request that another ISR member lead, because its own log is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch of the requesting leader.
    pub leader_epoch: LeaderEpoch,
    /// The new leader.
    pub to: BrokerId,
}

/// Applies a handover, unless it is stale. The ISR stays as it is: the old leader may have the only
/// intact copy of other records.
#[must_use]
pub fn hand_over(image: &MetadataImage, handover: &Handover) -> Option<MetadataRecord> {
    let Handover { topic_id, partition, leader_epoch, to } = *handover;
    let partition = image.partition_ref(topic_id, partition)?;
    let mut record = partition.change();
    record.leader = Some(to);
    (partition.leader_epoch == leader_epoch && partition.is_in_sync_and_online(to))
        .then_some(MetadataRecord::PartitionChange(record))
}

/// A partition leader's request to change the ISR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch of the requesting leader.
    pub leader_epoch: LeaderEpoch,
    /// The ISR on which the leader based its request.
    pub from: Vec<BrokerId>,
    /// The proposed ISR; empty if the leader resigns because its log lacks records. The same as
    /// `from` if it confirms that every committed record is on its disk.
    pub to: Vec<BrokerId>,
    /// The broker epoch with which the joining replica fetched (KIP-903). If that broker has
    /// registered again since, it may have lost data.
    pub joining_epoch: Option<i64>,
}

/// Applies the ISR changes that `leader` requests. Stale requests are ignored: the leader learns
/// the current state from the metadata.
#[must_use]
pub fn alter_isr(
    image: &MetadataImage,
    leader: BrokerId,
    changes: &[IsrChange],
) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    for change in changes {
        let found = draft.image.partition_ref(change.topic_id, change.partition);
        let Some(partition) = found else { continue };
        let may_join = |id: &BrokerId| {
            let same_epoch = image.broker(*id).map(|it| it.epoch) == change.joining_epoch;
            partition.isr.contains(id)
                || (partition.replicas.contains(id) && partition.is_online(*id) && same_epoch)
        };
        let is_leader = partition.leader == leader && partition.leader_epoch == change.leader_epoch;
        if is_leader && change.to.is_empty() {
            if let Some(record) = resign_leader(partition) {
                draft.push(record);
            }
            continue;
        }
        let is_valid = is_leader
            && partition.isr == change.from
            && change.to.contains(&leader)
            && change.to.iter().all(may_join);
        if !is_valid {
            continue;
        }
        let next_step = match change.to == change.from {
            true => on_sync_confirmed(partition),
            false => maybe_complete_reassignment(partition, &change.to),
        };
        let record = next_step.or_else(|| {
            let mut record = partition.change();
            partition.set_isr(&mut record, &change.to, &[]);
            record.isr.is_some().then_some(MetadataRecord::PartitionChange(record))
        });
        if let Some(record) = record {
            draft.push(record);
        }
    }
    draft.records
}

#[cfg(test)]
#[path = "leaders_tests.rs"]
mod tests;
