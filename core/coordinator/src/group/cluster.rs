//! What the group coordinator reads of the cluster metadata.

use std::fmt;
use std::sync::Arc;

use ottla_wire::base::{TopicId, TopicName};

/// An existing topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic id.
    pub id: TopicId,
    /// The topic name.
    pub name: TopicName,
    /// The number of partitions.
    pub partitions: i32,
}

/// The newest metadata, which may change between two calls.
pub trait Cluster: Send + Sync {
    /// A number that changes whenever topics, settings or ACLs do.
    fn version(&self) -> i64;

    /// The topic with this name, unless it is being recovered from the backup.
    fn topic(&self, name: &str) -> Option<Topic>;

    /// The topic with this id, even if it is being recovered.
    fn topic_by_id(&self, id: TopicId) -> Option<Topic>;

    /// The sorted names of all topics. Groups keep the list, so it should be shared, and stay the
    /// same allocation until a topic is created or deleted.
    fn topic_names(&self) -> Arc<[TopicName]>;

    /// The group's setting `name`, or else the broker's `group.<name>` if that is set explicitly.
    fn setting(&self, group: &str, name: &str) -> Option<i64>;

    /// Like [`Self::setting`], for a list.
    fn list_setting(&self, group: &str, name: &str) -> Vec<String>;

    /// Whether the log of a partition may still reach back to `offset`. A first call may say so
    /// only because it does not know better yet.
    fn is_within_log(&self, topic: &str, partition: i32, offset: i64) -> bool;
}

impl fmt::Debug for dyn Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cluster({})", self.version())
    }
}

/// A cluster without topics or settings.
pub(super) struct EmptyCluster;

impl Cluster for EmptyCluster {
    fn version(&self) -> i64 {
        0
    }

    fn topic(&self, _: &str) -> Option<Topic> {
        None
    }

    fn topic_by_id(&self, _: TopicId) -> Option<Topic> {
        None
    }

    fn topic_names(&self) -> Arc<[TopicName]> {
        Arc::default()
    }

    fn setting(&self, _: &str, _: &str) -> Option<i64> {
        None
    }

    fn list_setting(&self, _: &str, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn is_within_log(&self, _: &str, _: i32, _: i64) -> bool {
        false
    }
}
