//! What a broker finds wrong with itself, and the state of its logs. All of it travels as JSON.

use ottla_wire::base::Offset;
use serde::{Deserialize, Serialize};

use crate::LogExtent;

/// A request that each broker answers for itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthRequest {
    /// The response is a list of [`ReportedProblem`]s.
    Problems {
        /// Whether to ask each led log and to list the log directories too, which takes longer.
        is_thorough: bool,
    },
    /// The response has a [`ReportedLog`] for each topic and partition, or null.
    Logs(Vec<(String, i32)>),
    /// The response has a [`ReportedSpace`] for each partition, or null.
    Space {
        /// The topic.
        topic: String,
        /// The partitions, each with the log start offset that a trim would give it.
        starts: Vec<(i32, Offset)>,
    },
    /// The response is a [`HiddenReport`](super::HiddenReport).
    HiddenTopics,
    /// The response lists those of the names that the client may not describe.
    HiddenAmong {
        /// Whether they name groups, and not topics.
        are_groups: bool,
        /// The names, which need not exist.
        names: Vec<String>,
    },
}

impl HealthRequest {
    /// The tagged field of DescribeCluster that carries the request and its response.
    pub const TAG: i32 = 1_090;
    /// The most partitions or names in one request.
    pub const MAX_PARTITIONS: usize = 1_000;
}

/// How much a problem matters, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemSeverity {
    /// It may be intended.
    Note,
    /// It needs an operator, but clients are served.
    Warning,
    /// Producers are refused.
    Error,
}

impl ProblemSeverity {
    /// The name in metrics and output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// The subject of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// The cluster does not own its bucket, or the uploads have stopped.
    Bucket,
    /// A log lacks records that the backup had.
    LostRecords,
    /// A log directory rejects records.
    DiskFull,
    /// A queue is near the limit of what it keeps beyond the retention, or has reached it.
    QueueFull,
    /// Groups, transactional ids, ACLs or queues are near their memory budget, or have reached it.
    MemoryFull,
    /// The broker does not serve partitions that it leads.
    NotServing,
    /// A move, a mirror or a recovery waits for disk space.
    CopyPaused,
    /// A log was set aside.
    SetAside,
    /// The broker receives no new replicas.
    Cordoned,
    /// The broker has no replicas, although others have.
    Idle,
    /// A kind of a later release.
    #[serde(other)]
    Other,
}

impl ProblemKind {
    /// The name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Bucket => "bucket",
            Self::LostRecords => "lost_records",
            Self::DiskFull => "disk_full",
            Self::QueueFull => "queue_full",
            Self::MemoryFull => "memory_full",
            Self::NotServing => "not_serving",
            Self::CopyPaused => "copy_paused",
            Self::SetAside => "set_aside",
            Self::Cordoned => "cordoned",
            Self::Idle => "idle",
            Self::Other => "other",
        }
    }
}

/// An entry in the list of problems that `doctor`, `cluster status`, `top` and the metrics share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReportedProblem {
    /// How much it matters.
    pub severity: ProblemSeverity,
    /// Its subject.
    pub kind: ProblemKind,
    /// The affected broker or partition, or `cluster`.
    pub place: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub advice: String,
}

/// One replica's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedLog {
    /// Its offsets and newest leader epochs.
    pub extent: LogExtent,
    /// Whether it is tiered, so that each replica chooses its local start offset.
    pub is_tiered: bool,
    /// Whether it is compacted, so that a replica may never have seen the start of an epoch.
    pub is_compacted: bool,
}

/// What a trim would free in one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedSpace {
    /// The size of the segments that would be deleted.
    pub freed_bytes: u64,
    /// The next log start offset that frees another segment, and the size of that segment.
    pub next: Option<(Offset, u64)>,
    /// Whether the replica's log directory rejects records.
    pub is_disk_full: bool,
}
