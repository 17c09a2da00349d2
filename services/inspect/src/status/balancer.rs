//! The balancer's part of a cluster's status.

use ottla_client::{Admin, Route};
use ottla_metadata::reports::BalancerReport;
use serde::Serialize;
use utoipa::ToSchema;

/// What the balancer is doing.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct BalancerStatus {
    /// `off`, `heal` or `balance`.
    pub mode: String,
    /// The number of moves in progress.
    pub moving: usize,
    /// The first 200 of them.
    pub moves: Vec<BalancerMove>,
    /// The number of planned moves that wait for their turn.
    pub queued: usize,
    /// What prevents moves, in words.
    pub obstacles: Vec<String>,
}

/// A move of a replica between brokers or log directories.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BalancerMove {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The old brokers, or `broker:directory`.
    pub from: String,
    /// The new brokers, or `broker:directory`.
    pub to: String,
    /// Why the balancer has started it, or `requested`.
    pub reason: String,
    /// The size of the new copy.
    pub copied_bytes: Option<u64>,
    /// The size of the partition.
    pub bytes: Option<u64>,
}

/// Returns `None` if the cluster has no balancer, or it cannot be reached.
pub(super) async fn fetch(admin: &Admin, route: Route) -> Option<BalancerStatus> {
    let report: BalancerReport =
        admin.operation(route, BalancerReport::TAG, &()).await.ok()?.ok()?;
    let moves = report.moves.into_iter().map(|it| BalancerMove {
        topic: it.topic,
        partition: it.partition,
        from: it.from,
        to: it.to,
        reason: it.reason,
        copied_bytes: it.copied_bytes,
        bytes: it.bytes,
    });
    Some(BalancerStatus {
        mode: report.mode,
        moving: report.moving,
        moves: moves.collect(),
        queued: report.queued,
        obstacles: report.obstacles.into_iter().map(|it| it.text).collect(),
    })
}
