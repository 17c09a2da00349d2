//! Offset lookup by timestamp (ListOffsets).

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{
    Batch, BatchHeader, MAX_DECOMPRESSED_BYTES, RecordIter, TimestampType, verify_crc,
};

use super::Log;
use crate::storage::error::Problem;
use crate::storage::index::LogLocation;
use crate::storage::segment::{Segment, Step};
use crate::storage::{StorageError, names};

/// The most time indexes that [`Log::load_timestamps`] reads in one call.
const LOADS_PER_STEP: usize = 32;

/// The record found by a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimestampHit {
    /// The record's timestamp.
    pub timestamp: i64,
    /// The record's offset.
    pub offset: Offset,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

impl Log {
    /// Loads some of the segments' largest timestamps that a lookup of `timestamp` compares, or
    /// without one, a lookup of the largest. Returns whether all of those are now in memory.
    pub(crate) fn load_timestamps(&mut self, timestamp: Option<i64>) -> Result<bool, StorageError> {
        let start = self.log_start;
        let first = if timestamp.is_some() { self.segment_for(start) } else { 0 };
        let mut loads = 0;
        for at in first..self.segment_count() {
            let largest = match self.closed.get(at).unwrap_or(&self.active).loaded_largest() {
                Some(largest) => largest,
                None if loads == LOADS_PER_STEP => return Ok(false),
                None => {
                    loads += 1;
                    self.with_segment(at, |location, segment| segment.largest(location))?
                }
            };
            if timestamp.is_some_and(|it| largest.timestamp >= it) && largest.offset >= start {
                break;
            }
        }
        Ok(true)
    }

    /// The first record at or after the log start offset whose timestamp is at least `timestamp`
    /// (`UnifiedLog.fetchOffsetByTimestamp`).
    pub(crate) fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
    ) -> Result<Option<TimestampHit>, StorageError> {
        let start = self.log_start;
        for at in self.segment_for(start)..self.segment_count() {
            let hit = self.with_segment(at, |location, segment| {
                if segment.largest(location)?.timestamp < timestamp {
                    return Ok(None);
                }
                first_since(location, segment, timestamp, start)
            })?;
            if hit.is_some() {
                return Ok(hit);
            }
        }
        Ok(None)
    }

    /// The first record that has the largest timestamp of the log (KIP-734).
    pub(crate) fn offset_of_max_timestamp(&mut self) -> Result<Option<TimestampHit>, StorageError> {
        let mut segments = Vec::new();
        for at in 0..self.segment_count() {
            let largest = self.with_segment(at, |location, segment| segment.largest(location))?;
            segments.push((at, largest));
        }
        // The sort is stable, so the earliest of equal timestamps comes first.
        segments.sort_by_key(|(_, largest)| std::cmp::Reverse(largest.timestamp));
        let mut best: Option<TimestampHit> = None;
        for (at, largest) in segments {
            let rank = |hit: TimestampHit| (hit.timestamp, std::cmp::Reverse(hit.offset));
            let is_beaten = best.is_some_and(|best| {
                rank(best) >= (largest.timestamp, std::cmp::Reverse(self.base_at(at)))
            });
            if largest.timestamp < 0 || is_beaten {
                continue;
            }
            let hit = self.with_segment(at, |location, it| newest(location, it, largest.offset))?;
            best = best.into_iter().chain(hit).max_by_key(|hit| rank(*hit));
        }
        Ok(best)
    }

    /// Up to `max_count` segment boundaries in descending order, from the newest that was written
    /// by `timestamp` (`UnifiedLog.legacyFetchOffsetsBefore`). A segment's base offset counts from
    /// the last write to its file, and the log end offset from `now_ms`.
    pub fn boundaries_before(
        &self,
        timestamp: i64,
        max_count: usize,
        now_ms: i64,
    ) -> Result<Vec<Offset>, StorageError> {
        let mut found = Vec::new();
        if timestamp >= now_ms {
            found.push(self.next_offset);
        }
        for at in (0..self.segment_count()).rev() {
            if found.len() >= max_count {
                break;
            }
            let base = self.base_at(at);
            if found.is_empty() {
                let path = self.segment_path(base);
                let stat = self.env.disk.stat(&path);
                let stat = stat.map_err(|error| StorageError::io("stat", &path, error))?;
                if stat.is_none_or(|stat| stat.modified_ms > timestamp) {
                    continue;
                }
            }
            let boundary = base.max(self.log_start);
            if found.last() != Some(&boundary) {
                found.push(boundary);
            }
        }
        found.truncate(max_count);
        Ok(found)
    }

    fn base_at(&self, at: usize) -> Offset {
        self.closed.get(at).unwrap_or(&self.active).base_offset()
    }
}

/// The first record with the largest timestamp of a segment. `indexed` is the last offset of the
/// batch that the time index names for it.
fn newest(
    location: LogLocation<'_>,
    segment: &mut Segment,
    indexed: Offset,
) -> Result<Option<TimestampHit>, StorageError> {
    let step = match segment.find_step(location, indexed)? {
        // A batch that compaction has emptied keeps its timestamp.
        Some(step) if step.is_empty => segment.newest_with_records(location)?,
        step => step,
    };
    let Some(step) = step.filter(|step| step.max_timestamp >= 0) else { return Ok(None) };
    first_record(location, segment, step, |time, _| time == step.max_timestamp)
}

/// The first record of a segment, at or after `start`, whose timestamp is at least `timestamp`.
fn first_since(
    location: LogLocation<'_>,
    segment: &mut Segment,
    timestamp: i64,
    start: Offset,
) -> Result<Option<TimestampHit>, StorageError> {
    let mut from = start;
    while let Some(step) = segment.find_timestamp(location, timestamp, from)? {
        let wanted = |time, offset| time >= timestamp && offset >= start;
        let hit = first_record(location, segment, step, wanted)?;
        if hit.is_some() {
            return Ok(hit);
        }
        from = step.last_offset.plus(1);
    }
    Ok(None)
}

/// The first record of a batch that satisfies `wanted`.
fn first_record(
    location: LogLocation<'_>,
    segment: &mut Segment,
    step: Step,
    wanted: impl Fn(i64, Offset) -> bool,
) -> Result<Option<TimestampHit>, StorageError> {
    if step.is_empty {
        return Ok(None);
    }
    let file = segment.file(location)?;
    let path = || location.path(segment.base_offset(), names::LOG);
    let corrupt = |problem| StorageError::Corrupt {
        path: path(),
        position: u64::from(step.position),
        problem,
    };
    let mut bytes = vec![0; step.size as usize];
    let read = file.read_at(&mut bytes, u64::from(step.position));
    let read = read.map_err(|error| StorageError::read(&path(), step.position.into(), error))?;
    if read < bytes.len() {
        return Err(corrupt(Problem::Truncated));
    }
    let header = BatchHeader::parse_any(&bytes).map_err(|_| corrupt(Problem::Header))?;
    verify_crc(&bytes).map_err(|_| corrupt(Problem::Checksum))?;
    let batch = Batch { header, position: 0, bytes: &bytes };
    let records = RecordIter::copied(&batch, MAX_DECOMPRESSED_BYTES);
    for record in records.map_err(|_| corrupt(Problem::Records))? {
        let record = record.map_err(|_| corrupt(Problem::Records))?;
        let offset = header.base_offset.plus(i64::from(record.offset_delta));
        let timestamp = match header.timestamp_type() {
            TimestampType::CreateTime => {
                header.base_timestamp.saturating_add(record.timestamp_delta)
            }
            TimestampType::LogAppendTime => header.max_timestamp,
        };
        if wanted(timestamp, offset) {
            let leader_epoch = header.partition_leader_epoch;
            return Ok(Some(TimestampHit { timestamp, offset, leader_epoch }));
        }
    }
    Ok(None)
}
