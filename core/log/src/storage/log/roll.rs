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

    /// Whether `MAX_UNSYNCED_SEGMENTS` closed segments still have open files that await a sync.
    /// Rolling is then deferred for as long as the active segment can grow. Otherwise settings that
    /// demand a new segment per batch would open files faster than any disk can sync them.
    fn has_flush_backlog(&self) -> bool {
        // Segments covered by an in-flight flush count as waiting too, because the flush job keeps
        // their files open.
        let synced = if self.is_flushing() { self.recovery_point() } else { self.next_offset };
        let waits = |segment: &Segment| {
            segment.is_open() && (segment.is_unsynced() || segment.base_offset() >= synced)
        };
        self.closed.len() >= MAX_UNSYNCED_SEGMENTS
            && self.closed.iter().rev().take(MAX_UNSYNCED_SEGMENTS).all(waits)
    }

    /// Whether a coalesced write of `bytes` bytes that ends at offset `last` fits in the active
    /// segment without a roll. `batches` is the number of batches in the write before its last one.
    /// Always false for an empty segment, whose first batch is written alone.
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
        // Leave index space for the batches not yet written, each of which may get an index entry.
        let taken = u32::try_from(batches.saturating_mul(ENTRY)).unwrap_or(u32::MAX);
        let left = self.config.segment_index_bytes.saturating_sub(taken);
        let begun = self.active.size() > 0;
        begun && !self.active.index_is_full(left) && !self.must_roll(now, bytes, timestamp, last)
    }

    /// Whether the active segment has records and is older than `age_ms`, both by its first
    /// timestamp and since it was created. The second condition keeps records with old timestamps
    /// from getting a segment each.
    #[must_use]
    pub fn is_active_older(&self, now: Tick, age_ms: i64) -> bool {
        self.active.size() > 0 && self.active.age_ms(now.wall_ms) > age_ms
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
            // The active segment is empty and already starts at `base`, so there is nothing to
            // roll. An append only gets here if `segment.index.bytes` is so small that an empty
            // index counts as full.
            return Ok(base);
        }
        let (location, _, active) = self.parts();
        match active.seal(location) {
            // A corrupt index is rebuilt when the segment is next read.
            Err(StorageError::Corrupt { .. }) | Ok(()) => {}
            failed => self.poison(failed)?,
        }
        self.list_roll(base)?;
        let fresh =
            self.fresh_segment(now, base).inspect_err(|_| self.is_manifest_behind = true)?;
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
    /// have reached, so that the offsets of lost records are not reused. Also rolls a new segment
    /// if the active one ends in corrupt bytes, because their extent is unknown. Returns true if
    /// this leaves a gap in the offsets.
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
            "log tail is lost: new records start at next_offset, and the offsets before it are \
             skipped unless a replica or a pending file has them"
        );
        self.roll_at(now, from)?;
        self.lost_from = Some(self.next_offset);
        self.next_offset = from;
        Ok(true)
    }

    /// Creates a new segment and creates its file immediately rather than on the first write. Once
    /// the older segments are deleted, that file's name is the only record of the log end offset.
    pub(super) fn fresh_segment(&self, now: Tick, base: Offset) -> Result<Segment, StorageError> {
        let jitter = jitter(&self.config, &self.partition, base);
        let mut fresh = Segment::new(base, now.wall_ms, jitter);
        let location = LogLocation { disk: &*self.env.disk, dir: &self.dir };
        self.poison(fresh.file(location))?;
        Ok(fresh)
    }
}

/// The jitter subtracted from `segment.ms` for one segment, up to `segment.jitter.ms`, so that many
/// partitions do not roll at once. Kafka picks it at random; this code has no random number
/// generator, so it hashes the partition and the base offset.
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
