//! A copy on its way to the end of a log that others write to.

use ottla_wire::base::{LeaderEpoch, Offset};

/// More bytes than these are not synced while appends wait for the copy to take its place.
const LITTLE: u64 = 1 << 20;

/// So many bytes are synced in one go.
const MUCH: u64 = 16 << 20;

/// What a read of the log found that follows the end of its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Records, or none as the log ends there.
    Records,
    /// The log was cut since and has another history: its largest epoch that is not above the
    /// copy's last one, and where that ends.
    Parted(LeaderEpoch, Offset),
    /// The log has nothing there: it begins at this offset.
    Outside(Offset),
}

/// What the copy has to do with what was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Take the records over.
    Append,
    /// Give up what the log does not have.
    Cut(LeaderEpoch, Offset),
    /// Begin anew at this offset.
    Restart(Offset),
}

/// What comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Read what follows the copy's end.
    Read,
    /// Bring the copy to its disk.
    Sync,
    /// Let it take the log's place.
    Swap,
}

/// A copy on its way to the end of a log that others write to.
///
/// Between two appends it takes the log's place. So that this does not take long, nearly all of it
/// has to be on its disk by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pursuit {
    unsynced: u64,
    is_near: bool,
}

impl Pursuit {
    /// A copy was found again, or made: nobody knows what of it is on disk.
    #[must_use]
    pub fn new() -> Self {
        Self { unsynced: MUCH, is_near: false }
    }

    /// What comes next.
    #[must_use]
    pub fn next(&self) -> Next {
        match *self {
            Self { unsynced, is_near: true } if unsynced <= LITTLE => Next::Swap,
            Self { unsynced, is_near } if is_near || unsynced > MUCH => Next::Sync,
            _ => Next::Read,
        }
    }

    /// The log was read from the copy's end on.
    #[must_use]
    pub fn on_found(&mut self, found: Found) -> Change {
        self.is_near = false;
        match found {
            Found::Records => Change::Append,
            Found::Parted(epoch, end) => Change::Cut(epoch, end),
            Found::Outside(start) => Change::Restart(start),
        }
    }

    /// The copy has taken so many bytes over, and has all that the log had when it was read, or not
    /// yet.
    pub fn on_appended(&mut self, bytes: u64, has_all: bool) {
        self.unsynced += bytes;
        self.is_near = has_all;
    }

    /// The copy is on its disk; the log may have gone on meanwhile.
    pub fn on_synced(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_takes_the_logs_place_when_little_is_left_to_sync() {
        let mut pursuit = Pursuit::default();
        for _ in 0..17 {
            assert_eq!(pursuit.next(), Next::Read);
            assert_eq!(pursuit.on_found(Found::Records), Change::Append);
            pursuit.on_appended(1 << 20, false);
        }
        assert_eq!(pursuit.next(), Next::Sync);
        pursuit.on_synced();
        pursuit.on_appended(2 << 20, true);
        assert_eq!(pursuit.next(), Next::Sync);
        pursuit.on_synced();
        assert_eq!(pursuit.next(), Next::Read);
        pursuit.on_appended(100, true);
        assert_eq!(pursuit.next(), Next::Swap);
    }

    #[test]
    fn a_copy_follows_a_log_that_was_cut() {
        let mut pursuit = Pursuit::default();
        pursuit.on_appended(10, true);
        let parted = Found::Parted(LeaderEpoch(3), Offset(7));
        assert_eq!(pursuit.on_found(parted), Change::Cut(LeaderEpoch(3), Offset(7)));
        assert_eq!(pursuit.next(), Next::Read);
        assert_eq!(pursuit.on_found(Found::Outside(Offset(9))), Change::Restart(Offset(9)));
        assert_eq!(pursuit.next(), Next::Read);
    }
}
