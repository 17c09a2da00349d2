//! Room on the disk ahead of what is written.
//!
//! Without it the file system chooses blocks when it writes pages back, while it holds the file's
//! map of blocks: an append to the same file waits for that, at times for tens of milliseconds.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Log;
use crate::storage::{DirHealth, DiskFile};

/// A segment gets room ahead once it is so large: small ones do not wait.
pub(crate) const FIRST: u32 = 1 << 20;
/// The most room taken at once.
const MOST: u32 = 64 << 20;

/// Room to take, on a thread that may block.
#[derive(Debug)]
pub struct ReserveJob {
    file: Arc<dyn DiskFile>,
    from: u32,
    len: u32,
    seal: Arc<Seal>,
    health: Arc<DirHealth>,
}

/// Whether a segment is written to its end. Room taken after that would stay, and room given back
/// before it may be in use.
#[derive(Debug, Default)]
pub(crate) struct Seal(Mutex<bool>);

impl ReserveJob {
    /// Takes the room. A failure costs no more than that appends may wait.
    pub fn run(self) {
        if *self.seal.0.lock() || !self.health.can_spare(self.len.into()) {
            return;
        }
        match self.file.reserve(self.from.into(), self.len.into()) {
            Ok(()) => self.health.took(self.len.into()),
            Err(error) => tracing::debug!(%error, "no room could be taken ahead"),
        }
    }
}

/// A file that may have room behind its end, which is given back.
#[derive(Debug)]
pub(crate) struct Excess {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) size: u32,
    pub(crate) seal: Arc<Seal>,
}

impl Excess {
    /// Gives it back, unless the segment is written to again: truncation makes an older one active.
    pub(crate) fn give_back(&self) -> io::Result<()> {
        // held meanwhile, so that it is not opened between the look and the cut
        let sealed = self.seal.0.lock();
        if *sealed { self.file.set_len(self.size.into()) } else { Ok(()) }
    }
}

/// How far the file of one segment has been given room.
#[derive(Debug, Default)]
pub(crate) struct Reserved {
    upto: u32,
    seal: Option<Arc<Seal>>,
}

impl Reserved {
    /// What to take for a segment of so many bytes: as much again as it has, in time.
    fn next(&mut self, size: u32, limit: u32) -> Option<(u32, u32)> {
        if size < FIRST || self.upto >= limit {
            return None;
        }
        let step = size.min(MOST);
        let from = self.upto.max(size);
        if from - size > step / 2 {
            return None;
        }
        let len = step.min(limit.saturating_sub(from));
        self.upto = from.saturating_add(len);
        (len > 0).then_some((from, len))
    }

    fn shared_seal(&mut self) -> Arc<Seal> {
        Arc::clone(self.seal.get_or_insert_default())
    }

    /// The segment is written to its end.
    pub(crate) fn close(&self) {
        if let Some(seal) = &self.seal {
            *seal.0.lock() = true;
        }
    }

    /// Whether [`Self::take_seal`] will say that there may be room to give back.
    pub(crate) fn is_sealed(&self) -> bool {
        // a job may hold the lock, but only once the room was taken
        self.upto > 0 && self.seal.as_ref().is_some_and(|seal| *seal.0.lock())
    }

    /// The segment is written to again. Room that a job is about to give back stays; what was taken
    /// so far is not known any more.
    pub(crate) fn reopen(&mut self) {
        if let Some(seal) = std::mem::take(self).seal {
            *seal.0.lock() = false;
        }
    }

    /// The seal, if the segment is sealed and may have room to give back. It is kept here too, as
    /// the segment may be written to again before that is done.
    pub(crate) fn take_seal(&mut self) -> Option<Arc<Seal>> {
        let sealed = self.is_sealed();
        self.upto = if sealed { 0 } else { self.upto };
        self.seal.clone().filter(|_| sealed)
    }
}

impl Log {
    /// Room to take for the active segment, if it will soon need some.
    pub fn take_reserve_job(&mut self) -> Option<ReserveJob> {
        let limit = self.config.segment_bytes;
        let size = self.active.size();
        let (from, len) = self.active.reserved().next(size, limit)?;
        let seal = self.active.reserved().shared_seal();
        let (place, _, active) = self.parts();
        let file = active.file(place).ok()?;
        Some(ReserveJob { file, from, len, seal, health: Arc::clone(&self.env.health) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_taken_ahead_in_growing_steps_up_to_the_segment_size() {
        let mut reserved = Reserved::default();
        let limit = 300 << 20;
        let mut taken: Vec<(u32, u32)> = Vec::new();
        for size in (0..limit).step_by(16 << 10) {
            if let Some((from, len)) = reserved.next(size, limit) {
                assert!(from >= size && len <= MOST);
                taken.push((from, len));
            }
        }
        assert_eq!(taken.first(), Some(&(FIRST, FIRST)));
        let ends = taken.iter().map(|(from, len)| from + len);
        assert!(ends.zip(taken.iter().skip(1)).all(|(end, (from, _))| end == *from));
        assert_eq!(taken.last().map(|(from, len)| from + len), Some(limit));
        assert!(taken.len() < 20, "{}", taken.len());
    }
}
