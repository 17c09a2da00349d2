//! Checks the topics that are being recovered from the backup.

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_log::partition::PartitionError;
use ottla_log::storage::check::Severity;
use ottla_metadata::reports::{RecoveryReport, RecoveryState};

use super::report::Section;
use crate::{Error, recoveries};

/// Returns a section for each recovery that has not finished.
pub(super) async fn check(admin: &Admin) -> Vec<Section> {
    // Kafka has no recoveries, and other checks report the missing right.
    let expected = [ResponseError::UnsupportedVersion, ResponseError::ClusterAuthorizationFailed];
    match recoveries::list_masked(admin).await {
        Ok(all) => all.iter().map(section_of).collect(),
        Err(Error::Refused(refusal)) if expected.contains(&refusal.error) => Vec::new(),
        Err(error) => {
            let mut section = Section::new("recoveries");
            section.summary = "cannot be listed".to_owned();
            section.add(Severity::Warning, "cluster", error.to_string(), "");
            vec![section]
        }
    }
}

fn section_of(report: &RecoveryReport) -> Section {
    let mut section = Section::new(format!("recovery of {}", report.name));
    section.summary = format!("{} of {} bytes copied", report.copied_bytes, report.bytes);
    let what = report.problem.as_deref().unwrap_or("clients do not see the topic yet");
    let (severity, advice) = match report.state {
        RecoveryState::Blocked => (Severity::Error, recoveries::advice(report)),
        _ if what.ends_with(&PartitionError::NoRoom.to_string()) => {
            let cancel = format!("ottla backup recover {} --cancel", report.name);
            (Severity::Warning, format!("free disk space, or run `{cancel}`"))
        }
        _ => (Severity::Warning, "the recovery goes on by itself".to_owned()),
    };
    section.add(severity, &report.name, what, advice);
    section
}
