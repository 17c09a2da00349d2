//! Checks the connectors that run in the brokers, by the reports in their status topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::Admin;
use ottla_log::storage::check::Severity;
use serde_json::Value;

use super::replay::{Denied, not_checked, replay};
use super::report::Section;

const TOPIC: &str = "__connect-status";
const TITLE: &str = "connector tasks";

/// `None` if there are no connectors, or their reports are unavailable.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let reports = match latest_reports(admin).await? {
        Err(Denied) => return Some(not_checked(TITLE, TOPIC)),
        Ok(reports) if reports.is_empty() => return None,
        Ok(reports) => reports,
    };
    let mut section = Section::new(TITLE);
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

async fn latest_reports(admin: &Admin) -> Option<Result<BTreeMap<Bytes, Bytes>, Denied>> {
    let mut reports = BTreeMap::new();
    let apply = |_, key: Bytes, value: Option<Bytes>| {
        reports.remove(&key);
        reports.extend(value.map(|value| (key, value)));
    };
    let replayed = replay(admin, TOPIC, apply).await?;
    Some(replayed.map(|_| reports))
}
