//! Shows mirrors and their lag.

use ottla_inspect::mirrors::{self, Mirror};
use ottla_metadata::mirror::MirrorState;
use serde_json::json;

use super::{Command, Report, explained};
use crate::kafka::log_dirs::format_bytes;
use crate::kit::{Stop, aligned, counted};

impl Command<'_> {
    pub(super) async fn list(&self) -> Result<Report, Stop> {
        let all = mirrors::list(&self.admin).await.map_err(explained)?;
        let all = mirrors::views(&self.admin, all).await;
        let rows = all.iter().map(|mirror| {
            [
                mirror.name.clone(),
                mirror.state.to_owned(),
                mirror.topics.len().to_string(),
                count(mirror.lag),
                seconds(mirror.lag_seconds),
                mirror.findings.len().to_string(),
                mirror.from.clone(),
            ]
        });
        let head = ["MIRROR", "STATE", "TOPICS", "LAG", "BEHIND", "FINDINGS", "SOURCE"];
        let lines = match all.is_empty() {
            true => vec!["There are no mirrors. Add one with `ottla mirror create`.".to_owned()],
            false => aligned(head, rows),
        };
        Ok(Report { value: json!(all), lines, has_failed: false })
    }

    pub(super) async fn status(&self) -> Result<Report, Stop> {
        let status = mirrors::describe(&self.admin, self.name).await.map_err(explained)?;
        let is_promoted = status.state == MirrorState::Promoted;
        let hidden = mirrors::hidden_in(&self.admin, std::slice::from_ref(&status)).await;
        let mut differences = status.all_differences();
        mirrors::mask(&hidden, &mut differences);
        let mirror = Mirror::from(status).masked(&hidden);
        let Mirror { name, from, state, .. } = &mirror;
        let rate = mirror.throttle.and_then(|rate| i64::try_from(rate).ok()).map(format_bytes);
        let throttle = rate.map(|rate| format!(", throttled to {rate}/s")).unwrap_or_default();
        let mut lines = vec![format!("Mirror {name} of {from} is {state}{throttle}.")];
        let rows = mirror.topics.iter().map(|topic| {
            [
                topic.name.clone(),
                topic.state.to_owned(),
                topic.partitions.len().to_string(),
                count(topic.lag),
                seconds(topic.lag_seconds),
            ]
        });
        lines.extend(aligned(["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"], rows));
        if !mirror.groups.is_empty() && !is_promoted {
            let groups = counted(mirror.groups.len(), "group");
            lines.push(match mirror.group_offsets_age_seconds {
                Some(age) => format!("The offsets of {groups} are {age:.1} s old."),
                None => format!("The offsets of {groups} follow once the topics have caught up."),
            });
        }
        for finding in &mirror.findings {
            let severity = finding.severity.name();
            lines.push(format!("{severity:<8} {}: {}", finding.place, finding.what));
            if !finding.advice.is_empty() {
                lines.push(format!("         {}", finding.advice));
            }
        }
        let mut value = json!(mirror);
        value["differences"] = json!(differences);
        Ok(Report { value, lines, has_failed: false })
    }
}

fn count(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn seconds(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.1}s"))
}
