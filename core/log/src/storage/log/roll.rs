//! When and how a new segment is rolled.

use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_wire::base::{Offset, Tick, TopicPartition};

use super::Log;
use crate::storage::index::LogLocation;
use crate::storage::segment::{MAX_SIZE, Segment};
use crate::storage::{LogConfig, StorageError};

/// The maximum number of closed segments per log that await a sync, each with three open files.
const MAX_UNSYNCED_SEGMENTS: usize = 32;

impl Log {
    /// Kafka's condition (`LogSegment.shouldRoll`): the bytes do not fit, the segment is too old,
    /// an index is full, or an offset is too far from the base offset.
    pub(super) fn must_roll(
        &self,
        now: Tick,
        bytes: usize,
        timestamp: i64,
        last_offset: Offset,
    ) -> bool {
        let active = &self.active;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let available = self.config.segment_bytes.min(MAX_SIZE).checked_sub(bytes);
        let full = active.size() > 0 && available.is_none_or(|available| active.size() > available);
        let waited = active.time_waited(now.wall_ms, timestamp);
        let old = self.config.segment_ms >= 0
            && active.size() > 0
            && waited > self.config.segment_ms.saturating_sub(active.jitter_ms());
        let due = full || old || active.index_is_full(self.config.segment_index_bytes);
        let over = MAX_SIZE.checked_sub(bytes).is_none_or(|available| active.size() > available);
        (due && !self.has_flush_backlog())
            || (over && active.size() > 0)
            || !active.can_hold(last_offset)
    }

    /// Whether so many closed segments await a sync, with their files open, that rolling is
    /// deferred while the active segment can still grow. Settings can demand a segment per batch,
    /// faster than any disk can sync.
    fn has_flush_backlog(&self) -> bool {
        // An in-flight flush keeps those files open too.
        let synced = if self.is_flushing() { self.recovery_point() } else { self.next_offset };
        let waits = |segment: &Segment| {
            segment.is_open() && (segment.is_unsynced() || segment.base_offset() >= synced)
        };
        self.closed.len() >= MAX_UNSYNCED_SEGMENTS
            && self.closed.iter().rev().take(MAX_UNSYNCED_SEGMENTS).all(waits)
    }

    /// Whether `bytes`, which include `batches` earlier batches not yet written and end at offset
    /// `last`, fit in the active segment. The first batch of a segment is always written alone.
    pub(in crate::storage) fn fits_active_segment(
        &self,
        now: Tick,
        bytes: usize,
        batches: usize,
        timestamp: i64,
        last: Offset,
    ) -> bool {
        /// The size of a time index entry, the larger of the two kinds.
        const ENTRY: usize = 12;
        // Each batch may get an entry.
        let taken = u32::try_from(batches.saturating_mul(ENTRY)).unwrap_or(u32::MAX);
        let left = self.config.segment_index_bytes.saturating_sub(taken);
        let begun = self.active.size() > 0;
        begun && !self.active.index_is_full(left) && !self.must_roll(now, bytes, timestamp, last)
    }

    /// Rolls a new segment at the log end offset, whether or not the active one is full. If the
    /// active segment is empty, only returns its base offset.
    pub fn roll(&mut self, now: Tick) -> Result<Offset, StorageError> {
        self.env.health.check()?;
        self.roll_at(now, self.next_offset)
    }

    /// Rolls a new segment that starts at `first`, at or after the log end offset.
    pub(super) fn roll_at(&mut self, now: Tick, first: Offset) -> Result<Offset, StorageError> {
        let base = first.max(self.next_offset);
        if self.active.size() == 0 && self.active.base_offset() == base {
            // An empty segment needs no roll; an append only gets here if an absurd setting makes
            // an empty index full.
            return Ok(base);
        }
        let (location, _, active) = self.parts();
        match active.seal(location) {
            // A corrupt index is rebuilt when the segment is next read.
            Err(StorageError::Corrupt { .. }) | Ok(()) => {}
            failed => self.poison(failed)?,
        }
        let fresh = self.fresh_segment(now, base)?;
        self.active.sealed();
        let full = std::mem::replace(&mut self.active, fresh);
        let base_of_full = full.base_offset();
        self.closed.push_back(full);
        self.note_open(base_of_full);
        self.flush.rolled();
        debug_assert!(base_of_full <= base, "segment {base} rolled after segment {base_of_full}");
        tracing::debug!(partition = %self.partition, base_offset = %base, "rolled a new segment");
        Ok(base)
    }
}

impl Log {
    /// Ensures that the next record gets an offset of at least `end`, which the log is known to
    /// have reached, so that no offset is reused. The extent of corruption at the tail is unknown,
    /// so nothing is appended after it in the same file. Returns true if this leaves a gap.
    pub(super) fn skip_lost_tail(&mut self, now: Tick, end: Offset) -> Result<bool, StorageError> {
        let active = &self.active;
        let ends_whole = active.corruptions().last().is_none_or(|damage| damage.next.is_some());
        let mut from = end.max(self.next_offset);
        if from == self.next_offset && ends_whole {
            return Ok(false);
        }
        if from == active.base_offset() && active.size() > 0 {
            from = from.plus(1);
        }
        tracing::warn!(
            partition = %self.partition, found_upto = %self.next_offset, next_offset = %from,
            "log tail is lost: skipping its offsets, new records start at next_offset"
        );
        self.roll_at(now, from)?;
        self.lost_from = Some(self.next_offset);
        self.next_offset = from;
        Ok(true)
    }

    /// Creates a new segment and its file at once: after older segments are deleted, only that
    /// file's name records the log end offset.
    pub(super) fn fresh_segment(&self, now: Tick, base: Offset) -> Result<Segment, StorageError> {
        let jitter = jitter(&self.config, &self.partition, base);
        let mut fresh = Segment::new(base, now.wall_ms, jitter);
        let location = LogLocation { disk: &*self.env.disk, dir: &self.dir };
        self.poison(fresh.file(location))?;
        Ok(fresh)
    }
}

/// The jitter subtracted from `segment.ms` for one segment, up to `segment.jitter.ms`, so that many
/// partitions do not roll at once. Kafka picks it at random; core has no RNG and uses a hash.
pub(super) fn jitter(config: &LogConfig, partition: &TopicPartition, base: Offset) -> i64 {
    let max = config.segment_jitter_ms.min(config.segment_ms);
    if max <= 0 {
        return 0;
    }
    let mut hasher = DefaultHasher::new();
    partition.hash(&mut hasher);
    base.hash(&mut hasher);
    (hasher.finish() >> 1).cast_signed() % max
}
