//! Checks the leaders and ISRs of the topics that the caller may not describe, and keeps their
//! names out of the report.

use ottla_log::storage::check::Severity;

use super::min_isr::Replication;
use super::report::{Finding, Section};
use crate::hidden::{Hidden, some_partitions};

const ADVICE: &str = "for a full check, run this as a user with Describe on all topics";

/// Adds the findings to the section of the topics.
pub(super) fn check(hidden: &Hidden, section: &mut Section) {
    let (mut offline, mut rejecting, mut under_replicated) = (0, 0, 0);
    for topic in hidden.topics() {
        for partition in &topic.partitions {
            let (replicas, isr) = (partition.replication_factor(), partition.isr.len());
            if partition.leader < 0 {
                offline += 1;
            } else if isr < (Replication { replicas, min_isr: topic.min_isr }).effective_min_isr() {
                rejecting += 1;
            } else if isr < replicas {
                under_replicated += 1;
            }
        }
    }
    for (severity, count, what) in [
        (Severity::Error, offline, "offline"),
        (Severity::Error, rejecting, "below min.insync.replicas, so writes with acks=all fail"),
        (Severity::Warning, under_replicated, "under-replicated"),
    ] {
        if let Some(place) = some_partitions(count) {
            section.add(severity, place, what, "start the brokers that are down");
        }
    }
    if let Some(doubt) = &hidden.doubt {
        section.add(Severity::Note, "cluster", doubt, ADVICE);
    } else if let Some(topics) = hidden.describe_topics() {
        let what = format!("the other checks, also those of lag, leave out {topics}");
        section.add(Severity::Note, "cluster", what, ADVICE);
    }
}

/// Masks the hidden names in findings.
pub(crate) fn mask(hidden: &Hidden, findings: &mut [Finding]) {
    for Finding { place, what, advice, .. } in findings {
        hidden.mask([place, what, advice]);
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::reports::{HiddenPartition, HiddenReport, HiddenTopic};

    use super::*;

    #[test]
    fn a_hidden_partition_weighs_as_much_as_a_visible_one() {
        let severities = |leader, isr: &[i32], min_isr| {
            let (replicas, isr) = (vec![1, 2], isr.to_vec());
            let partition = HiddenPartition { leader, replicas, isr, ..HiddenPartition::default() };
            let topics =
                vec![HiddenTopic { name: "t".into(), min_isr, partitions: vec![partition] }];
            let mut section = Section::default();
            check(&HiddenReport { has_authorizer: true, topics }.into(), &mut section);
            Vec::from_iter(section.findings.iter().map(|it| it.severity))
        };
        assert_eq!(severities(1, &[1, 2], 3), [Severity::Note]);
        assert_eq!(severities(1, &[1], 1), [Severity::Warning, Severity::Note]);
        assert_eq!(severities(1, &[1], 2), [Severity::Error, Severity::Note]);
        assert_eq!(severities(-1, &[1], 1), [Severity::Error, Severity::Note]);
    }
}
