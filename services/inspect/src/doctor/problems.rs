//! Adds the brokers' own list of problems to the report.

use ottla_log::storage::check::Severity;
use ottla_metadata::reports::{ProblemKind, ProblemSeverity, ReportedProblem};

use super::report::Section;

/// Returns a section if a problem is left that the other checks, which say more, do not cover.
pub(super) fn check(
    problems: Vec<ReportedProblem>,
    has_quorum: bool,
    has_full_disk: bool,
) -> Option<Section> {
    let mut section = Section::new("serving");
    section.summary = "what the brokers report".to_owned();
    for ReportedProblem { severity, kind, place, what, advice } in problems {
        let is_covered = match kind {
            ProblemKind::Bucket => place == "cluster",
            ProblemKind::DiskFull => has_full_disk,
            ProblemKind::NotServing => !has_quorum,
            _ => false,
        };
        let severity = match severity {
            ProblemSeverity::Note => Severity::Note,
            ProblemSeverity::Warning => Severity::Warning,
            ProblemSeverity::Error => Severity::Error,
        };
        if !is_covered {
            section.add(severity, place, what, advice);
        }
    }
    (!section.findings.is_empty()).then_some(section)
}
