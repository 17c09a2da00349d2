//! Tests of the cleaner's scheduler.

use super::*;
use crate::compaction::Due;

const RULES: SchedulerRules = SchedulerRules { threads: 1, backoff_ms: 15_000 };

fn log(name: &str, due: Option<Due>, dirty_bytes: u64) -> Candidate<()> {
    let mut backlog = Backlog::default();
    (backlog.due, backlog.dirty_bytes, backlog.clean_bytes) = (due, dirty_bytes, 100);
    Candidate { partition: TopicPartition::new(name, 0), location: (), backlog }
}

fn dirty(name: &str, bytes: u64) -> Candidate<()> {
    log(name, Some(Due::DirtyRatio), bytes)
}

/// A scheduler whose calls return their outputs as words.
#[derive(Default)]
struct Driver {
    scheduler: Scheduler<()>,
    now: Tick,
}

fn words(out: Vec<SchedulerOutput<()>>) -> String {
    let word = |output| match output {
        SchedulerOutput::<()>::Survey => "survey".to_owned(),
        SchedulerOutput::Clean(log) => log.partition.topic.to_string(),
    };
    out.into_iter().map(word).collect::<Vec<_>>().join(" ")
}

impl Driver {
    fn wait(&mut self, ms: u64, rules: SchedulerRules) -> String {
        let mut out = Vec::new();
        self.now = self.now.plus_ms(ms);
        self.scheduler.on_time(self.now, rules, &mut out);
        words(out)
    }

    fn surveyed(&mut self, logs: &[Candidate<()>]) -> String {
        let mut out = Vec::new();
        self.scheduler.on_surveyed(self.now, logs.to_vec(), &mut out);
        words(out)
    }

    fn finished(&mut self, name: &str, outcome: Outcome) -> String {
        let mut out = Vec::new();
        self.scheduler.on_finished(self.now, &TopicPartition::new(name, 0), outcome, &mut out);
        words(out)
    }
}

fn failed(is_transient: bool) -> Outcome {
    Outcome::Failed { reason: "cause".to_owned(), is_transient }
}

#[test]
fn one_survey_serves_all_due_logs_in_order_of_urgency() {
    let mut it = Driver::default();
    assert_eq!(it.wait(0, RULES), "survey");
    let (late, expired) =
        (log("late", Some(Due::MaxLag), 1), log("expired", Some(Due::DeleteHorizon), 0));
    let logs = [dirty("half", 100), expired, log("idle", None, 50), dirty("most", 900), late];
    assert_eq!(it.surveyed(&logs), "late");
    assert_eq!((it.scheduler.summary().logs, it.scheduler.summary().dirty_bytes), (4, 1001));
    for pair in ["late", "most", "half", "expired", "survey"].windows(2) {
        assert_eq!(it.finished(pair[0], Outcome::Cleaned), pair[1]);
    }
    assert_eq!(it.surveyed(&[]), "");
    assert_eq!(it.scheduler.summary(), Summary::default());
    assert_eq!(it.wait(14_999, RULES), "");
    assert_eq!(it.wait(1, RULES), "survey");
    assert_eq!(it.wait(15_000, RULES), "");
}

#[test]
fn the_thread_count_bounds_the_passes_and_a_log_has_one_at_a_time() {
    let mut it = Driver::default();
    let logs = [dirty("a", 300), dirty("b", 200), dirty("c", 100)];
    it.wait(0, SchedulerRules { threads: 0, ..RULES });
    assert_eq!(it.surveyed(&logs), "");
    assert_eq!(it.scheduler.summary().dirty_bytes, 600);
    assert_eq!(it.wait(1, SchedulerRules { threads: 2, ..RULES }), "a b");
    assert_eq!(it.wait(15_000, SchedulerRules { threads: 2, ..RULES }), "survey");
    assert_eq!(it.surveyed(&logs), "");
    assert_eq!(it.wait(1, SchedulerRules { threads: 9, ..RULES }), "c");
    assert_eq!(it.finished("a", Outcome::Abandoned), "");
}

#[test]
fn a_failure_delays_only_its_own_log_and_for_longer_each_time() {
    let mut it = Driver::default();
    let logs = [dirty("bad", 900), dirty("good", 200)];
    it.wait(0, RULES);
    assert_eq!(it.surveyed(&logs), "bad");
    for wait_ms in [60_000, 120_000, 240_000] {
        assert_eq!(it.finished("bad", failed(false)), "good");
        it.finished("good", Outcome::Abandoned);
        it.wait(wait_ms - 15_000, RULES);
        assert_eq!(it.surveyed(&logs[..1]), "");
        assert_eq!((it.scheduler.failures().len(), it.scheduler.summary().logs), (1, 0));
        it.wait(15_000, RULES);
        assert_eq!(it.surveyed(&logs), "bad");
    }
    it.finished("bad", Outcome::Cleaned);
    assert!(it.scheduler.failures().is_empty());
}

#[test]
fn a_full_disk_is_retried_at_the_next_survey_and_a_deleted_log_is_forgotten() {
    let mut it = Driver::default();
    for _ in 0..3 {
        assert_eq!(it.wait(15_000, RULES), "survey");
        assert_eq!(it.surveyed(&[dirty("a", 900)]), "a");
        assert_eq!(it.finished("a", failed(true)), "");
    }
    it.wait(15_000, RULES);
    it.surveyed(&[]);
    assert!(it.scheduler.failures().is_empty());
}

#[test]
fn a_repaired_log_is_retried_at_the_next_survey() {
    let (mut it, logs) = (Driver::default(), [dirty("a", 900)]);
    it.wait(0, RULES);
    it.surveyed(&logs);
    it.finished("a", failed(false));
    it.scheduler.on_repaired(&logs[0].partition);
    it.wait(15_000, RULES);
    assert_eq!(it.surveyed(&logs), "a");
}
