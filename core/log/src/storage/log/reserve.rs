//! Preallocation of disk space ahead of appends.
//!
//! Without preallocation, the file system allocates blocks during write-back while holding the
//! file's extent lock, which can stall an append to that file for tens of milliseconds.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Log;
use crate::storage::{DirHealth, DiskFile};

/// The segment size from which space is preallocated; appends to smaller segments do not stall.
pub(crate) const MIN_PREALLOCATE_SIZE: u32 = 1 << 20;
/// The maximum size of one preallocation.
const MAX_STEP: u32 = 64 << 20;

/// A preallocation to run on a thread that may block.
#[derive(Debug)]
pub struct ReserveJob {
    file: Arc<dyn DiskFile>,
    from: u32,
    len: u32,
    seal: Arc<Seal>,
    health: Arc<DirHealth>,
}

/// Whether a segment is sealed, meaning that it takes no more appends; shared with background jobs.
/// They must not preallocate space for a sealed segment, where it would leak, nor release the space
/// of an unsealed one, where appends may be using it.
#[derive(Debug, Default)]
pub(crate) struct Seal(Mutex<bool>);

impl ReserveJob {
    /// Preallocates the space. A failure only means that appends may stall.
    pub fn run(self) {
        if *self.seal.0.lock() || !self.health.can_spare(self.len.into()) {
            return;
        }
        match self.file.reserve(self.from.into(), self.len.into()) {
            Ok(()) => self.health.record_preallocated(self.len.into()),
            Err(error) => tracing::debug!(%error, "cannot preallocate segment space"),
        }
    }
}

/// A file that may have preallocated space past its end, which is to be released.
#[derive(Debug)]
pub(crate) struct Excess {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) size: u32,
    pub(crate) seal: Arc<Seal>,
}

impl Excess {
    /// Releases the preallocated space past the end of the file, unless a log truncation has made
    /// the segment active again.
    pub(crate) fn release(&self) -> io::Result<()> {
        // Hold the lock so that the segment cannot become active again between this check and
        // `set_len`, which would cut off new appends.
        let sealed = self.seal.0.lock();
        if *sealed { self.file.set_len(self.size.into()) } else { Ok(()) }
    }
}

/// How far one segment's file has been preallocated.
#[derive(Debug, Default)]
pub(crate) struct Reserved {
    upto: u32,
    seal: Option<Arc<Seal>>,
}

impl Reserved {
    /// The start and length of the next range to preallocate for a segment of `size` bytes, if one
    /// is due. The length is the segment's current size, up to `MAX_STEP`. A range is due once the
    /// unused preallocated space is down to half that length.
    fn next(&mut self, size: u32, limit: u32) -> Option<(u32, u32)> {
        if size < MIN_PREALLOCATE_SIZE || self.upto >= limit {
            return None;
        }
        let step = size.min(MAX_STEP);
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

    /// Marks the segment as sealed: it takes no more appends, so preallocation stops and its unused
    /// space may be released.
    pub(crate) fn close(&self) {
        if let Some(seal) = &self.seal {
            *seal.0.lock() = true;
        }
    }

    /// Whether [`Self::take_seal`] will report that there may be space to release.
    pub(crate) fn is_sealed(&self) -> bool {
        // Check `upto` first to avoid the lock when possible: a background job can only be holding
        // it once space has been preallocated.
        self.upto > 0 && self.seal.as_ref().is_some_and(|seal| *seal.0.lock())
    }

    /// Marks the segment as active again. This cancels any pending release and resets the
    /// preallocation state.
    pub(crate) fn reopen(&mut self) {
        if let Some(seal) = std::mem::take(self).seal {
            *seal.0.lock() = false;
        }
    }

    /// If the segment is sealed (takes no more appends) and may have preallocated space to release,
    /// returns the shared flag that says so. `self` keeps its own reference, so that it can cancel
    /// the release if the segment becomes active again first.
    pub(crate) fn take_seal(&mut self) -> Option<Arc<Seal>> {
        let sealed = self.is_sealed();
        self.upto = if sealed { 0 } else { self.upto };
        self.seal.clone().filter(|_| sealed)
    }
}

impl Log {
    /// Returns a preallocation job if the active segment will soon need more space.
    pub(crate) fn take_reserve_job(&mut self) -> Option<ReserveJob> {
        let limit = self.config.segment_bytes;
        let size = self.active.size();
        let (from, len) = self.active.reserved().next(size, limit)?;
        let seal = self.active.reserved().shared_seal();
        let (location, _, active) = self.parts();
        let file = active.file(location).ok()?;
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
                assert!(from >= size && len <= MAX_STEP);
                taken.push((from, len));
            }
        }
        assert_eq!(taken.first(), Some(&(MIN_PREALLOCATE_SIZE, MIN_PREALLOCATE_SIZE)));
        let ends = taken.iter().map(|(from, len)| from + len);
        assert!(ends.zip(taken.iter().skip(1)).all(|(end, (from, _))| end == *from));
        assert_eq!(taken.last().map(|(from, len)| from + len), Some(limit));
        assert!(taken.len() < 20, "{}", taken.len());
    }
}
