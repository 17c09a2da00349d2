//! Finds the extents for a range of offsets, and the batches and records in one of them.

use std::ops::Range;

use ottla_log::storage::{FoundOffset, OffsetQuery};
use ottla_wire::base::Offset;
use ottla_wire::record::{
    BatchIter, MAX_DECOMPRESSED_BYTES, RecordError, RecordIter, TimestampType,
};

use crate::{Extent, SavedLog};

/// The catalog lacks records that the metadata counts as tiered. Unless it is merely outdated, this
/// is not the bucket that they were copied to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bucket does not list offsets {} to {}: check ottla.remote.url", .0.start, .0.end)]
pub struct NotSaved(pub Range<Offset>);

/// The extents with the records in `offsets`. What lies between them is a gap (KAFKA-15388).
///
/// # Errors
/// `saved` does not cover the offsets, so that a missing extent proves no gap.
pub fn extents_in(saved: Option<&SavedLog>, offsets: Range<Offset>) -> Result<&[Extent], NotSaved> {
    let saved = saved.filter(|it| it.start <= offsets.start && offsets.end <= it.stable);
    let Some(saved) = saved else { return Err(NotSaved(offsets)) };
    let extents = saved.extents_from(offsets.start);
    Ok(extents.split_at(extents.partition_point(|it| it.base < offsets.end)).0)
}

/// Consecutive batches of an extent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// Their position in the extent.
    pub bytes: Range<usize>,
    /// Their offsets.
    pub offsets: Range<Offset>,
}

/// The first batches with any of `offsets`, up to `max_bytes` but at least one; `None` in a gap.
#[must_use]
pub fn select_batches(
    extent: &[u8],
    offsets: Range<Offset>,
    max_bytes: usize,
) -> Option<Selection> {
    // The batches were checked for the upload, and the extent's checksum after the download.
    let mut batches = BatchIter::new(extent)
        .map_while(Result::ok)
        .skip_while(|it| it.header.last_offset() < offsets.start)
        .take_while(|it| it.header.base_offset < offsets.end);
    let first = batches.next()?;
    let further =
        batches.take_while(|it| it.position + it.bytes.len() - first.position <= max_bytes);
    let last = further.last().unwrap_or(first);
    Some(Selection {
        bytes: first.position..last.position + last.bytes.len(),
        offsets: first.header.base_offset..last.header.next_offset(),
    })
}

/// Answers `query` among the records of an extent that are in `offsets`. Decompresses batches.
///
/// # Errors
/// A batch cannot be decoded.
pub fn find_record(
    extent: &[u8],
    offsets: Range<Offset>,
    query: OffsetQuery,
) -> Result<Option<FoundOffset>, RecordError> {
    let mut min_timestamp = match query {
        OffsetQuery::Earliest => i64::MIN,
        OffsetQuery::Timestamp(timestamp) => timestamp,
        OffsetQuery::MaxTimestamp => 0,
    };
    let mut found = None;
    for batch in BatchIter::new(extent) {
        let batch = batch?;
        let header = batch.header;
        if header.max_timestamp < min_timestamp || header.last_offset() < offsets.start {
            continue;
        }
        for record in RecordIter::copied(&batch, MAX_DECOMPRESSED_BYTES)? {
            let record = record?;
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            let timestamp = match header.timestamp_type() {
                TimestampType::CreateTime => {
                    header.base_timestamp.saturating_add(record.timestamp_delta)
                }
                TimestampType::LogAppendTime => header.max_timestamp,
            };
            if timestamp >= min_timestamp && offsets.contains(&offset) {
                let leader_epoch = header.partition_leader_epoch;
                found = Some(FoundOffset { timestamp, offset, leader_epoch });
                if query != OffsetQuery::MaxTimestamp {
                    return Ok(found);
                }
                min_timestamp = timestamp.saturating_add(1);
            }
        }
    }
    Ok(found)
}
