//! Checks a cluster for transactions that block `read_committed` consumers.

use std::collections::BTreeSet;

use ottla_client::Admin;
use ottla_client::admin::ResourceKind;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::now_ms;
use crate::transactions::{Scope, Standing, Survey};

/// A transaction that is within its timeout gets a warning once it is older than Kafka's default
/// timeout.
const LONG_RUNNING_MS: i64 = 60_000;

const RESOLUTION: &str = "ottla.transaction.in.doubt.resolution";

/// Returns the cluster-wide choice for transactions in doubt, if there is one.
async fn resolution(admin: &Admin) -> Option<String> {
    let defaults = admin.describe_configs(ResourceKind::Broker, &[String::new()], false).await;
    let entry = defaults.ok()?.pop()?.ok()?.into_iter().find(|it| it.name == RESOLUTION)?;
    entry.value.filter(|it| it != "wait")
}

/// Reports hanging and overdue transactions, and a choice for those in doubt that is still set.
/// Returns `None` if there is no choice and no open transaction.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let mut section = Section::new("transactions");
    let choice = resolution(admin).await;
    if let Some(choice) = &choice {
        let what = format!("is {choice}, which also decides all future transactions in doubt");
        let advice = format!(
            "once the present ones have ended, which takes some seconds, run `ottla configs \
             --alter --broker-defaults --delete-config {RESOLUTION}`"
        );
        section.add(Severity::Warning, RESOLUTION, what, advice);
    }
    let survey = match Survey::take(admin, &Scope::default()).await {
        Ok(survey) => survey,
        Err(error) => {
            section.summary = "cannot be searched".to_owned();
            section.add(Severity::Warning, "cluster", error.to_string(), "");
            return Some(section);
        }
    };
    let now_ms = now_ms();
    // The survey lists a transaction once for each of its partitions.
    let producers: BTreeSet<_> = survey.open.iter().map(|it| it.producer.producer_id).collect();
    let count = producers.len() + survey.unreadable.len();
    section.summary = format!("{count} open");
    if let Some(what) = survey.omission() {
        section.add(Severity::Note, "cluster", what, "");
    }
    for open in &survey.open {
        let idle_ms = now_ms.saturating_sub(open.producer.last_timestamp);
        let severity = if open.is_stuck(now_ms) {
            Severity::Error
        } else if open.standing.is_hidden() && idle_ms <= LONG_RUNNING_MS {
            Severity::Note
        } else if matches!(open.standing, Standing::Unknown(_))
            || open.start_time_ms().is_some_and(|at| now_ms - at > LONG_RUNNING_MS)
        {
            Severity::Warning
        } else {
            continue;
        };
        let what = format!("read_committed consumers wait for the {}", open.summary(now_ms));
        section.add(severity, open.partition.to_string(), what, open.advice());
    }
    (choice.is_some() || count > 0).then_some(section)
}
