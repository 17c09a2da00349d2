//! Tests of the log of a queue: what retention waits for, and what a pass drops.

use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::Offset;
use ottla_wire::dropped_jobs::end_of_gaps;

use super::fixture::Fixture;
use crate::compaction::{Pass, QueueBacklog, QueueHold, Unfinished};
use crate::storage::LogConfig;
use crate::storage::crash::Survival;

pub(super) const EIGHT_DAYS_MS: u64 = 8 * 86_400_000;

pub(super) struct Queue {
    pub(super) fixture: Fixture,
    hold: Arc<QueueHold>,
}

impl Queue {
    /// Three closed segments of four jobs each, all with the same key.
    pub(super) fn new() -> Self {
        let config = LogConfig { max_expired_bytes: Some(u64::MAX), ..LogConfig::default() };
        let mut fixture = Fixture::with(config);
        for _ in 0..3 {
            fixture.write("customer=first customer=second customer=third customer=fourth");
            fixture.roll();
        }
        Self { fixture, hold: Arc::default() }
    }

    fn end(&self) -> Offset {
        Offset(self.fixture.end())
    }

    pub(super) fn answer(&self, start: i64, finished: impl IntoIterator<Item = Range<i64>>) {
        self.hold.answer(self.end(), Some(Unfinished::except(Offset(start), finished)));
    }

    fn check_retention(&mut self) {
        let (end, now, limit) = (self.end(), self.fixture.now, self.hold.retention_limit());
        let log = &mut self.fixture.log;
        log.keep_unfinished_from(Some(limit));
        log.apply_retention(now, end).unwrap();
        self.hold.on_retention_checked(limit, log.log().may_have_expired(now, end));
    }

    fn assess(&mut self) -> QueueBacklog {
        let (end, now) = (self.end(), self.fixture.now);
        QueueBacklog::assess(&mut self.fixture.log, &self.hold, end, now).unwrap()
    }

    /// Runs a pass if one is due, and returns whether it was.
    pub(super) fn clean(&mut self) -> bool {
        let plan = self.assess().plan(&mut self.fixture.log, self.fixture.now).unwrap();
        let pass = plan.map(|plan| Pass::new(plan, self.fixture.limits));
        pass.map(|pass| self.fixture.finish(pass).unwrap()).is_some()
    }

    fn dropped_end(&self) -> i64 {
        self.fixture.log.log().dropped_end().0
    }

    fn offsets(&mut self) -> Vec<i64> {
        self.fixture.committed().iter().map(|record| record.offset).collect()
    }
}

#[test]
fn retention_asks_before_it_deletes_and_stops_at_the_first_unfinished_job() {
    let mut queue = Queue::new();
    queue.check_retention();
    assert!(!queue.hold.is_asking(), "nothing has expired yet");

    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.check_retention();
    assert!(queue.hold.is_asking());
    assert_eq!(queue.offsets().len(), 12);

    queue.answer(5, []);
    queue.check_retention();
    assert_eq!(queue.offsets(), Vec::from_iter(4..12));
    assert!(!queue.hold.is_check_pending());

    queue.hold.answer(queue.end(), None);
    queue.check_retention();
    assert_eq!(queue.offsets(), [0; 0]);
}

#[test]
fn an_answer_without_queues_does_not_cover_later_records() {
    let mut queue = Queue::new();
    queue.hold.answer(Offset(4), None);
    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.check_retention();
    assert_eq!(queue.offsets(), Vec::from_iter(4..12));
}

#[test]
fn a_pass_drops_only_the_finished_jobs_that_have_expired() {
    let mut queue = Queue::new();
    queue.answer(1, [2..9, 10..14]);
    assert!(!queue.clean(), "the jobs are within the retention");
    assert_eq!(queue.dropped_end(), 0);

    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.fixture.write("customer=young customer=younger");
    queue.fixture.roll();
    queue.answer(1, [2..9, 10..14]);
    assert!(queue.clean());
    assert_eq!(queue.offsets(), [1, 9, 12, 13]);
    assert!(!queue.clean(), "nothing has changed since the last pass");

    queue.fixture.restart(Survival::Written);
    assert_eq!((queue.offsets(), queue.dropped_end()), (vec![1, 9, 12, 13], 12));
}

#[test]
fn markers_and_aborted_records_stay_until_a_later_job_is_dropped() {
    let mut queue = Queue::new();
    queue.fixture.write_transactional(7, "customer=aborted");
    queue.fixture.end_transaction(7, false);
    queue.fixture.write("customer=last");
    queue.fixture.roll();
    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.answer(0, [1..11, 12..14]);
    assert!(queue.clean());
    assert_eq!(queue.dropped_end(), 11);
    assert_eq!(queue.fixture.layout(15), "0:1 8:1 12:1 13:1m 14:1");
    assert_eq!(queue.offsets(), [0, 11, 14]);
}

#[test]
fn no_job_is_dropped_unless_the_dropped_end_rises() {
    let mut queue = Queue::new();
    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.answer(0, [1..3, 4..11]);
    assert!(queue.clean());
    assert_eq!((queue.offsets(), queue.dropped_end()), (vec![0, 3, 11], 11));

    queue.answer(0, std::iter::once(1..11));
    assert!(!queue.clean(), "a reader that has accepted the end 11 would miss the job at 3");
    queue.answer(0, std::iter::once(1..12));
    assert!(queue.clean());
    assert_eq!((queue.offsets(), queue.dropped_end()), (vec![0], 12));
}

#[test]
fn the_gaps_of_a_log_show_its_dropped_end() {
    for (finished, expected) in [(12..13, 0), (1..8, 8), (4..12, 12), (1..10, 12)] {
        let mut queue = Queue::new();
        queue.fixture.wait(EIGHT_DAYS_MS);
        queue.answer(0, [finished]);
        queue.clean();
        let headers = queue.fixture.batches().into_iter().map(|(header, _)| header);
        assert_eq!(end_of_gaps(Offset::ZERO..Offset(12), headers), Offset(expected));
    }
}

#[test]
fn a_copy_lacks_only_the_jobs_that_were_dropped_before_it_got_them() {
    let mut queue = Queue::new();
    let whole = queue.fixture.batches();
    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.answer(0, std::iter::once(1..10));
    assert!(queue.clean());
    let (mut early, mut late) = (Fixture::new(), Fixture::new());
    for (_, batch) in whole {
        early.log.append_as_follower(early.now, &batch).unwrap();
    }
    let mut ends = Vec::new();
    for (_, batch) in queue.fixture.batches() {
        for copy in [&mut early, &mut late] {
            copy.log.inherit_dropped_end(Offset(queue.dropped_end()), &batch).unwrap();
            copy.log.append_as_follower(copy.now, &batch).unwrap();
        }
        ends.push(late.log.log().dropped_end().0);
    }
    assert_eq!((early.log.log().dropped_end(), ends), (Offset::ZERO, vec![4, 10]));
    late.restart(Survival::Written);
    assert_eq!(late.log.log().dropped_end(), Offset(10));
}

#[test]
fn only_unfinished_jobs_count_towards_the_limit() {
    let mut queue = Queue::new();
    queue.fixture.wait(EIGHT_DAYS_MS);
    let size = queue.fixture.log.log().size_in_bytes();
    queue.answer(0, []);
    assert!(!queue.clean(), "an abandoned queue has nothing to drop");
    assert_eq!(queue.hold.kept_bytes(), size);

    queue.answer(0, std::iter::once(1..12));
    queue.assess();
    assert_eq!(queue.hold.kept_bytes(), size / 12);
}

#[test]
fn an_idle_queue_closes_its_active_segment_for_the_cleaner() {
    let mut queue = Queue::new();
    queue.fixture.write("customer=far customer=done customer=done");
    queue.fixture.wait(EIGHT_DAYS_MS);
    queue.answer(12, []);
    assert!(!queue.assess().must_roll);
    queue.answer(12, std::iter::once(13..15));
    assert!(queue.assess().must_roll);
}
