//! Redirects consumers to a replica in their own rack (KIP-392) if `replica.selector.class` selects
//! that. Cross-rack traffic is slower and often costs money.

use ottla_log::partition::FetchRequestPartition;
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

use super::super::targets;
use crate::node::Node;

/// The suffix of the class name of Kafka's rack-aware selector.
const BY_RACK: &str = "RackAwareReplicaSelector";

/// Whether consumers may be redirected to followers.
pub(super) fn is_rack_aware(node: &Node) -> bool {
    let selector = node.settings.values().text("replica.selector.class");
    selector.is_some_and(|name| name.ends_with(BY_RACK))
}

/// The replica selector for one consumer.
pub(super) struct ReplicaSelector<'a> {
    me: BrokerId,
    image: &'a MetadataImage,
    /// The consumer's rack.
    rack: &'a str,
}

impl<'a> ReplicaSelector<'a> {
    /// Returns `None` if there is nothing to select: rack awareness is off, or the consumer sent no
    /// rack.
    pub(super) fn for_rack(node: &Node, image: &'a MetadataImage, rack: &'a str) -> Option<Self> {
        (!rack.is_empty() && is_rack_aware(node)).then_some(Self {
            me: node.broker_id,
            image,
            rack,
        })
    }

    /// The preferred read replica for a partition, if it is not this broker.
    pub(super) fn replica(&self, requested: &FetchRequestPartition) -> Option<BrokerId> {
        let at = targets::by_ref(self.image, &requested.topic, requested.partition).ok()?.partition;
        let partition = self.image.partition(&at.topic, at.partition)?;
        let is_near = |id: &BrokerId| {
            let broker = self.image.broker(*id);
            broker.is_some_and(|it| it.is_active() && it.rack.as_deref() == Some(self.rack))
        };
        // Only the leader redirects: a consumer that was sent to a follower stays there.
        if partition.leader != self.me || is_near(&self.me) {
            return None;
        }
        let near: Vec<BrokerId> = partition.isr.iter().copied().filter(is_near).collect();
        // Spread the partitions over the replicas in that rack.
        let turn = usize::try_from(at.partition).unwrap_or(0).checked_rem(near.len())?;
        near.get(turn).copied()
    }
}
