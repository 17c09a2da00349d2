//! Checks the connectors that run in the brokers, by the reports in their status topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::Admin;
use ottla_log::storage::check::Severity;
use serde_json::Value;

use super::replay::replay;
use super::report::Section;

const TOPIC: &str = "__connect-status";

/// `None` if there are no connectors, or their reports cannot be read.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let reports = latest_reports(admin).await.filter(|it| !it.is_empty())?;
    let mut section = Section::new("connector tasks");
    section.summary = reports.len().to_string();
    for (key, report) in reports {
        let report: Value = serde_json::from_slice(&report).unwrap_or_default();
        let (severity, state, cause) = match report["state"].as_str() {
            Some("FAILED") => (Severity::Error, "has failed", "trace"),
            Some("RESTARTING") => (Severity::Warning, "is retrying", "trace"),
            _ => (Severity::Warning, "warns", "warning"),
        };
        if let Some(cause) = report[cause].as_str() {
            let task = String::from_utf8_lossy(&key).replacen("status-task-", "task ", 1);
            let [place, what] =
                [task, format!("{state}: {cause}")].map(|it| it.replace(char::is_control, " "));
            section.add(severity, place, what, "`ottla connect explain NAME` says what to do");
        }
    }
    Some(section)
}

async fn latest_reports(admin: &Admin) -> Option<BTreeMap<Bytes, Bytes>> {
    let mut reports = BTreeMap::new();
    let apply = |_, key: Bytes, value: Option<Bytes>| {
        reports.remove(&key);
        reports.extend(value.map(|value| (key, value)));
    };
    replay(admin, TOPIC, apply).await?;
    Some(reports)
}
