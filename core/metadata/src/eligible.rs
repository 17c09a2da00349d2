//! Who may lead though it is not in sync (KIP-966): replicas that left when those in sync had
//! become too few for anything more to be committed. They have all that is.
//!
//! Where a record lists the in-sync replicas, these follow behind a mark; on disk they have a field
//! of their own, as in Kafka.

use ottla_wire::base::{BrokerId, TopicId};

use super::image::{MetadataImage, PartitionImage};

/// Stands between the in-sync replicas and the eligible ones.
const MARK: BrokerId = BrokerId(-1);

/// Both as a record lists them.
pub(super) fn join(in_sync: &[BrokerId], eligible: &[BrokerId]) -> Vec<BrokerId> {
    let mark = (!eligible.is_empty()).then_some(&MARK);
    in_sync.iter().chain(mark).chain(eligible).copied().collect()
}

/// The in-sync replicas and the eligible ones of a record.
pub(super) fn split(listed: &[BrokerId]) -> (&[BrokerId], &[BrokerId]) {
    let at = listed.iter().position(|id| *id == MARK).unwrap_or(listed.len());
    let (in_sync, eligible) = listed.split_at(at);
    (in_sync, eligible.get(1..).unwrap_or_default())
}

impl MetadataImage {
    /// Replicas of a partition that are not in sync and have all that is committed.
    #[must_use]
    pub fn eligible(&self, topic: TopicId, partition: i32) -> &[BrokerId] {
        self.eligible.get(&(topic, partition)).map_or(&[], Vec::as_slice)
    }

    /// A setting of a topic, or the one for all.
    fn topic_setting<T: std::str::FromStr>(&self, topic: TopicId, key: &str) -> Option<T> {
        let own = self.topic_by_id(topic).map(|topic| self.topic_config(&topic.name));
        let own = own.and_then(|settings| settings.get(key)?.trim().parse().ok());
        own.or_else(|| self.cluster_config()?.get(key)?.trim().parse().ok())
    }

    /// How many replicas must be in sync for a record to be committed.
    fn least_in_sync(&self, topic: TopicId, partition: &PartitionImage) -> usize {
        let least = self.topic_setting(topic, "min.insync.replicas");
        least.unwrap_or(1).min(partition.replicas.len())
    }

    /// Whether a replica may lead that lacks records, if no other lives: they are lost then.
    pub(super) fn lets_laggards_lead(&self, topic: TopicId) -> bool {
        self.topic_setting(topic, "unclean.leader.election.enable").unwrap_or(false)
    }

    /// What a record lists when `in_sync` are in sync from now on, and `lost` are brokers that do
    /// not have any more what they had; none if nothing changes.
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
