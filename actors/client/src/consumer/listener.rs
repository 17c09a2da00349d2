//! The rebalance listener.

use std::collections::BTreeMap;

use futures_util::future::{LocalBoxFuture, ready};
use ottla_wire::base::{Offset, TopicPartition};

use super::ConsumerError;
use super::commit::{Committer, OffsetAndMetadata};
use crate::machine::fetcher::{Position, SeekTo};
use crate::machine::membership::{Identity, Partitions};

/// Callbacks for changes of the partition assignment (Kafka's `ConsumerRebalanceListener`).
///
/// Callbacks run on the consumer's thread, while the application is polling and before it gets any
/// records. The group waits for them, so keep them short.
pub trait RebalanceListener: Send {
    /// Called when partitions are newly assigned. The callback may still seek in them.
    fn assigned<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        _ = (rebalance, partitions);
        Box::pin(ready(()))
    }

    /// Called before partitions are revoked. The callback may still commit their offsets.
    fn revoked<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        _ = (rebalance, partitions);
        Box::pin(ready(()))
    }

    /// Called when partitions are lost. Another member may own them already, so their offsets
    /// cannot be committed.
    fn lost<'a>(
        &'a mut self,
        rebalance: &'a Rebalance,
        partitions: &'a Partitions,
    ) -> LocalBoxFuture<'a, ()> {
        self.revoked(rebalance, partitions)
    }
}

/// The operations available to a listener during a rebalance.
pub struct Rebalance(pub(super) Committer);

impl Rebalance {
    /// The member's identity in the generation of this rebalance.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// The offset of the next record that a poll would return, if known.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.0.shared.lock().fetcher.position(partition).map(|position| position.offset)
    }

    /// Sets the position of a partition to this offset.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek(&self, partition: &TopicPartition, to: Offset) -> Result<(), ConsumerError> {
        let moved = self.0.shared.lock().fetcher.seek(partition, Position::at(to));
        if moved { Ok(()) } else { Err(ConsumerError::NotAssigned(partition.clone())) }
    }

    /// Seeks to the beginning, to the end, or to the first record at or after a timestamp.
    ///
    /// # Errors
    /// The partition is not assigned.
    pub fn seek_to(&self, partition: &TopicPartition, to: SeekTo) -> Result<(), ConsumerError> {
        let moved = self.0.shared.lock().fetcher.seek_to(partition, to);
        if moved { Ok(()) } else { Err(ConsumerError::NotAssigned(partition.clone())) }
    }

    /// Commits the current positions of these partitions.
    ///
    /// # Errors
    /// The commit failed, or did not succeed within `default.api.timeout.ms`.
    pub async fn commit_positions(&self, partitions: &Partitions) -> Result<(), ConsumerError> {
        let mut positions = self.0.shared.lock().fetcher.positions();
        positions.retain(|partition, _| partitions.contains(partition));
        let offsets = positions.into_iter().map(|(partition, at)| (partition, at.into()));
        self.commit(&offsets.collect()).await
    }

    /// Commits offsets.
    ///
    /// # Errors
    /// The commit failed, or did not succeed within `default.api.timeout.ms`.
    pub async fn commit(
        &self,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<(), ConsumerError> {
        self.0.commit(offsets).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ClientError;
    use crate::cluster::Cluster;
    use crate::consumer::shared::Shared;
    use crate::machine::Fetcher;
    use crate::machine::fetcher::FetcherConfig;
    use crate::mock_broker::MockBroker;

    #[actix::test]
    async fn a_commit_without_a_coordinator_times_out() {
        tokio::time::pause();
        let config = MockBroker::new().config();
        let limit = config.api_timeout;
        let rebalance = Rebalance(Committer {
            topic_ids: BTreeMap::new(),
            is_former_member: false,
            shared: Shared::new(Fetcher::new(FetcherConfig::default())),
            cluster: Cluster::new(config),
            group: "billing".to_owned(),
            identity: Identity { generation: 1, member_id: "m".to_owned(), instance_id: None },
        });
        let offsets = [(TopicPartition::new("t", 0), OffsetAndMetadata::at(Offset(1)))].into();
        let commit = rebalance.commit(&offsets);
        let result = tokio::time::timeout(limit + Duration::from_secs(1), commit).await;
        assert_eq!(result, Ok(Err(ClientError::TimedOut.into())));
    }
}
