//! Decides which commits of transaction version 1 share the fsyncs of their markers.
//!
//! Nothing waits for those fsyncs but the producer's next transaction. So the commit of a producer
//! that usually pauses joins a group, which is fsynced during that pause.
//!
//! An fsync of only some logs of a group would let a power loss tear its transactions. So the whole
//! group starts as soon as another transaction needs an fsync that may cover a part of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ottla_wire::base::{ProducerId, TopicPartition};

/// The longest time for which the fsyncs of a commit are deferred.
const MAX_DELAY_MS: u64 = 50;

/// How much a producer's delay grows with each long pause. A short pause lowers it at once, so that
/// a producer with irregular pauses rarely has to wait.
const DELAY_STEP_MS: u64 = 4;

/// The most partitions in a group, unless one commit has them all. A storage actor fsyncs this many
/// logs at once, so a larger group would hold up other fsyncs.
const MAX_PARTITIONS: usize = 16;

/// The most producers whose pauses are remembered.
const MAX_PRODUCERS: usize = 4_096;

/// A commit whose markers are about to be written.
pub(super) struct Commit<'a> {
    pub(super) producer_id: ProducerId,
    /// The partition of `__transaction_state` that has the decision.
    pub(super) coordinator: i32,
    pub(super) partitions: &'a [TopicPartition],
}

#[derive(Default)]
struct Pause {
    /// The time of the producer's last commit, until its next transaction begins.
    since_ms: Option<u64>,
    /// At most half of its last pause, which leaves the other half for the fsyncs.
    delay_ms: u64,
}

struct Deferred<G> {
    group: Arc<G>,
    due_ms: u64,
    coordinators: BTreeSet<i32>,
    partitions: BTreeSet<TopicPartition>,
}

/// The schedule of one broker. It starts the fsyncs of a group `G` by dropping it.
pub(super) struct SyncSchedule<G> {
    pauses: BTreeMap<ProducerId, Pause>,
    /// When markers were last fsynced. Delays count from here, so a lone producer has none.
    started_ms: u64,
    deferred: Option<Deferred<G>>,
}

impl<G> SyncSchedule<G> {
    pub(super) fn new() -> Self {
        Self { pauses: BTreeMap::new(), started_ms: 0, deferred: None }
    }

    /// Returns the group that the markers of `commit` wait in, for as long as it exists.
    pub(super) fn on_commit(
        &mut self,
        now_ms: u64,
        commit: &Commit<'_>,
        new_group: impl FnOnce() -> G,
    ) -> Weak<G> {
        if self.pauses.len() >= MAX_PRODUCERS {
            self.pauses.clear();
        }
        let pause = self.pauses.entry(commit.producer_id).or_default();
        pause.since_ms = Some(now_ms);
        let due_ms = self.started_ms + pause.delay_ms;
        if due_ms <= now_ms {
            self.start(now_ms);
            return Weak::new();
        }
        let deferred = self.deferred.get_or_insert_with(|| Deferred {
            group: Arc::new(new_group()),
            due_ms,
            coordinators: BTreeSet::new(),
            partitions: BTreeSet::new(),
        });
        let limit = MAX_PARTITIONS.max(deferred.partitions.len()).max(commit.partitions.len());
        deferred.due_ms = deferred.due_ms.min(due_ms);
        deferred.coordinators.insert(commit.coordinator);
        deferred.partitions.extend(commit.partitions.iter().cloned());
        let group = Arc::downgrade(&deferred.group);
        if deferred.partitions.len() > limit {
            self.start(now_ms);
        }
        group
    }

    /// A request will fsync the log of `coordinator`, and may first wait for a commit there.
    /// `adding` is its producer, if it adds partitions.
    pub(super) fn on_request(&mut self, now_ms: u64, coordinator: i32, adding: Option<ProducerId>) {
        if let Some(pause) = adding.and_then(|id| self.pauses.get_mut(&id))
            && let Some(since_ms) = pause.since_ms.take()
        {
            let limit = MAX_DELAY_MS.min((now_ms - since_ms) / 2);
            pause.delay_ms = limit.min(pause.delay_ms + DELAY_STEP_MS);
        }
        if self.deferred.as_ref().is_some_and(|it| it.coordinators.contains(&coordinator)) {
            self.start(now_ms);
        }
    }

    pub(super) fn on_time(&mut self, now_ms: u64) {
        if self.next_deadline().is_some_and(|due_ms| due_ms <= now_ms) {
            self.start(now_ms);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.deferred.as_ref().map(|it| it.due_ms)
    }

    /// Starts all deferred fsyncs.
    pub(super) fn start(&mut self, now_ms: u64) {
        self.started_ms = now_ms;
        self.deferred = None;
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// When the last fsyncs of [`after_long_pauses`] have started.
    const START: u64 = 10_000;

    /// Commits as the producer `id`, whose coordinator has the same number.
    fn commit(schedule: &mut SyncSchedule<()>, now: u64, id: i32, indexes: Range<i32>) -> Weak<()> {
        let partitions: Vec<_> = indexes.map(|index| TopicPartition::new("t", index)).collect();
        let producer_id = ProducerId(id.into());
        schedule.on_request(now, id, Some(producer_id));
        let commit = Commit { producer_id, coordinator: id, partitions: &partitions };
        schedule.on_commit(now, &commit, || ())
    }

    fn is_deferred(group: &Weak<()>) -> bool {
        group.strong_count() > 0
    }

    /// A schedule in which the producers 0 to 2 have the longest delay.
    fn after_long_pauses() -> SyncSchedule<()> {
        let mut schedule = SyncSchedule::new();
        for now in (0..START).step_by(200) {
            for id in 0..3 {
                commit(&mut schedule, now, id, 0..1);
            }
        }
        schedule.start(START);
        schedule
    }

    #[test]
    fn producers_that_pause_share_a_group_until_its_deadline() {
        let mut schedule = after_long_pauses();
        let first = commit(&mut schedule, START + 10, 0, 0..100);
        let second = commit(&mut schedule, START + 20, 1, 0..3);
        schedule.on_time(START + MAX_DELAY_MS - 1);
        assert!(is_deferred(&first) && first.ptr_eq(&second));
        schedule.on_time(START + MAX_DELAY_MS);
        assert!(!is_deferred(&first));
    }

    #[test]
    fn a_lone_producer_is_never_deferred() {
        for period in [1, 20, 200] {
            let mut schedule = SyncSchedule::new();
            assert!((0..50).all(|n| !is_deferred(&commit(&mut schedule, n * period, 0, 0..1))));
        }
    }

    #[test]
    fn a_producer_that_returns_early_starts_its_group_and_loses_its_delay() {
        let mut schedule = after_long_pauses();
        let group = commit(&mut schedule, START, 0, 0..1);
        schedule.on_request(START + 1, 0, Some(ProducerId(0)));
        assert!(!is_deferred(&group));
        assert!(!is_deferred(&commit(&mut schedule, START + 1, 0, 0..1)));
    }

    #[test]
    fn no_other_transaction_fsyncs_a_part_of_a_group() {
        let mut schedule = after_long_pauses();
        let group = commit(&mut schedule, START, 0, 0..2);
        schedule.on_request(START, 7, None);
        assert!(is_deferred(&group), "that log has no decision of the group");
        schedule.on_request(START, 0, None);
        assert!(!is_deferred(&group));

        let group = commit(&mut schedule, START, 1, 0..2);
        assert!(is_deferred(&group));
        let of_new_producer = commit(&mut schedule, START, 7, 0..1);
        assert!(!is_deferred(&group) && !is_deferred(&of_new_producer));
    }

    #[test]
    fn commits_in_different_partitions_do_not_pile_up() {
        let mut schedule = after_long_pauses();
        commit(&mut schedule, START, 0, 0..8);
        assert!(is_deferred(&commit(&mut schedule, START, 1, 8..16)));
        assert!(!is_deferred(&commit(&mut schedule, START, 2, 16..17)));
    }
}
