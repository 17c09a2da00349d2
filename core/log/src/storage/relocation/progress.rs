//! The state machine of a future replica that catches up with the current log while that log keeps
//! taking appends.

use ottla_wire::base::{Bug, LeaderEpoch, Offset};

use crate::storage::Disk;

/// With no more unsynced bytes than this, a future replica that has caught up replaces the current
/// log at once. Appends are paused while those bytes are synced.
const SHORT_PAUSE_BYTES: u64 = 1 << 20;

/// How often a future replica that has caught up is flushed to shorten that pause. A busy log grows
/// during each flush, so further rounds would leave just as much.
const MAX_FINAL_SYNCS: u32 = 3;

/// The unsynced bytes beyond which the future replica is flushed while catching up, at first.
const SYNC_THRESHOLD: u64 = 16 << 20;

/// How often that threshold may double. It does whenever the lag has not shrunk from one flush to
/// the next: nothing is copied during a flush, and a slow one may let in more than the threshold.
const MAX_DOUBLINGS: u32 = 4;

/// The result of reading the current log from the future replica's log end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Records, possibly none if the log ends there.
    Records,
    /// The current log was truncated and diverges. Holds its largest epoch not above the future
    /// replica's last one, and that epoch's end offset.
    Diverging(LeaderEpoch, Offset),
    /// The offset is out of range. Holds the current log's start offset.
    OutOfRange(Offset),
}

/// The action that the future replica takes after a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Append the records.
    Append,
    /// Truncate the records that the current log does not have.
    Truncate(LeaderEpoch, Offset),
    /// Empty the log and restart it at this offset.
    TruncateFully(Offset),
}

/// The next step in moving a replica to another log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Read from the future replica's log end offset.
    Read,
    /// Flush the future replica.
    Sync,
    /// Replace the current log with the future replica.
    Swap,
}

/// The progress of a future replica that catches up with the current log while that log keeps
/// taking appends.
///
/// Appends are paused while the future replica replaces the current log. To keep that pause short,
/// the future replica is flushed beforehand, but only a few times: the move must not need an idle
/// moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveProgress {
    /// [`SHORT_PAUSE_BYTES`] on the target's disk.
    short_pause_bytes: u64,
    /// [`SYNC_THRESHOLD`] on the target's disk.
    sync_threshold: u64,
    unsynced: u64,
    caught_up: bool,
    /// The offsets that the future replica lacked after the last append.
    lag: u64,
    /// What `lag` was at the last flush.
    synced_lag: Option<u64>,
    /// How often [`SYNC_THRESHOLD`] has doubled.
    doublings: u32,
    /// The flushes that began when the future replica had caught up.
    final_syncs: u32,
}

impl MoveProgress {
    /// Creates the state for a new or resumed future replica on `disk`, none of which is known to
    /// be durable.
    #[must_use]
    pub fn new(disk: &dyn Disk) -> Self {
        let sync_threshold = disk.scaled(SYNC_THRESHOLD);
        Self {
            short_pause_bytes: disk.scaled(SHORT_PAUSE_BYTES),
            sync_threshold,
            unsynced: sync_threshold,
            caught_up: false,
            lag: 0,
            synced_lag: None,
            doublings: 0,
            final_syncs: 0,
        }
    }

    /// Returns the next step.
    #[must_use]
    pub fn next(&self) -> Next {
        let is_due = self.final_syncs >= MAX_FINAL_SYNCS && !Bug::MoveWaitsForIdleLog.is_planted();
        if self.caught_up && (is_due || self.unsynced <= self.short_pause_bytes) {
            Next::Swap
        } else if self.caught_up || self.unsynced > self.sync_threshold << self.doublings {
            Next::Sync
        } else {
            Next::Read
        }
    }

    /// Handles the result of a read from the future replica's log end offset.
    #[must_use]
    pub fn on_found(&mut self, found: Found) -> Change {
        self.caught_up = false;
        match found {
            Found::Records => Change::Append,
            Found::Diverging(epoch, end) => Change::Truncate(epoch, end),
            Found::OutOfRange(start) => Change::TruncateFully(start),
        }
    }

    /// Records that `bytes` were appended, after which `lag` offsets were left up to the log end
    /// offset as of the read.
    pub fn on_appended(&mut self, bytes: u64, lag: u64) {
        self.unsynced += bytes;
        (self.lag, self.caught_up) = (lag, lag == 0);
    }

    /// Records a completed flush. The current log may have grown meanwhile.
    pub fn on_synced(&mut self) {
        if self.caught_up {
            self.final_syncs += 1;
            debug_assert!(self.final_syncs <= MAX_FINAL_SYNCS, "a move waits for an idle log");
        } else if self.synced_lag.is_some_and(|before| self.lag >= before) {
            self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
        }
        (self.unsynced, self.caught_up, self.synced_lag) = (0, false, Some(self.lag));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::RealDisk;

    fn all_synced() -> MoveProgress {
        MoveProgress { unsynced: 0, ..MoveProgress::new(&RealDisk) }
    }

    #[test]
    fn the_swap_happens_when_little_is_left_to_sync() {
        let mut progress = all_synced();
        for _ in 0..17 {
            assert_eq!(progress.next(), Next::Read);
            assert_eq!(progress.on_found(Found::Records), Change::Append);
            progress.on_appended(1 << 20, 500);
        }
        assert_eq!(progress.next(), Next::Sync);
        progress.on_synced();
        progress.on_appended(2 << 20, 0);
        assert_eq!(progress.next(), Next::Sync);
        progress.on_synced();
        assert_eq!(progress.next(), Next::Read);
        progress.on_appended(100, 0);
        assert_eq!(progress.next(), Next::Swap);
    }

    /// Moves a log of 500 MiB that grows by `growth` MiB during each flush. Returns the MiB that
    /// are unsynced at the swap; `None` if there is none.
    fn unsynced_at_swap(growth: u64) -> Option<u64> {
        let (mut progress, mut lag) = (MoveProgress::new(&RealDisk), 500);
        for _ in 0..10_000 {
            match progress.next() {
                Next::Swap => return Some(progress.unsynced >> 20),
                Next::Sync => {
                    lag += growth;
                    progress.on_synced();
                }
                Next::Read => {
                    let copied = lag.min(1);
                    lag -= copied;
                    progress.on_appended(copied << 20, lag);
                }
            }
        }
        None
    }

    #[test]
    fn a_log_that_grows_during_each_flush_is_swapped_with_only_that_growth_unsynced() {
        for growth in [0, 1, 2, 10, 17, 40, 200] {
            assert_eq!(unsynced_at_swap(growth), Some(growth));
        }
    }

    #[test]
    fn a_future_log_follows_a_truncation() {
        let mut progress = all_synced();
        progress.on_appended(10, 0);
        let parted = Found::Diverging(LeaderEpoch(3), Offset(7));
        assert_eq!(progress.on_found(parted), Change::Truncate(LeaderEpoch(3), Offset(7)));
        assert_eq!(progress.next(), Next::Read);
        assert_eq!(
            progress.on_found(Found::OutOfRange(Offset(9))),
            Change::TruncateFully(Offset(9))
        );
        assert_eq!(progress.next(), Next::Read);
    }
}
