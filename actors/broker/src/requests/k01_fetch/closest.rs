//! Sends consumers to a replica in their own rack (KIP-392), where `replica.selector.class` asks
//! for that: traffic between the rooms of a data centre is slower, and often costs money.

use ottla_log::partition::FetchRequestPartition;
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

use super::super::targets;
use crate::node::Node;

/// Kafka's selector by racks, by the end of its name.
const BY_RACK: &str = "RackAwareReplicaSelector";

/// Whether consumers may be sent to other replicas than the leader.
pub(super) fn may_differ(node: &Node) -> bool {
    let selector = node.settings.values().text("replica.selector.class");
    selector.is_some_and(|name| name.ends_with(BY_RACK))
}

/// The choice of replicas for one consumer.
pub(super) struct Closest<'a> {
    me: BrokerId,
    image: &'a MetadataImage,
    /// That of the consumer.
    rack: &'a str,
}

impl<'a> Closest<'a> {
    /// None if there is nothing to choose: consumers read from leaders, or say no rack.
    pub(super) fn to(node: &Node, image: &'a MetadataImage, rack: &'a str) -> Option<Self> {
        (!rack.is_empty() && may_differ(node)).then_some(Self { me: node.broker_id, image, rack })
    }

    /// The replica that the consumer should read a partition from, if it is not here.
    pub(super) fn replica(&self, asked: &FetchRequestPartition) -> Option<BrokerId> {
        let at = targets::by_ref(self.image, &asked.topic, asked.partition).ok()?.partition;
        let partition = self.image.partition(&at.topic, at.partition)?;
        let is_near = |id: &BrokerId| {
            let broker = self.image.broker(*id);
            broker.is_some_and(|it| it.is_active() && it.rack.as_deref() == Some(self.rack))
        };
        // who was sent to a copy stays there
        if partition.leader != self.me || is_near(&self.me) {
            return None;
        }
        let near: Vec<BrokerId> = partition.isr.iter().copied().filter(is_near).collect();
        // several of them share the partitions
        let turn = usize::try_from(at.partition).unwrap_or(0).checked_rem(near.len())?;
        near.get(turn).copied()
    }
}
