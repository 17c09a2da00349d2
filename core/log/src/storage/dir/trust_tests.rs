//! Checks the verdict for every combination of evidence.

use LogCondition::{Crashed, Incomplete, Intact, Lost, MaybeRestored, Restored};

use super::*;

fn all_evidence() -> Vec<Evidence> {
    use BootRecord::{Failed, Missing, Rebooted, Same};
    use LastWriter::{CurrentRelease, EarlierRelease, Kafka, Unknown};
    let states = [RunState::Running, RunState::Stopped, RunState::Interrupted];
    let mut all = Vec::new();
    for boot in [Missing, Same, Rebooted, Failed] {
        for last_writer in [Unknown, Kafka, EarlierRelease, CurrentRelease] {
            for state in states.into_iter().map(Some).chain([None]) {
                for age in [Age::Unknown, Age::Current, Age::RolledBack] {
                    all.extend(
                        (0..1 << 7).map(|flags| evidence(boot, last_writer, state, age, flags)),
                    );
                }
            }
        }
    }
    all
}

fn evidence(
    boot: BootRecord,
    last_writer: LastWriter,
    state: Option<RunState>,
    age: Age,
    flags: u8,
) -> Evidence {
    let flag = |bit: u8| flags & (1 << bit) != 0;
    let id = uuid::Uuid::nil();
    let incarnation = |state| Incarnation { id, state, is_original: flag(0), was_cached: flag(1) };
    Evidence {
        boot,
        last_writer,
        age,
        incarnation: state.map(incarnation),
        has_clean_marker: flag(2),
        has_logs: flag(3),
        has_metadata_log: flag(4),
        has_journal_marker: flag(5),
        has_legacy_loss_marker: flag(6),
    }
}

/// The rows of the manual's table that a directory decides alone. The first match counts.
fn documented_condition(evidence: Evidence) -> LogCondition {
    let has_rebooted = evidence.boot.has_changed();
    let last = |test: fn(Incarnation) -> bool| evidence.incarnation.is_some_and(test);
    let is_copy = last(|it| !it.is_original) || last(|_| true) && evidence.age == Age::RolledBack;
    let has_stopped = last(|it| it.state == RunState::Stopped);
    let lost_cache = last(|it| it.state == RunState::Running && !it.was_cached);
    let is_unreported = last(|it| it.state == RunState::Interrupted) || lost_cache && has_rebooted;
    let rows = [
        (is_unreported && !is_copy, Incomplete),
        (evidence.has_clean_marker, Intact),
        (is_copy && (has_rebooted || !has_stopped), Restored),
        (has_rebooted, Incomplete),
        (lost_cache && (evidence.has_metadata_log || evidence.age == Age::Current), Incomplete),
        (lost_cache, MaybeRestored),
    ];
    rows.into_iter().find(|(applies, _)| *applies).map_or(Crashed, |(_, condition)| condition)
}

#[test]
fn every_directory_gets_the_documented_condition() {
    for evidence in all_evidence() {
        assert_eq!(Trust::of(evidence).condition, documented_condition(evidence), "{evidence:?}");
    }
}

#[test]
fn recovery_expects_lost_pages_exactly_if_writes_may_be_lost_or_kafka_has_crashed() {
    for evidence in all_evidence().into_iter().filter(|it| it.has_unclosed_logs()) {
        let trust = Trust::of(evidence);
        let expected = match evidence.boot {
            BootRecord::Missing => Some(PageLoss::KafkaCrash),
            _ => (trust.condition >= Incomplete).then_some(PageLoss::PowerLoss),
        };
        assert_eq!(trust.page_loss, expected, "{evidence:?}");
    }
}

#[test]
fn a_start_that_crashes_after_its_writes_forgets_no_loss() {
    for evidence in all_evidence() {
        let first = Trust::of(evidence);
        let boot = match evidence.boot {
            BootRecord::Same | BootRecord::Rebooted if first.is_disturbed => BootRecord::Failed,
            BootRecord::Missing if first.page_loss.is_none() => BootRecord::Same,
            unchanged => unchanged,
        };
        let second = Trust::of(Evidence {
            boot,
            incarnation: evidence.incarnation.map(|it| Incarnation { was_cached: true, ..it }),
            has_clean_marker: false,
            has_legacy_loss_marker: first.has_legacy_loss,
            ..evidence
        });
        assert!(first.page_loss.is_none() || second.page_loss == first.page_loss, "{evidence:?}");
        assert!(!first.has_legacy_loss || second.has_legacy_loss, "{evidence:?}");
    }
}

#[test]
fn a_replica_is_never_better_than_its_directory_and_worse_only_for_a_reason() {
    for trust in all_evidence().into_iter().map(Trust::of) {
        for lacks_records in [false, true] {
            let judge = |is_outdated, is_fresh_start| {
                let history = ReplicaHistory::Own { is_outdated, is_fresh_start };
                trust.replica_condition(ReplicaEvidence { history, lacks_records })
            };
            let usual = trust.condition.max(if lacks_records { Incomplete } else { Intact });
            assert_eq!(judge(false, false), usual);
            assert_eq!(judge(true, false), Restored);
            assert_eq!(judge(false, true), if trust.condition > Crashed { Lost } else { usual });
            assert_eq!(judge(true, true), Lost);
        }
    }
}

#[test]
fn a_log_of_kafka_is_intact_only_after_a_clean_stop_as_the_last_isr_member() {
    let is_kafkas = |it: &Evidence| {
        it.last_writer == LastWriter::Kafka && it.boot == BootRecord::Missing && it.has_logs
    };
    for evidence in all_evidence().into_iter().filter(is_kafkas) {
        let is_whole = evidence.has_clean_marker && !evidence.has_legacy_loss_marker;
        for (was_alone_in_isr, best) in [(true, Intact), (false, Crashed)] {
            let history = ReplicaHistory::Kafka { was_alone_in_isr };
            let judge = |lacks_records| {
                Trust::of(evidence).replica_condition(ReplicaEvidence { history, lacks_records })
            };
            assert_eq!(judge(false), if is_whole { best } else { Restored }, "{evidence:?}");
            assert_eq!(judge(true), Restored);
        }
    }
}
