//! Decides how many replica fetchers a broker runs, on which cores, and for which partitions.
//!
//! Unless `num.replica.fetchers` is set, replicas outside the ISR have fetchers of their own, and
//! the number of fetchers follows the number of active threads.

use ottla_wire::base::BrokerId;

use super::fetcher::FetcherId;

/// Without load, so many fetchers share a core before the next core gets any.
pub(super) const FETCHERS_PER_CORE: usize = 4;

/// One thread receives as much as this many can append. More fetchers would only add requests.
pub(super) const MAX_THREADS_WITHOUT_SPREAD: usize = 2;

/// For how many checks in a row fewer threads must be active before fetchers are taken away.
const CHECKS_BEFORE_SHRINK: u32 = 30;

/// How a replica follows its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// It is in the ISR.
    InSync,
    /// It catches up as fast as it can.
    Lagging,
    /// It catches up under a throttle or the reassignment rate. Those are checked between fetches,
    /// so larger or concurrent fetches would exceed them in longer bursts.
    Throttled,
}

/// The inputs of the choice of a partition's fetcher.
#[derive(Debug)]
pub(super) struct Layout {
    cores: usize,
    /// The number of threads that the fetchers are spread over; 1 if they are not spread.
    threads: usize,
    /// The other brokers, in ascending order.
    leaders: Vec<BrokerId>,
    /// For how many checks fewer threads were needed, and the most that any of them needed.
    calm_checks: u32,
    calm_threads: usize,
}

impl Layout {
    /// A layout for `cores` cores, of whose threads `active` are active.
    pub(super) fn new(cores: usize, active: usize) -> Self {
        let threads = threads_for(active);
        Self { cores, threads, leaders: Vec::new(), calm_checks: 0, calm_threads: 1 }
    }

    /// Sets the other brokers, in ascending order. Returns whether the layout has changed.
    pub(super) fn set_leaders(&mut self, leaders: Vec<BrokerId>) -> bool {
        let has_changed = self.leaders != leaders;
        self.leaders = leaders;
        has_changed
    }

    /// Follows the number of active threads: up at once, and down only after a while, because each
    /// change moves most partitions. Returns whether the layout has changed.
    pub(super) fn on_check(&mut self, active: usize) -> bool {
        let before = self.threads;
        self.calm_threads = self.calm_threads.max(threads_for(active));
        self.calm_checks += 1;
        if self.calm_threads >= self.threads || self.calm_checks == CHECKS_BEFORE_SHRINK {
            self.threads = self.calm_threads;
            (self.calm_checks, self.calm_threads) = (0, 1);
        }
        self.threads != before
    }

    /// The fetcher of a partition on `core`. The fetcher's index is the core that it runs on.
    pub(super) fn fetcher(&self, leader: BrokerId, core: usize, pace: Pace) -> FetcherId {
        let core = if pace == Pace::Throttled { 0 } else { core };
        let rank = self.leaders.partition_point(|id| *id < leader);
        let index = if self.threads == 1 {
            // The first core is always active, so a small cluster's replication stays on the thread
            // of its partitions.
            rank / FETCHERS_PER_CORE % self.cores
        } else {
            // The leaders divide the threads, so that connections and responses in memory grow with
            // the sum of threads and leaders, not with their product.
            let per_leader = self.threads.div_ceil(self.leaders.len().max(1));
            (rank * per_leader + core % per_leader) % self.threads
        };
        FetcherId { leader, index, is_catch_up: pace != Pace::InSync }
    }
}

fn threads_for(active: usize) -> usize {
    if active > MAX_THREADS_WITHOUT_SPREAD { active } else { 1 }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The number of fetchers for in-sync partitions on 32 cores, and of the threads that they use.
    fn fetchers_and_threads(active: usize, leaders: i32) -> (usize, usize) {
        let mut layout = Layout::new(32, active);
        layout.set_leaders((1..=leaders).map(|id| BrokerId(100 * id)).collect());
        let pairs = layout.leaders.iter().flat_map(|id| (0..32).map(|core| (*id, core)));
        let all: BTreeSet<_> =
            pairs.map(|(id, core)| layout.fetcher(id, core, Pace::InSync)).collect();
        (all.len(), all.iter().map(|it| it.index).collect::<BTreeSet<_>>().len())
    }

    #[test]
    fn every_active_thread_receives_and_a_small_broker_has_one_fetcher_per_leader() {
        assert_eq!(fetchers_and_threads(1, 2), (2, 1));
        assert_eq!(fetchers_and_threads(2, 2), (2, 1));
        assert_eq!(fetchers_and_threads(1, 29), (29, 8));
        assert_eq!(fetchers_and_threads(16, 1), (16, 16));
        assert_eq!(fetchers_and_threads(16, 2), (16, 16));
        assert_eq!(fetchers_and_threads(32, 29), (58, 32));
    }

    #[test]
    fn a_lagging_replica_shares_no_fetcher_with_one_in_the_isr() {
        let layout = Layout::new(1, 1);
        let fetcher = |pace| layout.fetcher(BrokerId(1), 0, pace);
        assert_ne!(fetcher(Pace::InSync), fetcher(Pace::Lagging));
        assert_ne!(fetcher(Pace::InSync), fetcher(Pace::Throttled));
    }

    #[test]
    fn the_throttled_replicas_of_a_leader_share_one_fetcher() {
        let layout = Layout::new(16, 16);
        let counts = [Pace::Lagging, Pace::Throttled].map(|pace| {
            let fetchers = (0..16).map(|core| layout.fetcher(BrokerId(1), core, pace));
            fetchers.collect::<BTreeSet<_>>().len()
        });
        assert_eq!(counts, [16, 1]);
    }

    #[test]
    fn fetchers_are_added_at_once_and_removed_after_a_lasting_calm() {
        let mut layout = Layout::new(16, 1);
        assert!(!layout.on_check(2));
        assert!(layout.on_check(16));
        for active in [16, 4] {
            assert!((1..CHECKS_BEFORE_SHRINK).all(|_| !layout.on_check(1)));
            layout.on_check(active);
            assert_eq!(layout.threads, active);
        }
        assert_eq!((0..CHECKS_BEFORE_SHRINK).filter(|_| layout.on_check(1)).count(), 1);
        assert_eq!(layout.threads, 1);
    }
}
