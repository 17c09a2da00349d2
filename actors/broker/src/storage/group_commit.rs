//! Decides whether a log's next fsync waits a moment for more writers.
//!
//! Writers that each wait for their acknowledgement split into two groups: one is being fsynced
//! while the other waits, so every write takes two fsyncs. If the next fsync starts only when the
//! acknowledged group has written again, one fsync serves them all. That pays only while writers
//! return much faster than the disk syncs, so it is tried less often after each failure.

use std::time::Duration;

use tokio::time::Instant;

/// Timers have this resolution, so a shorter wait cannot be bounded.
const MIN_WAIT: Duration = Duration::from_millis(1);
const MAX_WAIT: Duration = Duration::from_millis(10);
/// After consecutive failures, up to 2 to the power of this many fsyncs start without a wait.
const MAX_BACKOFF_SHIFT: u32 = 8;

/// When an fsync that is due starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    Now,
    /// When more writes have arrived. The caller must also ask again at this time.
    By(Instant),
    /// Likewise, and the time has been reported.
    Later,
}

#[derive(Debug)]
struct Wait {
    writes: usize,
    until: Instant,
    is_reported: bool,
}

/// The state machine of one log.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// When the latest fsync started.
    started: Option<Instant>,
    wait: Option<Wait>,
    failures: u32,
    skips_left: u32,
}

impl GroupCommit {
    /// An fsync is due for `waiting` writes.
    pub(super) fn on_due(&mut self, now: Instant, waiting: usize) -> Start {
        match &mut self.wait {
            None => {}
            Some(wait) if waiting >= wait.writes => self.failures = 0,
            Some(wait) if now < wait.until => {
                let is_reported = std::mem::replace(&mut wait.is_reported, true);
                return if is_reported { Start::Later } else { Start::By(wait.until) };
            }
            Some(_) => {
                self.failures = (self.failures + 1).min(MAX_BACKOFF_SHIFT);
                self.skips_left = 1 << self.failures;
            }
        }
        (self.started, self.wait) = (Some(now), None);
        Start::Now
    }

    /// An fsync has ended, during which `writes` writes were waiting for it or for the next one.
    pub(super) fn on_synced(&mut self, now: Instant, writes: usize) {
        let Some(started) = self.started.take() else { return };
        let limit = ((now - started) / 2).min(MAX_WAIT);
        if self.skips_left > 0 {
            self.skips_left -= 1;
        } else if writes > 1 && limit >= MIN_WAIT {
            self.wait = Some(Wait { writes, until: now + limit, is_reported: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Runs an fsync of `took`, which starts at once. Returns when it ends.
    fn sync(commit: &mut GroupCommit, now: Instant, took: Duration, writes: usize) -> Instant {
        assert_eq!(commit.on_due(now, writes), Start::Now);
        commit.on_synced(now + took, writes);
        now + took
    }

    #[test]
    fn the_next_fsync_starts_when_all_writers_are_back() {
        let mut commit = GroupCommit::default();
        let now = sync(&mut commit, Instant::now(), 6 * MS, 64);
        assert_eq!(commit.on_due(now, 30), Start::By(now + 3 * MS));
        assert_eq!(commit.on_due(now + MS, 63), Start::Later);
        assert_eq!(commit.on_due(now + MS, 64), Start::Now);
    }

    #[test]
    fn a_lone_writer_or_a_fast_disk_never_waits() {
        for (took, writes) in [(50 * MS, 1), (MS, 64)] {
            let mut commit = GroupCommit::default();
            let now = sync(&mut commit, Instant::now(), took, writes);
            assert_eq!(commit.on_due(now, 1), Start::Now);
        }
    }

    #[test]
    fn writers_that_do_not_return_are_waited_for_less_and_less() {
        let (mut commit, mut now, mut waits) = (GroupCommit::default(), Instant::now(), Vec::new());
        for round in 0..40 {
            if let Start::By(until) = commit.on_due(now, 2) {
                assert_eq!(until, now + MAX_WAIT);
                now = until;
                assert_eq!(commit.on_due(now, 2), Start::Now);
                waits.push(round);
            }
            now += 100 * MS;
            commit.on_synced(now, 4);
        }
        assert_eq!(waits, [1, 4, 9, 18, 35]);
    }
}
