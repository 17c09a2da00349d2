//! Makes the topics of a mirror writable.
//!
//! Each request is one attempt, which the command repeats. So a promotion that is interrupted while
//! it waits for the source does not happen later by surprise.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_config::spelling::duration_ms;
use ottla_inspect::mirrors;
use ottla_metadata::mirror::{
    Difference, DifferenceKind, Effect, MirrorRequest, MirrorStatus, PromotedTopic, Promotion,
    TopicState, TopicStatus,
};
use serde_json::json;

use super::{Command, Report, explained, printable};
use crate::kit::{Stop, aligned, counted};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the command says what it waits for, if that has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
const OVERRIDE_HINT: &str = "To promote despite an obstacle, give its [name] to --ignore.";

impl Command<'_> {
    pub(super) async fn promote(&self) -> Result<Report, Stop> {
        let name = self.name.to_owned();
        let topics = self.patterns("topic");
        let ignore = self.ignored()?;
        if self.given.has("dry-run") {
            return self.dry_run(MirrorRequest::CheckPromotion { name, topics, ignore }).await;
        }
        self.repeat(MirrorRequest::Promote { name, topics, ignore: Some(ignore) }).await
    }

    fn ignored(&self) -> Result<Vec<String>, Stop> {
        let names = self.patterns("ignore");
        let kinds = DifferenceKind::NAMED.map(|(_, name)| name);
        match names.iter().find(|it| !kinds.contains(&it.split(':').next().unwrap_or_default())) {
            Some(name) => Err(self.given.usage(&format!(
                "--ignore takes KIND or KIND:NAME, not '{name}'. The kinds are {}",
                kinds.join(", ")
            ))),
            None => Ok(names),
        }
    }

    async fn dry_run(&self, request: MirrorRequest) -> Result<Report, Stop> {
        let mut promotion: Promotion =
            mirrors::request(&self.admin, &request).await.map_err(explained)?;
        let status = mirrors::describe(&self.admin, self.name).await.unwrap_or_default();
        let hidden = mirrors::hidden_in(&self.admin, &[status]).await;
        mirrors::mask(&hidden, &mut promotion.differences);
        let names = promotion.topics.iter_mut().map(|it| &mut it.name);
        for text in names.chain(&mut promotion.waiting_for).chain(&mut promotion.warnings) {
            hidden.mask([text]);
        }
        let mut lines =
            Vec::from_iter(promotion.warnings.iter().map(|it| format!("Warning: {it}")));
        lines.extend(describe_obstacles(&promotion, "Obstacle"));
        let has_failed = !promotion.waiting_for.is_empty();
        lines.push(
            if has_failed { OVERRIDE_HINT } else { "Nothing prevents the promotion." }.to_owned(),
        );
        lines.push("Nothing was changed, because of --dry-run.".to_owned());
        Ok(Report { value: json!(promotion), lines, has_failed })
    }

    pub(super) async fn failover(&self) -> Result<Report, Stop> {
        let name = self.name.to_owned();
        self.repeat(MirrorRequest::Failover { name, topics: self.patterns("topic") }).await
    }

    pub(super) async fn delete(&self) -> Result<Report, Stop> {
        let name = self.name;
        let mut report = self.repeat(MirrorRequest::Delete { name: name.to_owned() }).await?;
        if !report.has_failed {
            report.lines.push(format!("Deleted mirror {name}."));
        }
        Ok(report)
    }

    pub(super) fn timeout(&self) -> Result<Duration, Stop> {
        let Some(text) = self.given.value("timeout")? else { return Ok(DEFAULT_TIMEOUT) };
        let with_unit = duration_ms(text).ok().and_then(|ms| u64::try_from(ms).ok());
        let with_unit = with_unit.map(Duration::from_millis);
        with_unit.or_else(|| text.parse().ok().map(Duration::from_secs)).ok_or_else(|| {
            self.given.usage(&format!("--timeout takes a time such as 30s or 5m, not '{text}'"))
        })
    }

    /// Repeats the request until the topics are writable, or the time is up.
    async fn repeat(&self, request: MirrorRequest) -> Result<Report, Stop> {
        let timeout = self.timeout()?;
        let before = match request {
            MirrorRequest::Promote { .. } => MirrorStatus::default(),
            // A failover goes ahead even if this fails.
            _ => mirrors::describe(&self.admin, self.name).await.unwrap_or_default(),
        };
        let lags = known_lags(&before);
        let started = Instant::now();
        let mut reported_at = started;
        let mut reported = Vec::new();
        loop {
            let mut promotion: Promotion =
                mirrors::request(&self.admin, &request).await.map_err(explained)?;
            if promotion.waiting_for.is_empty() {
                for PromotedTopic { name, .. } in &promotion.topics {
                    if let Some(lag) = lags.get(name) {
                        let warning = format!("{name} {lag}, so it may lack records");
                        promotion.warnings.push(warning);
                    }
                }
                let is_delete = matches!(request, MirrorRequest::Delete { .. });
                if is_delete {
                    let earlier = promoted_topics(&before);
                    promotion.topics.retain(|it| !earlier.contains(it.name.as_str()));
                }
                let mut lines = Vec::new();
                if !matches!(request, MirrorRequest::Promote { .. }) {
                    lines = self.add_losses(&mut promotion, &before);
                }
                lines.extend(self.describe_promotion(&promotion, is_delete));
                return Ok(Report { value: json!(promotion), lines, has_failed: false });
            }
            if promotion.differences.iter().any(|it| it.effect == Effect::Refuses) {
                let mut lines = describe_obstacles(&promotion, "Obstacle");
                lines.push(format!("Nothing was promoted. {OVERRIDE_HINT}"));
                return Ok(Report { value: json!(promotion), lines, has_failed: true });
            }
            let mut lines = describe_obstacles(&promotion, "Waiting");
            if started.elapsed() >= timeout {
                if promotion.differences.iter().any(Difference::is_obstacle) {
                    lines.push(OVERRIDE_HINT.to_owned());
                }
                lines.push("Timed out. Run the command again to keep waiting.".to_owned());
                return Ok(Report { value: json!(promotion), lines, has_failed: true });
            }
            if reported_at.elapsed() >= REPORT_INTERVAL && lines != reported {
                eprintln!("{}", printable(&lines));
                reported_at = Instant::now();
                reported = lines;
            }
            tokio::time::sleep(ATTEMPT_INTERVAL).await;
        }
    }

    /// Adds the differences from `before` a failover. Returns the tables of its positions.
    fn add_losses(&self, promotion: &mut Promotion, before: &MirrorStatus) -> Vec<String> {
        let names: BTreeSet<&str> = promotion.topics.iter().map(|it| it.name.as_str()).collect();
        promotion.positions.retain(|it| names.contains(it.topic.as_str()));
        if names.is_empty() {
            return Vec::new();
        }
        let is_chosen = |name: &str| !self.given.has("topic") || names.contains(name);
        promotion.differences = before.all_differences();
        promotion.differences.retain(|it| it.concerns(is_chosen));
        promotion.differences.extend(before.early_schemas(is_chosen));
        promotion.warnings.extend(promotion.differences.iter().map(ToString::to_string));

        let ends = promotion.topics.iter().flat_map(|topic| {
            let ends = topic.cut_over.end_offsets.iter().enumerate();
            ends.map(|(index, end)| [format!("{}-{index}", topic.name), end.to_string()])
        });
        let mut lines =
            vec!["Any records that the source has from these offsets on are missing:".to_owned()];
        lines.extend(aligned(["PARTITION", "OFFSET"], ends));
        if !promotion.positions.is_empty() {
            let rows = promotion.positions.iter().map(|it| {
                let offset = it.offset.map_or_else(|| "none".to_owned(), |it| it.to_string());
                [it.group.clone(), format!("{}-{}", it.topic, it.partition), offset]
            });
            lines.push("The groups continue at these offsets, and may repeat work:".to_owned());
            lines.extend(aligned(["GROUP", "PARTITION", "OFFSET"], rows));
        }
        lines
    }

    fn describe_promotion(&self, promotion: &Promotion, is_delete: bool) -> Vec<String> {
        let mut aborted = Vec::new();
        for topic in &promotion.topics {
            aborted.extend(topic.cut_over.aborted.iter().map(|it| {
                let partition = format!("{}-{}", topic.name, it.partition);
                [partition, it.producer_id.to_string(), it.first_offset.to_string()]
            }));
        }
        let mut lines = Vec::new();
        if !aborted.is_empty() {
            lines.push("Aborted these open transactions, which the source may commit:".to_owned());
            lines.extend(aligned(["PARTITION", "PRODUCER-ID", "FIRST-OFFSET"], aborted));
        }
        lines.extend(promotion.warnings.iter().map(|it| format!("Warning: {it}")));
        if is_delete && promotion.topics.is_empty() {
            return lines;
        }
        let topics = counted(promotion.topics.len(), "topic");
        let place = self.given.context_suffix();
        lines.push(format!("Writable now: {topics} of mirror {}{place}.", self.name));
        lines
    }
}

fn describe_obstacles(promotion: &Promotion, label: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for obstacle in promotion.differences.iter().filter(|it| it.is_obstacle()) {
        lines.push(format!("{label}: {obstacle} [{}]", obstacle.name()));
        if !obstacle.advice.is_empty() {
            lines.push(format!("  {}", obstacle.advice));
        }
    }
    if lines.is_empty() {
        lines.extend(promotion.waiting_for.iter().map(|it| format!("{label}: {it}")));
    }
    lines
}

fn promoted_topics(status: &MirrorStatus) -> BTreeSet<&str> {
    let promoted = status.topics.iter().filter(|it| it.state == TopicState::Promoted);
    promoted.map(|it| it.name.as_str()).collect()
}

/// The topics that may be behind, and how far.
fn known_lags(status: &MirrorStatus) -> BTreeMap<String, String> {
    let lags = status.topics.iter().filter_map(|topic| {
        Some((topic.name.clone(), describe_lag(topic, !status.errors.is_empty())?))
    });
    lags.collect()
}

/// Without contact to the source, the lag in offsets is outdated, and only the time says how much
/// may be missing.
fn describe_lag(topic: &TopicStatus, has_poll_failed: bool) -> Option<String> {
    let partitions = || topic.partitions.iter();
    let is_outdated =
        has_poll_failed || partitions().any(|it| it.error.is_some() || it.lag().is_none());
    if topic.state.is_copy() && is_outdated {
        return Some(match partitions().filter_map(|it| it.lag_ms).max() {
            Some(ms) => format!("was {} s behind", ms.div_ceil(1000)),
            None => "had an unknown lag".to_owned(),
        });
    }
    let lag: u64 = partitions().filter_map(|it| it.lag()).sum();
    (lag > 0).then(|| format!("had a lag of {lag}"))
}
