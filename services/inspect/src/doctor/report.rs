//! The checks' findings, and their output formats.

use ottla_log::storage::check::Severity;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::counted;

/// One problem that a check found.
#[derive(Debug, Serialize, ToSchema)]
pub struct Finding {
    /// `note`, `warning` or `error`.
    #[serde(serialize_with = "by_name")]
    #[schema(value_type = String)]
    pub severity: Severity,
    /// The affected file, broker, topic or setting.
    pub place: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it; may be empty.
    pub advice: String,
}

fn by_name<S: Serializer>(severity: &Severity, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(severity.name())
}

/// One section of the `doctor` report: the results of checking one subject, such as a log directory
/// or the topics.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Section {
    /// The subject's name.
    #[serde(rename = "checked")]
    pub title: String,
    /// A summary of what was checked.
    #[serde(rename = "seen")]
    pub summary: String,
    /// The problems.
    pub findings: Vec<Finding>,
}

impl Section {
    /// An empty section.
    pub fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }

    /// Adds a finding.
    pub fn add(
        &mut self,
        severity: Severity,
        place: impl Into<String>,
        what: impl Into<String>,
        advice: impl Into<String>,
    ) {
        let (place, what, advice) = (place.into(), what.into(), advice.into());
        self.findings.push(Finding { severity, place, what, advice });
    }
}

/// The results of all checks.
#[derive(Debug, Serialize, ToSchema)]
pub struct Report {
    /// One section for each subject.
    pub sections: Vec<Section>,
}

impl Report {
    /// Whether no finding is an error.
    pub fn is_healthy(&self) -> bool {
        self.count(Severity::Error) == 0
    }

    fn count(&self, severity: Severity) -> usize {
        let lines = self.sections.iter().flat_map(|section| &section.findings);
        lines.filter(|line| line.severity == severity).count()
    }

    /// Formats the report as text.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for section in &self.sections {
            text.push_str(&format!("{}: {}\n", section.title, section.summary));
            for line in &section.findings {
                let severity = line.severity.name();
                text.push_str(&format!("  {severity:<8} {}: {}\n", line.place, line.what));
                if !line.advice.is_empty() {
                    text.push_str(&format!("           {}\n", line.advice));
                }
            }
        }
        let (errors, warnings) = (self.count(Severity::Error), self.count(Severity::Warning));
        text.push_str(&match (errors, warnings) {
            (0, 0) => "nothing wrong\n".to_owned(),
            _ => format!("{}, {}\n", counted(errors, "error"), counted(warnings, "warning")),
        });
        text
    }

    /// Formats the report as JSON.
    pub fn json(&self) -> Value {
        json!({
            "errors": self.count(Severity::Error),
            "warnings": self.count(Severity::Warning),
            "sections": self.sections,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_decide_and_warnings_do_not() {
        let mut section = Section::new("/data");
        section.summary = "1 partition".to_owned();
        section.add(Severity::Warning, "a", "is odd", "look at it");
        let mut report = Report { sections: vec![section] };
        assert!(report.is_healthy());
        assert_eq!(
            report.text(),
            "/data: 1 partition\n  warning  a: is odd\n           look at it\n\
             0 errors, 1 warning\n"
        );
        report.sections[0].add(Severity::Error, "b", "is gone", "");
        assert!(!report.is_healthy());
        assert_eq!(report.json()["errors"], 1);
        assert_eq!(report.json()["sections"][0]["findings"][1]["place"], "b");
        let empty = Report { sections: Vec::new() };
        assert_eq!(empty.text(), "nothing wrong\n");
    }
}
