//! The state of the cleaner as `ottla doctor` gets it.

use ottla_metadata::reports::{CleanerReport, ReportedFailure};

use super::CleanerView;

/// The maximum number of uncleanable partitions that a report lists.
const MAX_LISTED: usize = 20;

impl CleanerView {
    pub(crate) fn report(&self, paused: Option<&str>) -> CleanerReport {
        let listed = self.uncleanable.iter().take(MAX_LISTED).map(|it| {
            let log_dir = std::path::absolute(&it.log_dir).unwrap_or_else(|_| it.log_dir.clone());
            ReportedFailure {
                partition: it.partition.to_string(),
                log_dir: log_dir.display().to_string(),
                reason: it.reason.clone(),
            }
        });
        CleanerReport {
            paused: paused.map(str::to_owned),
            stalled_for: self.stalled_for,
            backlog_bytes: self.backlog_bytes,
            current: self.current.iter().map(ToString::to_string).collect(),
            uncleanable: listed.collect(),
            unlisted: self.uncleanable.len().saturating_sub(MAX_LISTED) as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_wire::base::TopicPartition;

    use super::super::Uncleanable;
    use super::*;

    #[test]
    fn a_report_is_bounded_and_survives_the_wire() {
        let failed = |index| Uncleanable {
            partition: TopicPartition::new("t", index),
            log_dir: "/data".into(),
            bytes: 1,
            reason: "corrupt".to_owned(),
        };
        let view = CleanerView {
            stalled_for: Duration::from_secs(7),
            backlog_bytes: 9,
            current: vec![TopicPartition::new("u", 1)],
            uncleanable: (0..25).map(failed).collect(),
            ..CleanerView::default()
        };
        let report = view.report(Some("disabled"));
        assert_eq!((report.uncleanable.len(), report.unlisted), (MAX_LISTED, 5));
        let bytes = report.encode();
        assert!(CleanerReport::decode(&bytes[..bytes.len() - 1]).is_err());
        assert_eq!(CleanerReport::decode(&bytes).ok(), Some(report));
    }
}
