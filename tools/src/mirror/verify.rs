//! Compares a mirror with its source.

use std::time::Duration;

use ottla_client::{Admin, ClientConfig};
use ottla_inspect::mirrors::{self, Verification};
use ottla_metadata::mirror::MirrorStatus;
use regex::Regex;
use serde_json::json;

use super::{Command, Report, explained};
use crate::kit::{Progress, Properties, Stop, counted};

/// The default of `default.api.timeout.ms` for the source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

impl Command<'_> {
    pub(super) async fn verify(&self) -> Result<Report, Stop> {
        let mut status = mirrors::compare_now(&self.admin, self.name).await.map_err(explained)?;
        if self.given.has("topic") {
            self.keep_chosen_topics(&mut status)?;
        }
        // The mirror's login is never returned, and this cluster's must not go to the source.
        let from = self.given.value("from")?.unwrap_or(&status.options.from);
        let mut config = ClientConfig::new(from);
        config.api_timeout = SOURCE_TIMEOUT;
        if let Some(path) = self.given.value("from-config")? {
            Properties::file(path)?.client(&mut config)?;
        }
        let source = Admin::start(config)?;
        let partitions = status.topics.iter().map(|it| it.partitions.len() as u64).sum();
        let mut progress = Progress::of_partitions(partitions);
        let mut advance = || progress.iter_mut().for_each(|bar| bar.add(1));
        let mut result = mirrors::verify(&source, &self.admin, &status, &mut advance).await?;
        let hidden = mirrors::hidden_in(&self.admin, std::slice::from_ref(&status)).await;
        result.differences.iter_mut().chain(&mut result.notes).for_each(|it| hidden.mask([it]));
        let has_failed = !result.differences.is_empty();
        Ok(Report { value: json!(result), lines: describe(&result), has_failed })
    }

    fn keep_chosen_topics(&self, status: &mut MirrorStatus) -> Result<(), Stop> {
        let mut chosen = Vec::new();
        for pattern in self.patterns("topic") {
            let regex = Regex::new(&format!("^(?:{pattern})$"))
                .map_err(|_| Stop::error(format!("'{pattern}' is not a regular expression")))?;
            if !status.topics.iter().any(|topic| regex.is_match(&topic.name)) {
                return Err(Stop::error(format!("no topic of {} matches '{pattern}'", self.name)));
            }
            chosen.push(regex);
        }
        let is_chosen = |name: &str| chosen.iter().any(|regex| regex.is_match(name));
        status.differences.iter_mut().for_each(|all| all.retain(|it| it.concerns(is_chosen)));
        status.topics.retain(|topic| is_chosen(&topic.name));
        status.skipped.retain(|topic| is_chosen(&topic.name));
        Ok(())
    }
}

fn describe(result: &Verification) -> Vec<String> {
    let mut lines = Vec::from_iter(result.notes.iter().map(|note| format!("Note: {note}")));
    let verdict = match result.lag {
        0 => "Equal on both sides".to_owned(),
        lag => format!("Incomplete, with a lag of {lag}. Equal so far"),
    };
    lines.extend(result.differences.iter().map(|it| format!("Difference: {it}")));
    lines.push(match result.differences.len() {
        0 => format!(
            "{verdict}: {} in {}, and the offsets of {}.",
            counted(usize::try_from(result.records).unwrap_or(usize::MAX), "record"),
            counted(result.partitions, "partition"),
            counted(result.groups, "group")
        ),
        count => format!("The copy does not match its source: {}.", counted(count, "difference")),
    });
    lines
}
