//! Decides what happens to the retry of a batch that is damaged in this log.
//!
//! The producer state may be wrong about such a batch in two ways: it may still list one that no
//! replica has, and it may lack one that a replay has skipped.

use ottla_wire::base::{Bug, Offset, Tick};
use ottla_wire::record::BatchHeader;

use super::PartitionLog;
use crate::partition::{BatchMetadata, SequenceError, SequenceVerdict};

/// For how long after a replay a batch waits for the repair. The replica that has the records may
/// be gone for good, and by default no client retries for longer.
const MAX_WAIT_MS: u64 = 300_000;

/// A damaged range that a replay has skipped.
#[derive(Debug)]
pub(super) struct SkippedRange {
    start: Offset,
    /// The header of its first batch. Any field may be wrong, so it only ever delays a batch.
    header: Option<BatchHeader>,
    /// The monotonic time at which batches stop waiting for it.
    deadline_ms: u64,
}

/// Either comparison identifies the batch, so one damaged field does not hide it.
fn repeats(sent: &BatchHeader, damaged: &BatchHeader) -> bool {
    let identity = |it: &BatchHeader| (it.producer_id, it.producer_epoch, it.base_sequence);
    sent.has_producer_id() && (identity(sent) == identity(damaged) || sent.crc == damaged.crc)
}

impl PartitionLog {
    /// Whether no replica has the batch `seen` any more, so that its retry must be written. Its
    /// offsets are then abandoned, or have the empty batch that closes such a gap.
    pub(super) fn is_lost(&mut self, seen: &BatchMetadata) -> bool {
        let (offset, damage) = (seen.last_offset, self.log.damage());
        damage.iter().any(|it| it.is_uncommitted && it.offsets.contains(&offset))
            || self.has_filler_at(offset).unwrap_or(false)
    }

    /// Whether `offset` belongs to an empty batch without a producer; `None` if it cannot be read.
    /// Compaction keeps the producer in the header of a batch that may still be retried.
    fn has_filler_at(&mut self, offset: Offset) -> Option<bool> {
        let slice = self.log.read(offset, 1, self.log.log_end_offset(), true).ok()?;
        if slice.length as usize != BatchHeader::SIZE {
            return Some(false);
        }
        Some(!BatchHeader::parse(&slice.read_to_vec().ok()?).ok()?.has_producer_id())
    }

    /// Notes the damaged ranges after a replay of the producer state. Blocks.
    pub(super) fn note_skipped_damage(&mut self, now: Tick) {
        let deadline_ms = now.monotonic_ms + MAX_WAIT_MS;
        let damage = self.log.damage().into_iter().filter(|it| it.awaits_repair);
        let skipped = damage.map(|it| it.offsets.start).map(|start| SkippedRange {
            start,
            header: self.log.damaged_header(start),
            deadline_ms,
        });
        self.skipped = skipped.collect();
    }

    /// Whether a repair may still change the `verdict` on a batch. Of the batches that would be
    /// written, only the retry of a damaged one waits.
    pub(super) fn must_await_repair(
        &self,
        now: Tick,
        sent: &BatchHeader,
        verdict: &Result<SequenceVerdict, SequenceError>,
    ) -> bool {
        self.skipped.iter().any(|range| {
            let is_in_doubt = match verdict {
                Ok(SequenceVerdict::Fresh) => range.header.is_some_and(|it| repeats(sent, &it)),
                // The range may have this batch, or the one before it.
                Err(SequenceError::OutOfOrder { .. }) => true,
                _ => false,
            };
            is_in_doubt
                && now.monotonic_ms < range.deadline_ms
                && self.log.awaits_repair_from(range.start)
                && !Bug::DamagedBatchWrittenTwice.is_planted()
        })
    }
}
