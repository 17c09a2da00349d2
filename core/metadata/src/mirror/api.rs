//! The admin requests about mirrors and their responses, which travel as JSON.

use serde::{Deserialize, Serialize};

use super::{
    AdoptRequest, ClientSettings, CutOver, Difference, MirrorOptions, MirrorState, NameFilter,
    TopicState,
};

/// A request to the broker that clients know as the controller. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorRequest {
    /// Creates a mirror and its topics. The response is a [`MirrorPlan`].
    Create {
        /// The mirror's name.
        name: String,
        /// What to copy.
        options: MirrorOptions,
        /// How to connect.
        client_settings: ClientSettings,
        /// What to do with ACLs that cover local topics.
        #[serde(default)]
        acl_choice: AclChoice,
        /// Only makes the plan. Its errors then do not fail the request.
        dry_run: bool,
    },
    /// Creates a mirror that takes over local topics.
    Adopt(Box<AdoptRequest>),
    /// The response is a list of [`MirrorStatus`].
    Describe {
        /// One mirror, or all.
        name: Option<String>,
    },
    /// Changes a mirror. The response is null.
    Update {
        /// The mirror's name.
        name: String,
        /// What to change.
        update: MirrorUpdate,
    },
    /// Makes topics writable if all of them have caught up with an idle source, and otherwise
    /// changes nothing. The response is a [`Promotion`].
    Promote {
        /// The mirror's name.
        name: String,
        /// Regular expressions for the topics; empty for the whole mirror.
        topics: Vec<String>,
        /// The obstacles to override, by [name](Difference::is_named_in). The commands of earlier
        /// releases send no list, and get an error instead of an obstacle that cannot pass.
        ignore: Option<Vec<String>>,
    },
    /// The dry run of `Promote`. As a field of that, earlier releases would ignore it.
    CheckPromotion {
        /// The mirror's name.
        name: String,
        /// Regular expressions for the topics; empty for the whole mirror.
        topics: Vec<String>,
        /// The obstacles to override.
        ignore: Vec<String>,
    },
    /// Like `Describe`, but reads the source first.
    Compare {
        /// The mirror's name.
        name: String,
    },
    /// Makes topics writable as they are. The response is a [`Promotion`].
    Failover {
        /// The mirror's name.
        name: String,
        /// Regular expressions for the topics; empty for the whole mirror.
        topics: Vec<String>,
    },
    /// Fails over the remaining topics and removes the mirror. The response is a [`Promotion`].
    Delete {
        /// The mirror's name.
        name: String,
    },
    /// Has a broker truncate its replicas of a topic that is being adopted. Only brokers send it.
    /// The response is a list of [`TruncatedReplica`](super::TruncatedReplica).
    Truncate {
        /// The topic's name.
        topic: String,
    },
    /// Asks any broker about the partitions that it fetches. Only brokers send it. The response is
    /// a list of [`PartitionProgress`].
    Progress {
        /// The mirror's name.
        name: String,
    },
}

impl MirrorRequest {
    /// The tagged field of DescribeCluster that holds the request, and the response.
    pub const TAG: i32 = 1040;
}

/// How a new mirror gets past each [`AclObstacle`]. By default it does not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclChoice {
    /// The local topics whose rights may change, as `acls:TOPIC`, or `acls` for all.
    pub ignore: Vec<String>,
    /// Whether the ACLs that cover other local topics are copied for the mirrored topics only.
    pub narrow: bool,
}

/// An ACL of the source that would change the rights to local topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclObstacle {
    /// The ACL, in words.
    pub acl: String,
    /// The first of those topics, as far as the caller may describe them.
    pub topics: Vec<String>,
    /// The number of all.
    pub topic_count: usize,
}

impl AclObstacle {
    /// The ways past such obstacles.
    pub const ADVICE: &str = "--narrow-acls copies such ACLs for the mirrored topics only; \
                              --ignore acls, or acls:TOPIC, lets them change the local rights";
}

/// A change of a mirror; `None` means unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorUpdate {
    /// Pauses or resumes it. Resuming also tries its stopped topics again.
    pub paused: Option<bool>,
    /// Other addresses of the same cluster. The client settings must be given again with them.
    pub from: Option<String>,
    /// Replaces all client settings.
    pub client_settings: Option<ClientSettings>,
    /// Bytes per second; 0 removes the throttle.
    pub throttle: Option<u64>,
    /// Selects the topics to add from now on.
    pub topics: Option<NameFilter>,
    /// Selects the groups whose offsets are copied from now on.
    pub groups: Option<NameFilter>,
    /// Whether ACLs are copied from now on.
    pub acls: Option<bool>,
    /// The replication factor of later copies; 0 for the source's.
    pub replication_factor: Option<i16>,
    /// The names of topics to copy on with, although they lack records or tombstones, or were
    /// deleted after their promotion.
    pub resumed_topics: Vec<String>,
}

/// What a new mirror copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorPlan {
    /// The cluster id of the source.
    pub source_cluster_id: String,
    /// The topics that are copied.
    pub topics: Vec<PlannedTopic>,
    /// The topics that are not.
    pub skipped: Vec<SkippedTopic>,
    /// The groups whose offsets are copied.
    pub groups: Vec<String>,
    /// The number of ACLs that are copied.
    pub acls: usize,
    /// The ACLs that prevent the creation. A broker of an earlier release does not look for them.
    pub acl_obstacles: Option<Vec<AclObstacle>>,
    /// Sentences about what else is not copied.
    pub notes: Vec<String>,
}

/// A topic that a new mirror copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedTopic {
    /// Its name.
    pub name: String,
    /// Its partition count.
    pub partitions: usize,
    /// Its replication factor in this cluster.
    pub replication_factor: i16,
    /// Whether it has the same topic id in both clusters.
    pub keeps_id: bool,
    /// The size of one replica of all partitions, if the source tells it.
    pub bytes: Option<u64>,
    /// The names of the source's settings that are not copied.
    pub skipped_settings: Vec<String>,
}

/// A topic of the source that is not copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SkippedTopic {
    /// Its name.
    pub name: String,
    /// Why it is not copied.
    pub reason: String,
    /// Whether it should be: it is selected, and not internal.
    pub is_error: bool,
}

/// A mirror and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorStatus {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: MirrorState,
    /// What it copies.
    pub options: MirrorOptions,
    /// The cluster id of the source.
    pub source_cluster_id: String,
    /// What failed in the last poll of the source.
    pub errors: Vec<String>,
    /// The selected topics that cannot be copied.
    pub skipped: Vec<SkippedTopic>,
    /// The groups that have offsets in its topics at the source.
    pub groups: Vec<String>,
    /// How long ago the group offsets that were applied last were read from the source.
    pub group_offsets_age_ms: Option<u64>,
    /// Its topics, by name.
    pub topics: Vec<TopicStatus>,
    /// How it differs from its source; see [`Self::all_differences`].
    pub differences: Option<Vec<Difference>>,
}

/// A topic of a mirror and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: TopicState,
    /// Why it is stopped; or while it is copied, the first records that it has missed.
    pub reason: Option<String>,
    /// Where its copy ended.
    pub cut_over: Option<CutOver>,
    /// All its partitions. After a promotion, their lag is what only the source has.
    pub partitions: Vec<PartitionProgress>,
}

/// How far a partition is copied. `None` means unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionProgress {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The high watermark of the source, as last seen.
    pub source_end: Option<i64>,
    /// The offset up to which it is copied.
    pub local_end: Option<i64>,
    /// How far the copy is behind in time; 0 if it has caught up.
    pub lag_ms: Option<u64>,
    /// Why it makes no progress at present.
    pub error: Option<String>,
}

impl PartitionProgress {
    /// How many offsets the copy is behind.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        Some(self.source_end?.saturating_sub(self.local_end?).max(0).unsigned_abs())
    }
}

/// The outcome of one attempt to make topics writable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promotion {
    /// Sentences about what prevents it. If there is none, the topics are writable.
    pub waiting_for: Vec<String>,
    /// The chosen topics that are promoted, now or earlier.
    pub topics: Vec<PromotedTopic>,
    /// Sentences about what the operator should check, such as groups that still use the source.
    pub warnings: Vec<String>,
    /// How the chosen topics differ from their source.
    pub differences: Vec<Difference>,
    /// After a failover, where the groups continue. They may repeat what follows.
    pub positions: Vec<GroupPosition>,
}

/// Where a group continues in a partition of this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    /// The group's id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The next offset that it reads; `None` if none is known to be copied.
    pub offset: Option<i64>,
}

/// A topic that has become writable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotedTopic {
    /// Its name.
    pub name: String,
    /// Where its copy ended.
    pub cut_over: CutOver,
}
