//! Moves the tiered range of a partition: its end follows the uploads, and its start applies
//! `retention.ms` and `retention.bytes` to both tiers together.

use ottla_log::compaction::Unfinished;
use ottla_log::storage::LocalTier;
use ottla_metadata::TieredRange;
use ottla_wire::base::{Bug, Offset};

use crate::SavedLog;

/// The limits for both tiers together; a negative one means none.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// `retention.ms`.
    pub ms: i64,
    /// `retention.bytes`.
    pub bytes: i64,
}

/// An extent or a local segment, which retention deletes as a whole.
struct Unit {
    base: Offset,
    end: Offset,
    bytes: u64,
    /// `None` if it has no timestamps. It is then deleted with the next one.
    is_expired: Option<bool>,
}

/// Returns the range that follows `range`. `saved` may be outdated, or absent while the bucket is
/// unreachable. The end stays unless the topic `copies`.
#[must_use]
pub fn next_range(
    mut range: TieredRange,
    local: &LocalTier,
    saved: Option<&SavedLog>,
    retention: Retention,
    copies: bool,
    now_ms: i64,
) -> TieredRange {
    if range.is_empty() {
        range = TieredRange::empty_at(range.log_start(local.start));
    }
    // A saved tail that this log has truncated may decide earlier transactions differently.
    let log_end = local.segments.last().map_or(local.high_watermark, |it| it.end_offset);
    let is_prefix =
        |it: &SavedLog| it.common_end(local.start, log_end, &local.epochs) == Some(it.end);
    if let Some(saved) = saved.filter(|it| copies && is_prefix(it)) {
        // The next leader may replace an extent that reaches beyond the high watermark.
        let mut limit = saved.offloadable_end(local.start, local.high_watermark, &local.epochs);
        if Bug::SegmentDeletedBeforeUpload.is_planted() {
            limit = local.high_watermark;
        }
        // Only segment boundaries count, so that the metadata changes once per segment.
        let mut boundaries = local.segments.iter().map(|it| it.base_offset);
        let end = boundaries.rfind(|it| *it <= limit);
        if let Some(end) = end.filter(|end| *end > range.end.max(saved.start)) {
            let start = if range.is_empty() { range.start.max(saved.start) } else { range.start };
            range = TieredRange { start, end };
        }
    }
    let units = units(range, local, saved, retention.ms, now_ms).unwrap_or_default();
    let start = retained_start(&units, retention.bytes, local.high_watermark).max(range.start);
    TieredRange { start, end: range.end.max(start) }
}

/// Estimates the size of the `unfinished` records below `end`, in both tiers.
#[must_use]
pub fn unfinished_bytes(
    range: TieredRange,
    local: &LocalTier,
    saved: Option<&SavedLog>,
    unfinished: &Unfinished,
    end: Offset,
) -> u64 {
    let units = units(range, local, saved, -1, 0).into_iter().flatten();
    let below = units.take_while(|it| it.end <= end);
    below.map(|it| unfinished.share_of(it.base..it.end, it.bytes)).sum()
}

/// The whole log in offset order; `None` if the part in the bucket is unknown. Records that both
/// tiers have count once, as local ones (KAFKA-20732).
fn units(
    range: TieredRange,
    local: &LocalTier,
    saved: Option<&SavedLog>,
    retention_ms: i64,
    now_ms: i64,
) -> Option<Vec<Unit>> {
    let local_base = local.segments.first()?.base_offset;
    let mut units = Vec::new();
    if range.start < local_base {
        let saved = saved.filter(|it| it.end >= range.end.min(local_base))?;
        let extents = saved.extents_from(range.start).iter();
        units.extend(extents.take_while(|it| it.base < local_base).map(|extent| {
            let age_ms = now_ms.saturating_sub(extent.max_timestamp);
            let is_expired = retention_ms >= 0 && age_ms > retention_ms;
            Unit {
                base: extent.base,
                end: extent.end.min(local_base),
                bytes: if extent.end <= local_base { extent.batches.length.into() } else { 0 },
                is_expired: (extent.max_timestamp >= 0).then_some(is_expired),
            }
        }));
    }
    let segments = local.segments.iter().enumerate();
    let retained = segments.filter(|(_, it)| it.end_offset > range.start && it.size > 0);
    units.extend(retained.map(|(index, segment)| Unit {
        base: segment.base_offset,
        end: segment.end_offset,
        bytes: segment.size.into(),
        is_expired: Some(retention_ms >= 0 && index < local.expired_segments),
    }));
    Some(units)
}

/// The end of the last unit that is too old, or without which at least `max_bytes` remain.
fn retained_start(units: &[Unit], max_bytes: i64, high_watermark: Offset) -> Offset {
    let mut remaining: u64 = units.iter().map(|it| it.bytes).sum();
    let mut start = Offset::ZERO;
    for unit in units.iter().take_while(|it| it.end <= high_watermark) {
        remaining -= unit.bytes;
        let is_excess = u64::try_from(max_bytes).is_ok_and(|max| remaining >= max);
        if is_excess || unit.is_expired == Some(true) {
            start = unit.end;
        } else if unit.is_expired.is_some() {
            break;
        }
    }
    start
}
