//! The topics that Metadata omits for a client. The report travels as JSON.

use serde::{Deserialize, Serialize};

/// The topics that the client may not describe. It needs Describe on the cluster, to which
/// DescribeLogDirs shows their names too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HiddenReport {
    /// Whether the broker checks ACLs at all.
    pub has_authorizer: bool,
    /// The topics, in no particular order.
    pub topics: Vec<HiddenTopic>,
}

/// A topic that the client may not describe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HiddenTopic {
    /// Its name, so that the client can keep it out of what it prints.
    pub name: String,
    /// Its `min.insync.replicas`.
    pub min_isr: usize,
    /// Its partitions, by index. There are none while it is recovered from the backup, because no
    /// client sees them then.
    pub partitions: Vec<HiddenPartition>,
}

/// The replicas of a partition of a [`HiddenTopic`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HiddenPartition {
    /// The leader, or -1.
    pub leader: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// All replicas, including those that a reassignment is adding or removing.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<i32>,
    /// The replicas that it is removing.
    pub removing: Vec<i32>,
}

impl HiddenPartition {
    /// The number of replicas, without those that a reassignment is adding.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }
}
