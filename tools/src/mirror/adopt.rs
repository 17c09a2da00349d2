//! `create --adopt`: lists what only this cluster has, asks, and waits for the adoptions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use ottla_inspect::mirrors::{self, Capacity};
use ottla_metadata::mirror::{
    AdoptAction, AdoptRequest, AdoptedTopic, AdoptionPlan, BEING_ADOPTED, MirrorPlan, MirrorRequest,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::configure::{describe_capacity, describe_plan};
use super::{Command, Report, explained, printable};
use crate::kit::{Stop, aligned, counted};

/// The most topics that one request names.
const TOPICS_PER_REQUEST: usize = 200;
/// The most topics that a note names.
const MAX_LISTED: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Shorter waits are usual while leaders begin their new epochs.
const REPORT_AFTER: Duration = Duration::from_secs(3);

impl Command<'_> {
    /// Creates the mirror that `request` describes, whatever its action is.
    pub(super) async fn adopt(&self, request: AdoptRequest) -> Result<Report, Stop> {
        let Self { given, admin, name } = self;
        let limit = self.timeout()?;
        let plan = self.create_others(&request, true).await?;
        let mut adoption = self.compare(&request).await?;
        let capacity = Capacity::of(admin, &plan).await;
        let mut lines = describe_plan(&plan);
        lines.extend((!plan.topics.is_empty()).then(|| describe_capacity(&capacity)));
        lines.extend(describe_adoption(&adoption));
        let only_here = std::mem::take(&mut adoption.only_here);
        let mut has_failed = super::configure::has_acl_obstacles(&plan)
            || !adoption.refused.is_empty()
            || plan.skipped.iter().any(|it| it.is_error);
        let mut unfinished = Vec::new();
        if given.has("dry-run") {
            has_failed |= capacity.fits == Some(false);
            lines.push("Nothing was changed, because of --dry-run.".to_owned());
        } else if has_failed {
            lines.push("Nothing was changed.".to_owned());
        } else {
            if !adoption.topics.is_empty() && !given.has("yes") {
                writeln!(io::stderr(), "{}", printable(&std::mem::take(&mut lines)))?;
                let topics = counted(adoption.topics.len(), "topic");
                given.require_consent(&format!("End all writes to {topics}"))?;
            }
            self.create_others(&request, false).await?;
            adoption = self.begin(&request, &adoption.topics).await?;
            unfinished = self.await_adoptions(limit).await?;
            has_failed = !adoption.refused.is_empty() || !unfinished.is_empty();
            lines.extend(describe_refused(&adoption));
            lines.extend(unfinished.iter().map(|it| format!("The brokers go on with {it}")));
            lines.extend(self.describe_saved(&adoption.topics).await?);
            let place = given.context_suffix();
            lines.push(match has_failed {
                true => format!("Mirror {name} exists{place}. Repeat this command to complete it."),
                false => format!("Created mirror {name}{place}. See `ottla mirror status {name}`."),
            });
        }
        let mut value = json!(plan);
        value["capacity"] = json!(capacity);
        value["adopted"] = json!(adoption.topics);
        value["refused"] = json!(adoption.refused);
        value["only_here"] = json!(only_here);
        value["waiting_for"] = json!(unfinished);
        Ok(Report { value, lines, has_failed })
    }

    async fn create_others(
        &self,
        request: &AdoptRequest,
        dry_run: bool,
    ) -> Result<MirrorPlan, Stop> {
        let request = with_action(request, AdoptAction::Create { dry_run });
        mirrors::request(&self.admin, &request).await.map_err(explained)
    }

    async fn send(
        &self,
        request: &AdoptRequest,
        action: AdoptAction,
    ) -> Result<AdoptionPlan, Stop> {
        mirrors::request(&self.admin, &with_action(request, action)).await.map_err(explained)
    }

    async fn compare(&self, request: &AdoptRequest) -> Result<AdoptionPlan, Stop> {
        let mut all = AdoptionPlan { next: Some(String::new()), ..AdoptionPlan::default() };
        while let Some(from) = all.next.take() {
            let page = self.send(request, AdoptAction::Compare { from }).await?;
            all.topics.extend(page.topics);
            all.refused.extend(page.refused);
            all.only_here = page.only_here;
            all.next = page.next;
        }
        Ok(all)
    }

    async fn begin(
        &self,
        request: &AdoptRequest,
        topics: &[AdoptedTopic],
    ) -> Result<AdoptionPlan, Stop> {
        let mut all = AdoptionPlan::default();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let mut left: BTreeMap<_, _> =
                topics.iter().map(|it| (it.name.clone(), it.only_here())).collect();
            while !left.is_empty() {
                let page = self.send(request, AdoptAction::Begin(left.clone())).await?;
                left.retain(|name, _| page.next.as_ref().is_some_and(|next| name >= next));
                all.topics.extend(page.topics);
                all.refused.extend(page.refused);
            }
        }
        Ok(all)
    }

    /// Returns a sentence for each adoption that has not finished within `limit`.
    async fn await_adoptions(&self, limit: Duration) -> Result<Vec<String>, Stop> {
        let began = Instant::now();
        let mut reported = BTreeSet::new();
        loop {
            let status = mirrors::describe(&self.admin, self.name).await.map_err(explained)?;
            let unfinished = status.topics.into_iter().filter_map(|topic| {
                let reason = topic.reason.filter(|it| it.starts_with(BEING_ADOPTED))?;
                Some(format!("topic {}: {reason}", topic.name))
            });
            let unfinished: Vec<_> = unfinished.collect();
            if unfinished.is_empty() || began.elapsed() >= limit {
                return Ok(unfinished);
            }
            for sentence in unfinished.into_iter().filter(|it| !it.ends_with(BEING_ADOPTED)) {
                if began.elapsed() >= REPORT_AFTER && reported.insert(sentence.clone()) {
                    writeln!(io::stderr(), "Waiting for {}", printable(&[sentence]))?;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Names all topics with saved records, so that a repeated command does too.
    async fn describe_saved(&self, adopted: &[AdoptedTopic]) -> Result<Vec<String>, Stop> {
        let topics = self.admin.list_topics().await?;
        let names = topics.iter().filter_map(|it| Some(it.name.as_ref()?.as_str()));
        let saved: BTreeSet<_> = names.filter(|it| it.starts_with("diverged.")).collect();
        let lines =
            saved.into_iter().map(|name| match adopted.iter().any(|it| it.saved_as == name) {
                true => format!("Read the records that existed only here with `ottla cat {name}`."),
                false => {
                    format!("Read the records of an earlier adoption with `ottla cat {name}`.")
                }
            });
        Ok(lines.collect())
    }
}

fn with_action(request: &AdoptRequest, action: AdoptAction) -> MirrorRequest {
    MirrorRequest::Adopt(Box::new(AdoptRequest { action, ..request.clone() }))
}

fn describe_adoption(plan: &AdoptionPlan) -> Vec<String> {
    let all = || plan.topics.iter().flat_map(|it| it.partitions.iter().map(move |one| (it, one)));
    let missing: i64 = all().map(|(_, it)| (it.source_end - it.common_end).max(0)).sum();
    let mut lines = vec![format!(
        "To adopt: {}, with {} left to copy.",
        counted(plan.topics.len(), "topic"),
        counted(usize::try_from(missing).unwrap_or(0), "offset")
    )];
    let rows = all().filter(|(_, it)| it.only_here > 0).map(|(topic, it)| {
        [
            topic.name.clone(),
            it.partition.to_string(),
            format!("{} to {}", it.first_only_here.unwrap_or(it.common_end), it.local_end - 1),
            format!("{}{}", if it.is_estimate { "up to " } else { "" }, it.only_here),
        ]
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        lines.push("These records exist only here, and move to diverged.TOPIC.TIME:".to_owned());
        lines.extend(aligned(["TOPIC", "PARTITION", "OFFSETS", "RECORDS"], rows));
    }
    for topic in &plan.topics {
        lines.extend(topic.notes.iter().map(|note| format!("Note: {}: {note}.", topic.name)));
    }
    if !plan.only_here.is_empty() {
        let mut names = Vec::from_iter(plan.only_here.iter().take(MAX_LISTED).cloned()).join(", ");
        if plan.only_here.len() > MAX_LISTED {
            names += &format!(" and {} more", plan.only_here.len() - MAX_LISTED);
        }
        lines.push(format!(
            "Note: only this cluster has {names}. If the source has deleted such a topic, delete \
             it here too, or a mirror in the other direction will bring it back."
        ));
    }
    lines.extend(describe_refused(plan));
    lines
}

fn describe_refused(plan: &AdoptionPlan) -> impl Iterator<Item = String> {
    plan.refused.iter().map(|it| format!("Cannot be adopted: {}: {}", it.name, it.reason))
}
