//! Checkpoints inside a segment, which bound what a recovery or a replay has to read.
//!
//! A checkpoint is a producer snapshot at the log end offset, followed by a flush that moves the
//! recovery point there. It needs no file or rule of its own: a snapshot above the recovery point
//! is never trusted, and that flush covers the indexes, the leader epochs and the snapshot.

use ottla_wire::base::{Offset, Tick};

use super::{PartitionLog, StorageError};

/// The backlog for which a checkpoint is due after one interval. A checkpoint takes about five
/// fsyncs, which a smaller backlog is not worth as often.
const BACKLOG_BYTES: u64 = 128 << 10;
/// The backlog for which a checkpoint is due after `1 / LARGE_DIVISOR` of the interval. It is not
/// due at once, so that a fast writer does not keep its segment under a constant fsync.
const LARGE_BACKLOG_BYTES: u64 = 8 << 20;
const LARGE_DIVISOR: u64 = 6;
/// The intervals after which a checkpoint is due for any backlog.
const MAX_INTERVALS: u64 = 10;
/// How many of the newest snapshots are kept although no segment starts there. The newest one may
/// not be synced yet, or go with a truncation.
pub(super) const KEPT_SNAPSHOTS: usize = 2;

/// The batches that neither a checkpoint nor a roll covers yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    bytes: u64,
    /// The monotonic time of the first of them.
    since_ms: u64,
    /// Whether they have been read again already, and so count as one interval older.
    was_replayed: bool,
}

impl PartitionLog {
    /// Counts appended bytes towards the next checkpoint.
    pub(super) fn add_to_backlog(&mut self, now: Tick, bytes: u64) {
        let empty = Backlog { bytes: 0, since_ms: now.monotonic_ms, was_replayed: false };
        self.backlog.get_or_insert(empty).bytes += bytes;
    }

    /// Counts the bytes that a recovery has read, and that the next one would read again.
    pub(super) fn set_recovered_backlog(&mut self, now: Tick, bytes: u64) {
        self.backlog = Some(Backlog { bytes, since_ms: now.monotonic_ms, was_replayed: true });
    }

    /// Takes note that a truncation has removed a snapshot, and with it an unknown saving.
    pub(super) fn on_checkpoint_lost(&mut self, now: Tick) {
        self.add_to_backlog(now, BACKLOG_BYTES);
    }

    /// Whether a checkpoint will become due without further appends.
    #[must_use]
    pub fn awaits_checkpoint(&self) -> bool {
        self.backlog.is_some()
    }

    /// Whether a checkpoint is due, given `ottla.recovery.checkpoint.interval.ms`.
    #[must_use]
    pub fn is_checkpoint_due(&self, now: Tick, interval_ms: u64) -> bool {
        let Some(Backlog { bytes, since_ms, was_replayed }) = self.backlog else { return false };
        let wait_ms = match bytes {
            LARGE_BACKLOG_BYTES.. => interval_ms / LARGE_DIVISOR,
            BACKLOG_BYTES.. => interval_ms,
            _ => interval_ms.saturating_mul(MAX_INTERVALS),
        };
        let waited_ms = now.monotonic_ms.saturating_sub(since_ms);
        // On a full disk, the snapshot would take space from writes that cannot wait.
        waited_ms.saturating_add(if was_replayed { interval_ms } else { 0 }) >= wait_ms
            && !self.log.health().is_rejecting()
    }

    /// Writes a producer snapshot at the log end offset, and makes a flush due that completes the
    /// checkpoint. Deletes the snapshots of earlier checkpoints, except those from which a replay
    /// would reach one of `needed_offsets`.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn begin_checkpoint(&mut self, needed_offsets: &[Offset]) -> Result<(), StorageError> {
        self.changed = true;
        self.take_snapshot()?;
        self.log.request_recovery_point();
        self.backlog = None;
        let snapshot_for = |offset: &Offset| self.snapshots.range(..=*offset).next_back().copied();
        let needed: Vec<Offset> = needed_offsets.iter().filter_map(snapshot_for).collect();
        let older = self.snapshots.iter().rev().skip(KEPT_SNAPSHOTS);
        let obsolete =
            older.filter(|it| !needed.contains(it) && self.log.segment_base(**it) != **it);
        for offset in obsolete.copied().collect::<Vec<_>>() {
            self.log.delete_snapshot(offset)?;
            self.snapshots.remove(&offset);
        }
        let (partition, offset) = (self.log.partition(), self.log.log_end_offset());
        tracing::debug!(%partition, %offset, "began a checkpoint");
        Ok(())
    }
}

#[cfg(test)]
#[path = "checkpoint_tests.rs"]
mod tests;
