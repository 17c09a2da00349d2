//! Eligible leader replicas (ELR, KIP-966): replicas that left the ISR as or after it fell below
//! `min.insync.replicas`. Nothing could be committed since, so they have all committed records.

use ottla_wire::base::{BrokerId, Bug, TopicId};

use super::image::{ConfigResource, MetadataImage, PartitionKey};
use super::partition_ref::PartitionRef;
use super::record::{IsrExit, MetadataRecord, PartitionChangeRecord, Suspect};

/// The key of the setting on which the ELR depends.
pub(super) const MIN_ISR: &str = "min.insync.replicas";

/// Returns the records that must follow a change of `min.insync.replicas` from `before` to `after`.
pub(super) fn follow_min_isr(before: &MetadataImage, after: &MetadataImage) -> Vec<MetadataRecord> {
    if Bug::StaleElr.is_planted() {
        return Vec::new();
    }
    let mut records = clear_outdated_elrs(before, after);
    records.extend(suspect_incomplete_replicas(before, after));
    records
}

/// Returns the records that clear the ELR of each partition whose effective `min.insync.replicas`
/// differs between `before` and `after`. With a different minimum, the leader may commit records
/// that the ELR members lack.
fn clear_outdated_elrs(before: &MetadataImage, after: &MetadataImage) -> Vec<MetadataRecord> {
    let clear = |key: &PartitionKey| {
        let old = before.partition_ref(key.topic_id, key.partition)?;
        let new = after.partition_ref(key.topic_id, key.partition)?;
        (old.min_isr(&old.replicas) != new.min_isr(&new.replicas)).then(|| {
            let isr = Some(new.isr.clone());
            MetadataRecord::PartitionChange(PartitionChangeRecord {
                isr,
                elr: Vec::new(),
                ..new.change()
            })
        })
    };
    after.elr.keys().filter_map(clear).collect()
}

/// Returns the records that make each incomplete replica [`Suspect`] where the effective
/// `min.insync.replicas` has risen. A merge after a power loss would otherwise count on more copies
/// than the records that the replica lacks were committed with.
fn suspect_incomplete_replicas(
    before: &MetadataImage,
    after: &MetadataImage,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for old in before.partition_refs().filter(|it| !it.isr_exits.is_empty()) {
        let Some(new) = after.partition_ref(old.topic.id, old.index) else { continue };
        if old.min_isr(&old.replicas) >= new.min_isr(&new.replicas) {
            continue;
        }
        let is_incomplete =
            |exit: &&IsrExit| exit.suspect_after.is_none() && !old.elr().contains(&exit.replica);
        for exit in old.isr_exits.iter().filter(is_incomplete) {
            // This date is later than any exit, so the ranking of the logs stays the same.
            let suspect = Suspect { replica: exit.replica, after: old.partition_epoch };
            let record = PartitionChangeRecord { suspect: Some(suspect), ..new.change() };
            records.push(MetadataRecord::PartitionChange(record));
        }
    }
    records
}

impl MetadataImage {
    /// The partition's ELR: replicas outside the ISR that have all committed records.
    #[must_use]
    pub fn elr(&self, topic_id: TopicId, partition: i32) -> &[BrokerId] {
        self.elr.get(&PartitionKey { topic_id, partition }).map_or(&[], Vec::as_slice)
    }
}

impl<'a> PartitionRef<'a> {
    /// The partition's ELR.
    pub(super) fn elr(&self) -> &'a [BrokerId] {
        self.image.elr(self.topic.id, self.index)
    }

    /// The replicas that have all committed records: the ISR, then the ELR.
    pub(super) fn complete_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(self.elr()).copied()
    }

    /// The effective `min.insync.replicas`: the smallest ISR size with which any of `replicas`
    /// would commit a record as the leader. Per-broker values are considered because the metadata
    /// may hold some from an earlier release, although new ones are rejected.
    pub(super) fn min_isr(&self, replicas: &[BrokerId]) -> usize {
        let of = |resource| usize::try_from(self.image.setting::<i32>(&resource, MIN_ISR)?).ok();
        let configured = of(ConfigResource::topic(&self.topic.name)).or_else(|| {
            let cluster = of(ConfigResource::all_brokers()).unwrap_or(1);
            replicas.iter().map(|id| of(ConfigResource::broker(*id)).unwrap_or(cluster)).min()
        });
        configured.unwrap_or(1).min(replicas.len())
    }

    /// Puts `isr` and the ELR that follows from it into `record`, unless both are unchanged.
    /// Brokers in `lost` have lost data and stay out of the ELR. If `record` also changes the
    /// replicas, set `record.replicas` first, because the ELR is chosen from them.
    pub(super) fn set_isr(
        &self,
        record: &mut PartitionChangeRecord,
        isr: &[BrokerId],
        lost: &[BrokerId],
    ) {
        let replicas = record.replicas.as_ref().unwrap_or(&self.replicas);
        let is_eligible = |id: &BrokerId| {
            self.complete_replicas().any(|other| other == *id)
                && !isr.contains(id)
                && !lost.contains(id)
        };
        let elr: Vec<_> = match isr.len() < self.min_isr(replicas) {
            true => replicas.iter().copied().filter(is_eligible).collect(),
            false => Vec::new(),
        };
        if isr != self.isr || elr != self.elr() {
            record.isr = Some(isr.to_vec());
            record.elr = elr;
        }
    }
}

#[cfg(test)]
#[path = "elr_tests.rs"]
mod tests;
