//! Slow-disk detection, based on how long file operations take.
//!
//! A file operation also takes long when its thread waits for a CPU. Moving writes to worker
//! threads would only make that worse, and the workers would then seem slow too. So a long
//! operation is blamed on the disk only if its thread slept. That check costs a system call, so it
//! is skipped unless an operation has recently taken long.
//!
//! A core must not be the one that finds out by blocking. So the disk also counts as slow while a
//! worker thread's write, or an fsync that a commit waits for, is overdue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::Disk;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::Tick;
use parking_lot::Mutex;

/// A disk that blocks a core for this many milliseconds is slow.
pub(super) const SLOW_MS: u64 = 8;

/// A worker thread's write or fsync is overdue after this many milliseconds. An idle hard disk
/// syncs in less.
const OVERDUE_MS: u64 = 40;

/// The disk counts as slow for this many milliseconds after the last slow operation.
const COOLDOWN_MS: u64 = 1_000;

/// For this many milliseconds after a long file operation, each operation checks whether its thread
/// slept, to tell a slow disk from a busy CPU.
const WATCH_MS: u64 = 30_000;

/// Detects from the storage actors' file operations whether a directory's disk is slow.
pub(super) struct SlowDiskDetector {
    disk: Arc<dyn Disk>,
    slow_until_ms: AtomicU64,
    watched_until_ms: AtomicU64,
    /// When each watched job becomes overdue, earliest first.
    deadlines_ms: Mutex<VecDeque<u64>>,
    /// The first of those, for which a core takes no lock.
    overdue_from_ms: AtomicU64,
}

/// A job on a worker thread, which is watched until this is dropped.
pub(super) struct WatchedJob {
    detector: Arc<SlowDiskDetector>,
    deadline_ms: u64,
    is_sync: bool,
}

impl Drop for WatchedJob {
    fn drop(&mut self) {
        self.detector.update_deadlines(|deadlines| {
            if let Ok(at) = deadlines.binary_search(&self.deadline_ms) {
                deadlines.remove(at);
            }
        });
        let now_ms = monotonic_ms();
        if self.is_sync && now_ms >= self.deadline_ms {
            self.detector.note_slow(now_ms);
        }
    }
}

/// A file operation in progress on this thread.
#[derive(Clone, Copy)]
pub(super) struct TimedOperation {
    begun_ms: u64,
    sleeps: Option<u64>,
}

impl SlowDiskDetector {
    pub(super) fn of(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            slow_until_ms: 0.into(),
            watched_until_ms: 0.into(),
            deadlines_ms: Mutex::default(),
            overdue_from_ms: u64::MAX.into(),
        }
    }

    /// Counts the disk as slow for as long as a job that starts now is overdue.
    pub(super) fn watch(self: &Arc<Self>) -> WatchedJob {
        let deadline_ms = monotonic_ms() + OVERDUE_MS;
        self.update_deadlines(|deadlines| {
            deadlines.insert(deadlines.partition_point(|it| *it <= deadline_ms), deadline_ms);
        });
        WatchedJob { detector: Arc::clone(self), deadline_ms, is_sync: false }
    }

    /// Like [`Self::watch`]. After an overdue fsync the disk stays slow for a while, because the
    /// next one blocks appends before it is overdue itself.
    pub(super) fn watch_sync(self: &Arc<Self>) -> WatchedJob {
        let mut watched = self.watch();
        watched.is_sync = true;
        watched
    }

    fn update_deadlines(&self, update: impl FnOnce(&mut VecDeque<u64>)) {
        let mut deadlines = self.deadlines_ms.lock();
        update(&mut deadlines);
        let first = deadlines.front().copied().unwrap_or(u64::MAX);
        self.overdue_from_ms.store(first, Ordering::Relaxed);
    }

    pub(super) fn begin(&self, now: Tick) -> TimedOperation {
        let is_watched = now.monotonic_ms < self.watched_until_ms.load(Ordering::Relaxed);
        let sleeps = if is_watched { self.disk.thread_sleeps() } else { None };
        TimedOperation { begun_ms: now.monotonic_ms, sleeps }
    }

    pub(super) fn end(&self, work: TimedOperation) {
        self.record(work, monotonic_ms(), || self.disk.thread_sleeps());
    }

    fn record(&self, work: TimedOperation, now_ms: u64, sleeps: impl FnOnce() -> Option<u64>) {
        if now_ms.saturating_sub(work.begun_ms) < SLOW_MS {
            return;
        }
        self.watched_until_ms.store(now_ms + WATCH_MS, Ordering::Relaxed);
        if work.sleeps.is_some() && work.sleeps == sleeps() {
            return;
        }
        self.note_slow(now_ms);
    }

    fn note_slow(&self, now_ms: u64) {
        if self.slow_until_ms.swap(now_ms + COOLDOWN_MS, Ordering::Relaxed) < now_ms {
            tracing::debug!("slow disk: offloading writes to worker threads");
        }
    }

    /// Counts the disk as slow until the next slow operation ends.
    #[cfg(test)]
    pub(super) fn force_slow(&self) {
        self.slow_until_ms.store(u64::MAX, Ordering::Relaxed);
    }

    pub(super) fn is_slow(&self, now: Tick) -> bool {
        now.monotonic_ms < self.slow_until_ms.load(Ordering::Relaxed)
            || now.monotonic_ms >= self.overdue_from_ms.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::storage::ScratchDisk;
    use ottla_runtime::now;

    use super::*;

    #[test]
    fn the_disk_is_slow_for_as_long_as_a_job_is_overdue() {
        let (detector, begun) = (Arc::new(SlowDiskDetector::of(Arc::new(ScratchDisk))), now());
        let (first, second) = (detector.watch(), detector.watch());
        let much_later = begun.plus_ms(60 * COOLDOWN_MS);
        assert!(!detector.is_slow(begun));
        drop(first);
        assert!(detector.is_slow(much_later));
        drop(second);
        assert!(!detector.is_slow(much_later));
    }

    #[test]
    fn long_work_is_blamed_on_the_disk_unless_its_thread_has_not_slept() {
        for (took_ms, before, after, is_slow) in [
            (SLOW_MS - 1, Some(1), Some(2), false),
            (SLOW_MS, Some(1), Some(1), false),
            (SLOW_MS, Some(1), Some(2), true),
            (SLOW_MS, None, Some(1), true),
            (SLOW_MS, None, None, true),
        ] {
            let (detector, begun) = (SlowDiskDetector::of(Arc::new(ScratchDisk)), now());
            let work = TimedOperation { begun_ms: begun.monotonic_ms, sleeps: before };
            let ended = begun.plus_ms(took_ms);
            detector.record(work, ended.monotonic_ms, || after);
            assert_eq!(detector.is_slow(ended), is_slow, "{took_ms} ms, {before:?} to {after:?}");
            assert!(!detector.is_slow(ended.plus_ms(COOLDOWN_MS)));
            assert_eq!(detector.begin(ended.plus_ms(WATCH_MS)).sleeps, None);
        }
    }
}
