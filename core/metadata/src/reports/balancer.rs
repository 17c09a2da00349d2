//! What the balancer is doing. The report travels as JSON.

use serde::{Deserialize, Serialize};

/// The result of the balancer's last round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerReport {
    /// The effective `ottla.balancer.mode`.
    pub mode: String,
    /// The number of moves in progress, including an operator's.
    pub moving: usize,
    /// The first [`Self::MAX_LISTED`] of them.
    pub moves: Vec<ReportedMove>,
    /// The number of planned moves that wait for their turn, or else of new preferred leaders.
    pub queued: usize,
    /// What prevents moves.
    pub obstacles: Vec<ReportedObstacle>,
}

impl BalancerReport {
    /// The tagged field of DescribeCluster that carries the report. In the request, it is `null`.
    pub const TAG: i32 = 1_070;
    /// The maximum number of listed moves.
    pub const MAX_LISTED: usize = 200;
}

/// A move in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedMove {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The brokers that lose their replicas, or `broker:directory`.
    pub from: String,
    /// The brokers that get replicas, or `broker:directory`.
    pub to: String,
    /// Why the balancer has started it, or `requested`.
    pub reason: String,
    /// The size of the new copy, if it is known.
    pub copied_bytes: Option<u64>,
    /// The size of the partition, if it is known.
    pub bytes: Option<u64>,
}

/// Something that prevents moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedObstacle {
    /// What it is, and what ends it.
    pub text: String,
    /// Whether an operator should be alerted.
    pub is_alert: bool,
}
