//! Reports the moves in progress, and what keeps the balancer from making others.

use kafka_protocol::error::ResponseError;
use ottla_client::{Admin, Route};
use ottla_log::storage::check::Severity;
use ottla_metadata::reports::{BalancerReport, ReportedMove};

use super::report::Section;

/// The maximum number of listed moves.
const MAX_LISTED: usize = 10;

/// Returns a section unless the balancer is idle.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let mut section = Section::new("balancer");
    let report: BalancerReport = match admin.operation(Route::Any, BalancerReport::TAG, &()).await {
        Ok(Ok(report)) => report,
        Ok(Err(refusal)) if refusal.error == ResponseError::BrokerNotAvailable => {
            section.summary = "state unknown".to_owned();
            section.add(Severity::Note, "cluster", refusal.to_string(), "");
            return Some(section);
        }
        // Kafka has no balancer, and other checks report the other errors.
        _ => return None,
    };
    let BalancerReport { mode, moving, moves, queued, obstacles } = report;
    section.summary = format!("mode {mode}, {moving} moving, {queued} queued");
    for obstacle in obstacles {
        let severity = if obstacle.is_alert { Severity::Warning } else { Severity::Note };
        section.add(severity, "cluster", obstacle.text, "");
    }
    for it in moves.into_iter().take(MAX_LISTED) {
        let ReportedMove { topic, partition, from, to, reason, copied_bytes, bytes } = it;
        let progress = copied_bytes.zip(bytes);
        let progress = progress.map(|(copied, all)| format!(": {copied} of {all} bytes copied"));
        let what =
            format!("is moving from {from} to {to} ({reason}){}", progress.unwrap_or_default());
        section.add(Severity::Note, format!("{topic}-{partition}"), what, "");
    }
    (!section.findings.is_empty()).then_some(section)
}
