//! Finds partition leaders in the node's metadata image.

use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_client::brokers::AtLeader;
use ottla_log::partition::PartitionError;
use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use tokio::sync::Notify;

use crate::engine::EngineError;

/// Identifies a partition by topic id, so that a recreated topic is a different one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PartitionId {
    pub(super) topic_id: TopicId,
    pub(super) index: i32,
}

/// A partition's leader in one leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) broker: BrokerId,
    pub(super) epoch: LeaderEpoch,
    /// Whether the leader is this node.
    pub(super) is_local: bool,
}

/// A partition and its leader: the destination of a request.
#[derive(Clone, Debug)]
pub(in crate::engine) struct Target {
    pub(super) partition: TopicPartition,
    pub(super) id: PartitionId,
    pub(super) leader: Leader,
}

impl Target {
    pub(super) fn broker(&self) -> BrokerId {
        self.leader.broker
    }

    pub(super) fn at_leader(&self) -> AtLeader {
        let Leader { broker, epoch, .. } = self.leader;
        AtLeader { partition: self.partition.clone(), topic_id: self.id.topic_id, broker, epoch }
    }

    /// The error for a leader that did not respond in time.
    pub(super) fn timed_out(&self) -> EngineError {
        let (broker, partition) = (self.leader.broker, &self.partition);
        let message =
            format!("broker {broker}, the leader of {partition}, did not respond in time");
        EngineError::Refused { code: ResponseError::RequestTimedOut, message: Some(message) }
    }
}

/// A view of the metadata image.
#[derive(Clone)]
pub(super) struct Leaders {
    pub(super) local: BrokerId,
    image: Arc<ArcSwap<MetadataImage>>,
    changes: Arc<Notify>,
}

impl Leaders {
    pub(super) fn new(local: BrokerId, image: Arc<ArcSwap<MetadataImage>>) -> Self {
        Self { local, image, changes: Arc::default() }
    }

    pub(super) fn id_of(&self, partition: &TopicPartition) -> Result<PartitionId, PartitionError> {
        let (image, index) = (self.image.load(), partition.partition);
        let topic = image.topic(&partition.topic);
        let exists = |count| usize::try_from(index).is_ok_and(|index| index < count);
        let topic = topic.filter(|topic| exists(topic.partitions.len()));
        Ok(PartitionId { topic_id: topic.ok_or(PartitionError::UnknownPartition)?.id, index })
    }

    /// Returns a partition's leader; `None` while it has none.
    pub(super) fn of(&self, id: PartitionId) -> Result<Option<Leader>, PartitionError> {
        let image = self.image.load();
        let found = image
            .topic_by_id(id.topic_id)
            .and_then(|topic| topic.partitions.get(usize::try_from(id.index).ok()?))
            .ok_or(PartitionError::UnknownPartition)?;
        let (broker, epoch) = (found.leader, found.leader_epoch);
        Ok(found.has_leader().then_some(Leader { broker, epoch, is_local: broker == self.local }))
    }

    /// Like [`Self::of`], for a partition given by name.
    pub(super) fn target(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<Target>, PartitionError> {
        let id = self.id_of(partition)?;
        Ok(self.of(id)?.map(|leader| Target { partition: partition.clone(), id, leader }))
    }

    /// Waits until the partition's leader is no longer `known`, or the partition is deleted.
    pub(super) async fn changed(&self, id: PartitionId, known: Option<Leader>) {
        loop {
            let changes = self.changes.notified();
            if self.of(id) != Ok(known) {
                return;
            }
            changes.await;
        }
    }

    /// Makes every task in [`Self::changed`] check the image again.
    pub(super) fn notify_changed(&self) {
        self.changes.notify_waiters();
    }
}
