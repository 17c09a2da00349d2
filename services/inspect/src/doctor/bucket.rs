//! Checks the backup and the uploads of tiered storage.

use ottla_client::Admin;
use ottla_config::spelling::size_text;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::Error;
use crate::bucket::BucketStatus;

const TITLE: &str = "bucket";

/// `None` if the cluster needs no bucket, or the caller may not describe the cluster.
pub(super) async fn check(admin: &Admin, brokers: impl Iterator<Item = i32>) -> Option<Section> {
    match BucketStatus::of(admin, brokers).await {
        Ok(status) => judge(&status),
        Err(Error::Refused(_)) => None,
        Err(error) => {
            let mut section = Section::new(TITLE);
            section.summary = "not checked".to_owned();
            section.add(Severity::Note, "cluster", error.to_string(), "");
            Some(section)
        }
    }
}

fn judge(status: &BucketStatus) -> Option<Section> {
    let mut section = Section::new(TITLE);
    let Some(url) = status.url.as_deref() else {
        section.summary = "none".to_owned();
        let advice = "give every node the ottla.remote.url that it had before";
        section.add(Severity::Error, "cluster", status.error.clone()?, advice);
        return Some(section);
    };
    section.summary = format!("{url}, {}", summarize(status));
    let advice = "remove the cause; the uploads resume by themselves, and the local logs grow \
                  until then";
    if let Some(fence) = status.fence {
        let effect = if fence.refuses_records() { "refused" } else { "not backed up" };
        let what = format!("new records are {effect}, because {}", fence.cause());
        section.add(Severity::Error, url, what, fence.cure());
    } else if let Some(seconds) = status.behind_seconds {
        let cause = status.error.as_deref().unwrap_or("the uploads have not finished");
        let what = format!("changes of the last {} min cannot be restored: {cause}", seconds / 60);
        section.add(Severity::Error, url, what, advice);
    } else if let Some(error) = &status.error {
        section.add(Severity::Warning, url, format!("the uploads are incomplete: {error}"), advice);
    }
    for stall in &status.stalls {
        let severity = if stall.is_unreadable { Severity::Error } else { Severity::Warning };
        section.add(severity, url, &stall.what, &stall.advice);
    }
    if status.settings_differ {
        let what = "the brokers differ in ottla.remote.url or ottla.backup.enable";
        section.add(Severity::Error, url, what, "give all of them the same values");
    }
    Some(section)
}

fn summarize(status: &BucketStatus) -> String {
    let backup = match status.point_age_seconds {
        _ if !status.backup_enabled => "backup is off".to_owned(),
        Some(seconds) => format!("the newest restore point is {seconds} s old"),
        None => "no restore point is known".to_owned(),
    };
    let mut summary = format!("{} of logs; {backup}", size_text(status.saved_bytes));
    if status.tiered_local_bytes + status.tiered_remote_bytes > 0 {
        summary += &format!(
            "; tiered topics have {} on disk, {} in the bucket and {} to upload",
            size_text(status.tiered_local_bytes),
            size_text(status.tiered_remote_bytes),
            size_text(status.tiered_pending_bytes),
        );
    }
    summary
}

#[cfg(test)]
mod tests {
    use ottla_metadata::reports::{BackupReport, ReportedPoint};

    use super::*;

    fn severities(reports: &[BackupReport]) -> Option<Vec<Severity>> {
        let section = judge(&BucketStatus::combine(reports, 86_400_000))?;
        Some(section.findings.iter().map(|it| it.severity).collect())
    }

    #[test]
    fn a_missing_url_is_an_error_if_a_broker_needs_one() {
        let report = BackupReport { error: Some("no URL".to_owned()), ..BackupReport::default() };
        assert_eq!(severities(&[report]), Some(vec![Severity::Error]));
    }

    #[test]
    fn an_old_point_is_an_error_only_if_changes_may_be_missing() {
        let idle = BackupReport {
            url: Some("file:///backup".to_owned()),
            enabled: true,
            interval_ms: 10_000,
            lag_ms: 9_000,
            point: Some(ReportedPoint { sequence: 2, time_ms: 0, timeline: 1 }),
            ..BackupReport::default()
        };
        let failing = BackupReport { error: Some("no space".to_owned()), ..idle.clone() };
        let behind = BackupReport { lag_ms: 600_000, ..idle.clone() };
        assert_eq!(severities(&[BackupReport::default()]), None);
        assert_eq!(severities(&[idle.clone(), idle.clone()]), Some(vec![]));
        assert_eq!(severities(&[idle.clone(), failing]), Some(vec![Severity::Warning]));
        assert_eq!(severities(&[idle.clone(), behind]), Some(vec![Severity::Error]));
        assert_eq!(severities(&[idle, BackupReport::default()]), Some(vec![Severity::Error]));
    }
}
