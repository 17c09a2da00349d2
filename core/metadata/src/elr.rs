//! Eligible leader replicas (ELR, KIP-966): replicas that left the ISR as or after it fell below
//! `min.insync.replicas`. Nothing could be committed since, so they have all committed records.

use ottla_wire::base::{BrokerId, TopicId};

use super::image::{MetadataImage, PartitionKey};
use super::partition_ref::PartitionRef;
use super::record::PartitionChangeRecord;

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

    /// Returns the topic's setting, falling back to the cluster-wide default.
    fn setting<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        let own = self.image.topic_config(&self.topic.name);
        let own = own.get(key).and_then(|value| value.trim().parse().ok());
        own.or_else(|| self.image.cluster_config()?.get(key)?.trim().parse().ok())
    }

    /// The minimum ISR size needed to commit a record if the partition has these `replicas`.
    fn min_isr(&self, replicas: &[BrokerId]) -> usize {
        self.setting("min.insync.replicas").unwrap_or(1).min(replicas.len())
    }

    /// Whether an out-of-sync replica may be elected when no other is alive, at the cost of data
    /// loss.
    pub(super) fn unclean_election_enabled(&self) -> bool {
        self.setting("unclean.leader.election.enable").unwrap_or(false)
    }

    /// Puts `isr` and the ELR that follows from it into `record`, unless both are unchanged. Brokers
    /// in `lost` have lost data and are excluded from the ELR. New replicas must be set first.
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
