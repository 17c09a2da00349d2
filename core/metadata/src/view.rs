//! The cluster metadata as reported to clients that connect through one listener.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use uuid::Uuid;

use super::image::{MetadataImage, PartitionImage};

/// The value reported when the client did not request authorized operations.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

/// A partition as a client of one listener sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionView {
    /// Why the partition is unavailable, if it is.
    pub error: Option<ResponseError>,
    /// The leader, or -1 if there is none that the client can reach.
    pub leader: BrokerId,
    /// The replicas whose broker is unavailable or whose log directory is offline.
    pub offline_replicas: Vec<BrokerId>,
}

impl MetadataImage {
    /// How `partition`, which is `index` of `topic_id`, looks to clients of `listener`.
    #[must_use]
    pub fn partition_view(
        &self,
        topic_id: TopicId,
        index: i32,
        partition: &PartitionImage,
        listener: &str,
    ) -> PartitionView {
        let replicas = partition.replicas.iter().enumerate();
        let offline = replicas
            .filter(|(at, id)| self.is_offline(**id, partition.directories.get(*at), listener))
            .map(|(_, id)| *id)
            .collect();
        let leader = self.broker(partition.leader).filter(|b| !b.fenced);
        let leader = leader.filter(|_| self.is_online(topic_id, index, partition));
        let (error, leader) = match leader {
            None => (Some(ResponseError::LeaderNotAvailable), BrokerId(-1)),
            Some(broker) if broker.endpoint(listener).is_none() => {
                (Some(ResponseError::ListenerNotFound), BrokerId(-1))
            }
            Some(broker) => (None, broker.id),
        };
        PartitionView { error, leader, offline_replicas: offline }
    }

    /// Like Kafka's `isReplicaOffline`: the broker is fenced or lacks the listener, or the
    /// replica's directory is not among the usable ones. The nil directory id means "not assigned
    /// yet".
    fn is_offline(&self, id: BrokerId, directory: Option<&Uuid>, listener: &str) -> bool {
        let Some(broker) = self.broker(id) else { return true };
        if broker.fenced || broker.endpoint(listener).is_none() {
            return true;
        }
        let known = directory.filter(|dir| !dir.is_nil());
        known.is_some_and(|dir| !broker.log_dirs.is_empty() && !broker.log_dirs.contains(dir))
    }
}
