//! Eligible leader replicas (ELR, KIP-966): replicas that left the ISR as or after it fell below
//! `min.insync.replicas`. Nothing could be committed since, so they have all committed records.
//!
//! In an in-memory record the ELR follows the ISR in the same list, after a separator. On disk it
//! has its own field, as in Kafka.

use ottla_wire::base::{BrokerId, TopicId};

use super::image::{MetadataImage, PartitionImage};

/// Separates the ISR from the ELR in a record's list.
const SEPARATOR: BrokerId = BrokerId(-1);

/// Joins the ISR and the ELR into a record's list.
pub(super) fn join(isr: &[BrokerId], elr: &[BrokerId]) -> Vec<BrokerId> {
    let separator = (!elr.is_empty()).then_some(&SEPARATOR);
    isr.iter().chain(separator).chain(elr).copied().collect()
}

/// Splits a record's list into the ISR and the ELR.
pub(super) fn split(listed: &[BrokerId]) -> (&[BrokerId], &[BrokerId]) {
    let at = listed.iter().position(|id| *id == SEPARATOR).unwrap_or(listed.len());
    let (isr, elr) = listed.split_at(at);
    (isr, elr.get(1..).unwrap_or_default())
}

impl MetadataImage {
    /// The partition's ELR: replicas outside the ISR that have all committed records.
    #[must_use]
    pub fn elr(&self, topic: TopicId, partition: i32) -> &[BrokerId] {
        self.elr.get(&(topic, partition)).map_or(&[], Vec::as_slice)
    }

    /// Returns a topic's setting, falling back to the cluster-wide default.
    fn topic_setting<T: std::str::FromStr>(&self, topic: TopicId, key: &str) -> Option<T> {
        let own = self.topic_by_id(topic).map(|topic| self.topic_config(&topic.name));
        let own = own.and_then(|settings| settings.get(key)?.trim().parse().ok());
        own.or_else(|| self.cluster_config()?.get(key)?.trim().parse().ok())
    }

    /// The minimum ISR size needed to commit a record.
    fn min_isr(&self, topic: TopicId, partition: &PartitionImage) -> usize {
        let configured = self.topic_setting(topic, "min.insync.replicas");
        configured.unwrap_or(1).min(partition.replicas.len())
    }

    /// Whether an out-of-sync replica may be elected when no other is alive, at the cost of data
    /// loss.
    pub(super) fn unclean_election_enabled(&self, topic: TopicId) -> bool {
        self.topic_setting(topic, "unclean.leader.election.enable").unwrap_or(false)
    }

    /// Returns the joined ISR and ELR to record when the ISR becomes `isr`, or `None` if neither
    /// changes. Brokers in `lost` have lost data and are excluded from the ELR.
    pub(super) fn isr_and_elr_change(
        &self,
        (topic, index): (TopicId, i32),
        partition: &PartitionImage,
        isr: &[BrokerId],
        lost: &[BrokerId],
    ) -> Option<Vec<BrokerId>> {
        let before = self.elr(topic, index);
        let is_eligible = |id: &BrokerId| {
            (partition.isr.contains(id) || before.contains(id))
                && !isr.contains(id)
                && !lost.contains(id)
        };
        let elr: Vec<_> = match isr.len() < self.min_isr(topic, partition) {
            true => partition.replicas.iter().copied().filter(is_eligible).collect(),
            false => Vec::new(),
        };
        let changes = isr != partition.isr || elr != before;
        changes.then(|| join(isr, &elr))
    }
}
