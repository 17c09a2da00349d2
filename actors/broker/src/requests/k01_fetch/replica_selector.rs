//! Redirects consumers to a replica in their own rack (KIP-392) if `replica.selector.class` selects
//! that. Cross-rack traffic is slower and often costs money.

use ottla_log::partition::FetchRequestPartition;
use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, TopicPartition};

use super::super::targets;
use crate::node::Node;
use crate::partition::FindReadReplicas;

/// The replica selector for one consumer.
pub(super) struct ReplicaSelector<'a> {
    node: &'a Node,
    image: &'a MetadataImage,
    /// The consumer's rack.
    rack: &'a str,
}

impl<'a> ReplicaSelector<'a> {
    /// Returns `None` if there is nothing to select: rack awareness is off, or the consumer sent no
    /// rack.
    pub(super) fn for_rack(
        node: &'a Node,
        image: &'a MetadataImage,
        rack: &'a str,
    ) -> Option<Self> {
        (!rack.is_empty() && node.is_rack_aware).then_some(Self { node, image, rack })
    }

    /// The preferred read replica of each partition, where it is not this broker: an in-sync
    /// follower in the consumer's rack whose log contains the fetch offset.
    pub(super) async fn select(&self, all: &[FetchRequestPartition]) -> Vec<Option<BrokerId>> {
        let (ports, replies) = targets::gather(all.len());
        for (requested, reply) in all.iter().zip(ports) {
            let target = targets::by_ref(self.image, &requested.topic, requested.partition);
            if target.as_ref().is_ok_and(|target| self.may_redirect(&target.partition)) {
                let find = FindReadReplicas { offset: requested.fetch_offset, reply };
                targets::deliver(self.node, &target, find);
            } else {
                reply.send(Ok(Vec::new()));
            }
        }
        let mut replies = replies.await.unwrap_or_default().into_iter();
        let choose = |requested: &FetchRequestPartition| {
            let mut near = replies.next()?.ok()?;
            near.retain(|id| self.is_near(*id));
            // Spread the partitions over the replicas in that rack.
            let turn = usize::try_from(requested.partition).unwrap_or(0).checked_rem(near.len())?;
            near.get(turn).copied()
        };
        all.iter().map(choose).collect()
    }

    /// Only the leader redirects: a consumer that was sent to a follower stays there.
    fn may_redirect(&self, partition: &TopicPartition) -> bool {
        let me = self.node.broker_id;
        self.image.partition(&partition.topic, partition.partition).is_some_and(|partition| {
            partition.leader == me
                && !self.is_near(me)
                && partition.isr.iter().any(|id| self.is_near(*id))
        })
    }

    fn is_near(&self, id: BrokerId) -> bool {
        let broker = self.image.broker(id);
        broker.is_some_and(|it| it.is_active() && it.rack.as_deref() == Some(self.rack))
    }
}
