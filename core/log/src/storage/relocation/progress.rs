//! The state machine of a future replica that catches up with the current log while that log keeps
//! taking appends.

use ottla_wire::base::{LeaderEpoch, Offset};

/// The most unsynced bytes that a future replica may have when it replaces the current log. Appends
/// are paused while those bytes are synced.
const MAX_UNSYNCED_AT_SWAP: u64 = 1 << 20;

/// The unsynced bytes beyond which the future replica is flushed while catching up.
const SYNC_THRESHOLD: u64 = 16 << 20;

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
/// nearly all of the future replica must be flushed beforehand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveProgress {
    unsynced: u64,
    caught_up: bool,
}

impl MoveProgress {
    /// Creates the state for a new or resumed future replica, none of which is known to be durable.
    #[must_use]
    pub fn new() -> Self {
        Self { unsynced: SYNC_THRESHOLD, caught_up: false }
    }

    /// Returns the next step.
    #[must_use]
    pub fn next(&self) -> Next {
        match *self {
            Self { unsynced, caught_up: true } if unsynced <= MAX_UNSYNCED_AT_SWAP => Next::Swap,
            Self { unsynced, caught_up } if caught_up || unsynced > SYNC_THRESHOLD => Next::Sync,
            _ => Next::Read,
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

    /// Records that `bytes` were appended. `has_all` is whether that reached the log end offset as
    /// of the read.
    pub fn on_appended(&mut self, bytes: u64, has_all: bool) {
        self.unsynced += bytes;
        self.caught_up = has_all;
    }

    /// Records a completed flush. The current log may have grown meanwhile.
    pub fn on_synced(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_swap_happens_when_little_is_left_to_sync() {
        let mut progress = MoveProgress::default();
        for _ in 0..17 {
            assert_eq!(progress.next(), Next::Read);
            assert_eq!(progress.on_found(Found::Records), Change::Append);
            progress.on_appended(1 << 20, false);
        }
        assert_eq!(progress.next(), Next::Sync);
        progress.on_synced();
        progress.on_appended(2 << 20, true);
        assert_eq!(progress.next(), Next::Sync);
        progress.on_synced();
        assert_eq!(progress.next(), Next::Read);
        progress.on_appended(100, true);
        assert_eq!(progress.next(), Next::Swap);
    }

    #[test]
    fn a_future_log_follows_a_truncation() {
        let mut progress = MoveProgress::default();
        progress.on_appended(10, true);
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
