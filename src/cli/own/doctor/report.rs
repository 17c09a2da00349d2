//! The checks' findings, and their output formats.

use ottla_log::storage::check::Severity;
use ottla_tools::kit::counted;
use serde_json::{Value, json};

/// One problem that a check found.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// The affected file, broker, topic or setting.
    pub(super) place: String,
    pub(super) what: String,
    pub(super) advice: String,
}

/// One section of the `doctor` report: the results of checking one subject, such as a log directory
/// or the topics.
#[derive(Debug, Default)]
pub(super) struct Section {
    /// The subject's name.
    pub(super) title: String,
    /// A summary of what was checked.
    pub(super) summary: String,
    pub(super) findings: Vec<Finding>,
}

impl Section {
    pub(super) fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }

    pub(super) fn add(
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
#[derive(Debug)]
pub(super) struct Report {
    pub(super) sections: Vec<Section>,
}

impl Report {
    /// Whether no finding is an error.
    pub(super) fn is_healthy(&self) -> bool {
        self.count(Severity::Error) == 0
    }

    fn count(&self, severity: Severity) -> usize {
        let lines = self.sections.iter().flat_map(|section| &section.findings);
        lines.filter(|line| line.severity == severity).count()
    }

    /// Formats the report as text.
    pub(super) fn text(&self) -> String {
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
    pub(super) fn json(&self) -> Value {
        let sections = self.sections.iter().map(|section| {
            let findings = section.findings.iter().map(|line| {
                json!({
                    "severity": line.severity.name(),
                    "place": line.place,
                    "what": line.what,
                    "advice": line.advice,
                })
            });
            json!({
                "checked": section.title,
                "seen": section.summary,
                "findings": findings.collect::<Vec<_>>(),
            })
        });
        json!({
            "errors": self.count(Severity::Error),
            "warnings": self.count(Severity::Warning),
            "sections": sections.collect::<Vec<_>>(),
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
