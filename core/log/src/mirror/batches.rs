//! Judges fetched batches by their headers. The log verifies their checksums.

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchHeader, BatchIter, RecordError};

use super::StopReason;

/// Whether `theirs`, the source's first batch from the last offset of `ours` on, shows that the
/// source still has the history that was copied.
#[must_use]
pub fn is_same_history(ours: &BatchHeader, theirs: &BatchHeader, is_compacted: bool) -> bool {
    if theirs.base_offset > ours.last_offset() {
        // Ottla does not send a consumer an empty batch alone.
        return is_compacted || ours.records_count == 0;
    }
    if ours.is_legacy() || theirs.is_legacy() {
        // Compaction preserves no field of a compressed message.
        return ours.crc == theirs.crc || is_compacted && ours.is_wrapper();
    }
    if ours.records_count == 0 && ours.max_timestamp < 0 && theirs.records_count > 0 {
        // Ours stands for offsets at which the source had returned nothing.
        return false;
    }
    let identity = |it: &BatchHeader| {
        let producer = (it.producer_id, it.producer_epoch, it.base_sequence);
        (it.base_offset, it.last_offset_delta, it.partition_leader_epoch, producer)
    };
    let is_cleaned = |it: &BatchHeader| lacks_records(it) || it.delete_horizon_ms().is_some();
    identity(ours) == identity(theirs)
        && (ours.crc == theirs.crc || is_cleaned(ours) || is_cleaned(theirs))
}

fn lacks_records(header: &BatchHeader) -> bool {
    header.records_count <= header.last_offset_delta
}

/// The whole batches of a response that the copy lacks.
pub(super) struct NewBatches {
    /// Their position in the response.
    pub(super) bytes: std::ops::Range<usize>,
    pub(super) last: BatchHeader,
    pub(super) max_epoch: LeaderEpoch,
    /// The offset from which compaction has removed records, if it has.
    pub(super) first_gap: Option<Offset>,
}

/// Why the batches of a response are not appended.
pub(super) enum Rejection {
    Malformed(String),
    Stop(StopReason),
}

/// Finds the batches that continue a log which ends at `end` with the batch `last`.
pub(super) fn find_new(
    records: &[u8],
    end: Offset,
    last: Option<&BatchHeader>,
) -> Result<Option<NewBatches>, Rejection> {
    let mut found: Option<NewBatches> = None;
    let mut max_epoch = last.map_or(LeaderEpoch::NONE, |it| it.partition_leader_epoch);
    let mut next = end;
    for batch in BatchIter::new(records) {
        let batch = match batch {
            Ok(batch) => batch,
            // Kafka cuts a response at its size limit.
            Err(RecordError::Truncated { .. }) => break,
            Err(_) if found.is_some() => break,
            Err(error) => return Err(Rejection::Malformed(error.to_string())),
        };
        let header = batch.header;
        if found.is_none() && header.last_offset() < end {
            continue;
        }
        // No checksum covers the base offset.
        if header.base_offset < next && found.is_some()
            || header.last_offset_delta < 0
            || !(0..i64::MAX / 2).contains(&header.base_offset.0)
        {
            return Err(Rejection::Malformed("the offsets are out of order".to_owned()));
        }
        // Only an empty log may start inside a batch.
        if header.base_offset < next && last.is_some() {
            return Err(Rejection::Stop(StopReason::Diverged(header.base_offset)));
        }
        if (0..max_epoch.0).contains(&header.partition_leader_epoch.0) {
            return Err(Rejection::Stop(StopReason::EpochDecreased(header.base_offset)));
        }
        max_epoch = max_epoch.max(header.partition_leader_epoch);
        let gap = (header.base_offset > next || lacks_records(&header)).then_some(next);
        let start = found.as_ref().map_or(batch.position, |it| it.bytes.start);
        found = Some(NewBatches {
            bytes: start..batch.position + batch.bytes.len(),
            last: header,
            max_epoch,
            first_gap: found.and_then(|it| it.first_gap).or(gap),
        });
        next = header.next_offset();
    }
    Ok(found)
}
