//! Checks the connectors that run in the brokers, by the reports in their status topic.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::{Admin, IsolationLevel, TopicPartition};
use ottla_log::storage::check::Severity;
use serde_json::Value;

use super::report::Section;

const TOPIC: &str = "__connect-status";
const FETCH_BYTES: i32 = 1 << 20;
/// The topic is compacted every 8 MiB, so only a stalled cleaner or a quota exhausts these.
const MAX_FETCHES: usize = 64;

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
    let topics = admin.list_topics().await.ok()?;
    let topic = topics.iter().find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == TOPIC))?;
    topic.partitions.first().filter(|it| it.leader_id.0 >= 0)?;
    let (partition, mut reports) = (TopicPartition::new(TOPIC, 0), BTreeMap::new());
    let (mut next, _) = admin.offset(&partition, OffsetSpec::Earliest).await.ok()??;
    let (end, _) = admin.offset(&partition, OffsetSpec::Latest).await.ok()??;
    for _ in 0..MAX_FETCHES {
        let fetched = admin.fetch(&partition, next, FETCH_BYTES, IsolationLevel::ReadUncommitted);
        let mut records = fetched.await.ok()?;
        for record in &mut records {
            let record = record.ok()?;
            let key = record.key.unwrap_or_default();
            reports.remove(&key);
            reports.extend(record.value.map(|value| (key, value)));
        }
        next = records.next_offset();
        if next >= end {
            return Some(reports);
        }
    }
    None
}
