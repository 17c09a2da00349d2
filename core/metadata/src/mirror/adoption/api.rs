//! The admin requests that adopt topics, and their responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::mirror::{AclChoice, ClientSettings, MirrorOptions, SkippedTopic};

/// One of the requests that create a mirror with the local topics that its source has too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptRequest {
    /// The mirror's name.
    pub name: String,
    /// What to copy.
    pub options: MirrorOptions,
    /// How to connect.
    pub client_settings: ClientSettings,
    /// What to do with ACLs that cover local topics.
    #[serde(default)]
    pub acl_choice: AclChoice,
    /// What to do.
    pub action: AdoptAction,
}

/// What an [`AdoptRequest`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdoptAction {
    /// Compares the topics that both clusters have. The response is an [`AdoptionPlan`].
    Compare {
        /// The name from which to continue; empty at first.
        from: String,
    },
    /// Creates the mirror with the other topics. The response is a `MirrorPlan`.
    Create {
        /// Only makes the plan.
        dry_run: bool,
    },
    /// Compares these topics again and begins their adoption, unless more of their records exist
    /// only here than the given number. The response is an [`AdoptionPlan`].
    Begin(BTreeMap<String, i64>),
}

/// As many compared topics as one request has had time for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdoptionPlan {
    /// The topics that share the source's history.
    pub topics: Vec<AdoptedTopic>,
    /// The topics that cannot be adopted.
    pub refused: Vec<SkippedTopic>,
    /// The selected topics that the source does not have.
    pub only_here: Vec<String>,
    /// The first name that remains to be compared.
    pub next: Option<String>,
}

/// A local topic that becomes a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdoptedTopic {
    /// Its name.
    pub name: String,
    /// Its local partitions.
    pub partitions: Vec<AdoptedPartition>,
    /// The topic that gets the records which only this cluster has, if there are any.
    pub saved_as: String,
    /// Sentences about what else happens to it.
    pub notes: Vec<String>,
}

impl AdoptedTopic {
    /// The number of records that only this cluster has, at most.
    #[must_use]
    pub fn only_here(&self) -> i64 {
        self.partitions.iter().map(|it| it.only_here).sum()
    }
}

/// A local partition compared with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdoptedPartition {
    /// Its index.
    pub partition: i32,
    /// The offset below which both have the same batches.
    pub common_end: i64,
    /// The local high watermark.
    pub local_end: i64,
    /// The source's high watermark.
    pub source_end: i64,
    /// The number of records that only this cluster has, or has committed.
    pub only_here: i64,
    /// The offset of the first of them.
    pub first_only_here: Option<i64>,
    /// Whether they were too many to read, so that `only_here` is an upper bound.
    pub is_estimate: bool,
}

/// A replica that has handled the truncation of an adopted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TruncatedReplica {
    /// The partition's index.
    pub partition: i32,
    /// The partition's leader epoch at that time.
    pub leader_epoch: i32,
    /// Whether it has kept its tail, because compaction may have removed records in favour of it.
    pub is_compacted: bool,
}
