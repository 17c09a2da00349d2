//! Checks the log cleaner of a running broker.

use std::time::Duration;

use kafka_protocol::messages::DescribeLogDirsRequest;
use ottla_client::{Admin, Route};
use ottla_config::spelling::size_text;
use ottla_log::storage::check::Severity;
use ottla_metadata::reports::CleanerReport;
use ottla_wire::base::BrokerId;

use super::report::Section;

/// A cleaner that has work and makes no progress for this long is reported.
const STALLED: Duration = Duration::from_secs(5 * 60);

/// Reports a cleaner that is paused, stalled or unable to clean a partition. Kafka and older
/// brokers send no report.
pub(super) async fn check(admin: &Admin, broker: BrokerId, place: &str, section: &mut Section) {
    let request = DescribeLogDirsRequest::default()
        .with_topics(Some(Vec::new()))
        .with_unknown_tagged_field(CleanerReport::TAG, bytes::Bytes::new());
    let Ok(response) = admin.ask(Route::Broker(broker), request).await else { return };
    let field = response.unknown_tagged_fields.get(&CleanerReport::TAG);
    if let Some(report) = field.and_then(|bytes| CleanerReport::decode(bytes).ok()) {
        judge(&report, place, section);
    }
}

fn judge(report: &CleanerReport, place: &str, section: &mut Section) {
    for it in &report.uncleanable {
        let what = format!("cannot be compacted, so it keeps growing: {}", it.reason);
        let advice = format!(
            "on that broker, `ottla doctor --data {}` finds corrupt segments and a full disk; \
             replace a corrupt replica by reassigning the partition to its other replicas only, \
             and then back. The cleaner tries again within an hour, and after a restart",
            it.log_dir
        );
        section.add(Severity::Error, format!("{place} {}", it.partition), what, advice);
    }
    if report.unlisted > 0 {
        let what = format!("cannot compact {} more partitions", report.unlisted);
        section.add(Severity::Error, place, what, "its log names them");
    }
    if let Some(why) = &report.paused {
        let advice = "compacted topics, including the internal ones, grow meanwhile: check \
             log.cleaner.enable, log.cleaner.threads and `ottla features describe`";
        section.add(Severity::Warning, place, format!("its log cleaner is paused: {why}"), advice);
    } else if report.stalled_for > STALLED {
        let (minutes, due) = (report.stalled_for.as_secs() / 60, size_text(report.backlog_bytes));
        let on = match report.current.is_empty() {
            true => String::new(),
            false => format!(" on {}", report.current.join(", ")),
        };
        let what =
            format!("its log cleaner has made no progress{on} for {minutes} min, with {due} due");
        let advice = "check its disk and `ottla logs`; restarting the broker restarts the pass";
        section.add(Severity::Error, place, what, advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cleaner_is_stuck_only_after_a_long_time_without_progress() {
        let findings = |seconds, paused: Option<&str>| {
            let report = CleanerReport {
                stalled_for: Duration::from_secs(seconds),
                paused: paused.map(str::to_owned),
                current: vec!["t-0".to_owned()],
                ..CleanerReport::default()
            };
            let mut section = Section::default();
            judge(&report, "broker 1", &mut section);
            section.findings.into_iter().map(|it| (it.severity, it.what)).collect::<Vec<_>>()
        };
        assert_eq!(findings(10, None), []);
        let stalled = "its log cleaner has made no progress on t-0 for 10 min, with 0 B due";
        assert_eq!(findings(600, None), [(Severity::Error, stalled.to_owned())]);
        let paused = "its log cleaner is paused: disabled";
        assert_eq!(findings(600, Some("disabled")), [(Severity::Warning, paused.to_owned())]);
    }
}
