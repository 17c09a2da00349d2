//! Eligible leader replicas (ELR, KIP-966): replicas that left the ISR as or after it fell below
//! `min.insync.replicas`. Nothing could be committed since, so they have all committed records.
//!
//! In an in-memory record the ELR follows the ISR in the same list, after a separator. On disk it
//! has its own field, as in Kafka.

use ottla_wire::base::{BrokerId, TopicId};

use super::image::{MetadataImage, PartitionImage};

/// Separates the ISR from the ELR in a record's list.
const MARK: BrokerId = BrokerId(-1);

/// Joins the ISR and the ELR into a record's list.
pub(super) fn join(in_sync: &[BrokerId], eligible: &[BrokerId]) -> Vec<BrokerId> {
    let mark = (!eligible.is_empty()).then_some(&MARK);
    in_sync.iter().chain(mark).chain(eligible).copied().collect()
}

/// Splits a record's list into the ISR and the ELR.
pub(super) fn split(listed: &[BrokerId]) -> (&[BrokerId], &[BrokerId]) {
    let at = listed.iter().position(|id| *id == MARK).unwrap_or(listed.len());
    let (in_sync, eligible) = listed.split_at(at);
    (in_sync, eligible.get(1..).unwrap_or_default())
}

impl MetadataImage {
    /// The partition's ELR: replicas outside the ISR that have all committed records.
    #[must_use]
    pub fn eligible(&self, topic: TopicId, partition: i32) -> &[BrokerId] {
        self.eligible.get(&(topic, partition)).map_or(&[], Vec::as_slice)
    }

    /// Returns a topic's setting, falling back to the cluster-wide default.
    fn topic_setting<T: std::str::FromStr>(&self, topic: TopicId, key: &str) -> Option<T> {
        let own = self.topic_by_id(topic).map(|topic| self.topic_config(&topic.name));
        let own = own.and_then(|settings| settings.get(key)?.trim().parse().ok());
        own.or_else(|| self.cluster_config()?.get(key)?.trim().parse().ok())
    }

    /// The minimum ISR size needed to commit a record.
    fn least_in_sync(&self, topic: TopicId, partition: &PartitionImage) -> usize {
        let least = self.topic_setting(topic, "min.insync.replicas");
        least.unwrap_or(1).min(partition.replicas.len())
    }

    /// Whether an out-of-sync replica may be elected when no other is alive, at the cost of data
    /// loss.
    pub(super) fn lets_laggards_lead(&self, topic: TopicId) -> bool {
        self.topic_setting(topic, "unclean.leader.election.enable").unwrap_or(false)
    }

    /// Returns the joined ISR and ELR to record when the ISR becomes `isr`, or `None` if neither
    /// changes. Brokers in `lost` have lost data and are excluded from the ELR.
    pub(super) fn in_sync_change(
        &self,
        (topic, index): (TopicId, i32),
        partition: &PartitionImage,
        in_sync: &[BrokerId],
        lost: &[BrokerId],
    ) -> Option<Vec<BrokerId>> {
        let before = self.eligible(topic, index);
        let has_all = |id: &BrokerId| {
            (partition.isr.contains(id) || before.contains(id))
                && !in_sync.contains(id)
                && !lost.contains(id)
        };
        let eligible: Vec<_> = match in_sync.len() < self.least_in_sync(topic, partition) {
            true => partition.replicas.iter().copied().filter(has_all).collect(),
            false => Vec::new(),
        };
        let changes = in_sync != partition.isr || eligible != before;
        changes.then(|| join(in_sync, &eligible))
    }
}
