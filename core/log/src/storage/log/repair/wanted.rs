//! Decides which batches of another replica belong in a range of this log.
//!
//! Two replicas that have the same leader epoch at an offset have the same batch there, so any
//! replica can be a source, also outside the ISR. Where the damage has cost this log its record of
//! the epoch, only committed batches are taken.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{BrokerId, Offset};
use ottla_wire::record::{BatchHeader, BatchIter, verify_crc};

use crate::partition::LeaderEpochCache;
use crate::storage::Expired;

/// A range of offsets to fetch from another replica.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub(super) offsets: Range<Offset>,
    /// The lowest base offset of the first batch, which may begin below the log start offset.
    pub(super) floor: Offset,
    pub(super) epochs: Arc<LeaderEpochCache>,
    /// Whether only a batch of the expected leader epoch is better than the local one.
    pub(super) needs_epoch: bool,
    /// The offset up to which a gap may come from compaction.
    pub(super) compacted_end: Offset,
    /// Whether this log has nothing in the range, so that a later part of it is of use too.
    pub(super) is_lost: bool,
    /// Whether this is such a later part.
    pub(super) follows_loss: bool,
    /// The offset after the last tombstone or marker that this log has removed. A replica that has
    /// not reached it may have records that nothing here would delete or abort.
    pub expired_end: Offset,
}

/// What another replica has for the start of a [`Wanted`] range.
#[derive(Clone, Debug)]
pub struct Supply {
    pub(super) bytes: Bytes,
    pub(super) headers: Vec<BatchHeader>,
    /// The offset up to which the batches, and the gaps between them, cover the range.
    pub(super) next: Offset,
    /// Whether no replica has the part of the range before the batches.
    pub(super) follows_loss: bool,
    /// The number of offsets that the replica lacks at the start, although the log was never
    /// compacted there. Another replica may have them.
    pub gap: i64,
    /// The tombstones and markers that the replica has removed; `None` from an older release.
    pub expired: Option<Expired>,
    /// The replica.
    pub source: BrokerId,
}

impl Supply {
    /// Whether the replica has records there, and not only a gap or empty batches.
    #[must_use]
    pub fn has_records(&self) -> bool {
        self.headers.iter().any(|it| it.records_count > 0)
    }
}

impl Wanted {
    /// The offset at which to fetch.
    #[must_use]
    pub fn fetch_offset(&self) -> Offset {
        self.offsets.start
    }

    /// The offsets at the start that stay without records if `supply` repairs the range.
    #[must_use]
    pub fn lost_with(&self, supply: &Supply) -> Option<Range<Offset>> {
        let first = supply.headers.iter().find(|it| it.records_count > 0);
        let lost = self.offsets.start..first.map_or(supply.next, |it| it.base_offset);
        let is_loss = supply.gap > 0 || first.is_none() && lost.end > self.compacted_end;
        (is_loss && !lost.is_empty()).then_some(lost)
    }

    /// The most offsets that may be skipped if no replica has the start of the range.
    #[must_use]
    pub fn max_skip(&self) -> i64 {
        if self.is_lost { self.offsets.end.0 - self.offsets.start.0 - 1 } else { 0 }
    }

    /// The range without its first `count` offsets.
    #[must_use]
    pub fn skip(&self, count: i64) -> Self {
        let offsets = self.offsets.start.plus(count)..self.offsets.end;
        Self { offsets, follows_loss: true, ..self.clone() }
    }

    /// Takes the valid batches at the start of a fetch response; `None` if there are none.
    /// `committed` is the source's high watermark, if both replicas are in the ISR.
    #[must_use]
    pub fn accept(&self, records: &Bytes, committed: Option<Offset>) -> Option<Supply> {
        let Range { start, end } = self.offsets;
        let (mut headers, mut length, mut next, mut gap) = (Vec::new(), 0, start, 0);
        for batch in BatchIter::new(records).map_while(Result::ok) {
            let header = batch.header;
            let (first, last) = (header.base_offset, header.last_offset());
            let is_same = self.epochs.epoch_for_offset(last) == Some(header.partition_leader_epoch)
                || !self.needs_epoch && Some(last) < committed;
            let floor = if headers.is_empty() { self.floor } else { next };
            if !is_same || first < floor || last < next || verify_crc(batch.bytes).is_err() {
                break;
            }
            if first > next.max(self.compacted_end) && !header.is_wrapper() {
                if !headers.is_empty() || self.needs_epoch {
                    break;
                }
                gap = first.0 - next.0;
            }
            if last >= end {
                next = if first >= end { end } else { next };
                break;
            }
            headers.push(header);
            (length, next) = (length + batch.bytes.len(), header.next_offset());
        }
        let is_useful = if self.follows_loss { !headers.is_empty() } else { next > start };
        is_useful.then(|| Supply {
            follows_loss: self.follows_loss,
            bytes: records.slice(..length),
            headers,
            next,
            gap,
            expired: None,
            source: BrokerId(-1),
        })
    }
}
