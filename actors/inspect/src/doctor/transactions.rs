//! Checks a cluster for transactions that block `read_committed` consumers.

use ottla_client::Admin;
use ottla_log::storage::check::Severity;

use super::report::Section;
use crate::now_ms;
use crate::transactions::{Scope, Standing, Survey};

/// A transaction that is within its timeout gets a warning once it is older than Kafka's default
/// timeout.
const LONG_RUNNING_MS: i64 = 60_000;

/// Reports hanging and overdue transactions. Returns `None` if no transaction is open.
pub(super) async fn check(admin: &Admin) -> Option<Section> {
    let mut section = Section::new("transactions");
    let open = match Survey::take(admin, &Scope::default()).await {
        Ok(survey) => survey.open,
        Err(error) => {
            section.summary = "cannot be searched".to_owned();
            section.add(Severity::Warning, "cluster", error.to_string(), "");
            return Some(section);
        }
    };
    let now_ms = now_ms();
    section.summary = format!("{} open", open.len());
    for open in &open {
        let severity = if open.is_stuck(now_ms) {
            Severity::Error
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
    (!open.is_empty()).then_some(section)
}
