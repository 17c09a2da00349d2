//! Metrics of replica placement. Only the broker whose balancer is active has them.

use std::fmt;

use super::Page;
use crate::balancer::BalancerStatus;

impl Page<'_> {
    pub(super) fn balancer(&mut self, status: &BalancerStatus) -> fmt::Result {
        let BalancerStatus { report, violations } = status;
        self.gauges(
            "ottla_placement_violations",
            "Partitions and disks that miss a goal of placement; `ottla doctor` lists them.",
            violations.iter().map(|(kind, count)| ([("kind", *kind)], *count as i64)),
        )?;
        let moves = [("running", report.moving), ("queued", report.queued)];
        self.gauges(
            "ottla_balancer_moves",
            "Moves of replicas, by state.",
            moves.map(|(state, count)| ([("state", state)], count as i64)),
        )?;
        self.gauge(
            "ottla_balancer_alerts",
            "Obstacles that need an operator; `ottla cluster status` lists them.",
            report.obstacles.iter().filter(|it| it.is_alert).count() as i64,
        )
    }
}
