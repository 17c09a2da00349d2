//! Checks the batches that a read is about to return. `sendfile` checks nothing, and neither does
//! librdkafka by default.

use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::BatchHeader;

use super::{DamageCause, Log};
use crate::partition::LeaderEpochCache;
use crate::storage::segment::{Part, ScanStart, SegmentScanner, ValidBatch};
use crate::storage::{LogSlice, Problem, StorageError};

/// For this long after an append, the newest batches are taken to be as they were validated.
const FRESH_MS: u64 = 1_000;

/// Whether a batch has another leader epoch than `epochs` gives for its offsets.
pub(super) fn has_wrong_epoch(header: &BatchHeader, epochs: &LeaderEpochCache) -> bool {
    let found = header.partition_leader_epoch;
    found != LeaderEpoch::NONE
        && epochs.epoch_for_offset(header.last_offset()).is_some_and(|epoch| epoch != found)
}

fn scanner_of(slice: &LogSlice) -> SegmentScanner {
    let base = slice.segment_base_offset;
    let position = u32::try_from(slice.position).unwrap_or(u32::MAX);
    let (from, size) = (ScanStart { position, offset: base }, position + slice.length);
    SegmentScanner::new(Arc::clone(&slice.file), base, from, size, None)
}

/// Tells on a worker thread that [`Log::verify`] would have no objection to a slice.
#[derive(Clone, Debug)]
pub(in crate::storage::log) struct VerifyJob {
    slice: LogSlice,
    epochs: LeaderEpochCache,
    /// The offset at which the batch after the slice begins.
    limit: Offset,
    is_intact: bool,
}

impl VerifyJob {
    pub(in crate::storage::log) fn run(&mut self) {
        let (mut scanner, mut next) = (scanner_of(&self.slice), Offset::ZERO);
        self.is_intact = loop {
            match scanner.next() {
                Ok(Some(Part::Batch(it))) if !has_wrong_epoch(&it.header, &self.epochs) => {
                    next = it.header.next_offset();
                }
                Ok(None) => break next <= self.limit,
                Ok(Some(_)) | Err(_) => break false,
            }
        };
    }

    /// Whether the job has run, and has found exactly the bytes of `slice` intact.
    pub(in crate::storage::log) fn has_passed(&self, slice: &LogSlice) -> bool {
        let place = |it: &LogSlice| (it.segment_base_offset, it.position, it.length);
        self.is_intact && place(&self.slice) == place(slice)
    }
}

impl Log {
    /// Prepares the check of `slice`, which a read has just returned, for a worker thread.
    pub(in crate::storage::log) fn verify_job(
        &mut self,
        slice: &LogSlice,
        epochs: &LeaderEpochCache,
    ) -> Result<VerifyJob, StorageError> {
        let limit = self.offset_after(slice)?;
        Ok(VerifyJob { slice: slice.clone(), epochs: epochs.clone(), limit, is_intact: false })
    }

    /// Whether the batch at `offset` is one of the last few of a log that is being appended to.
    #[must_use]
    pub fn is_fresh(&self, now: Tick, offset: Offset) -> bool {
        self.appended_ms.is_some_and(|then| now.monotonic_ms.saturating_sub(then) < FRESH_MS)
            && self.active.is_recent(offset)
    }

    /// Whether leader epochs are checked in the segment at `base`.
    pub(super) fn checks_epochs(&self, base: Offset) -> bool {
        self.config.replicated && !self.damage.accepted.contains(&base)
    }

    /// Fails if the read from `start` that returned `slice` has skipped a missing segment or starts
    /// in a suspected range.
    pub(crate) fn check_withheld(
        &self,
        start: Offset,
        slice: &LogSlice,
    ) -> Result<(), StorageError> {
        let reached = start.max(slice.segment_base_offset);
        let mut pending = self.damage().into_iter().filter(|it| it.awaits_repair);
        match pending.find(|it| it.offsets.start <= reached && start < it.offsets.end) {
            Some(damage) => Err(self.withheld(start..damage.offsets.end, Problem::Missing)),
            None => Ok(()),
        }
    }

    fn withheld(&self, offsets: Range<Offset>, problem: Problem) -> StorageError {
        let path = self.segment_path(self.segment_base(offsets.end.plus(-1)));
        StorageError::Damaged { path, position: 0, problem, from: offsets.start, next: offsets.end }
    }

    /// Checks the checksums, offsets and leader epochs of `slice`, which a read from `start` has
    /// just returned. Returns the first batch whose leader epoch contradicts `epochs`.
    pub(crate) fn verify(
        &mut self,
        start: Offset,
        slice: &LogSlice,
        epochs: &LeaderEpochCache,
    ) -> Result<Option<ValidBatch>, StorageError> {
        let base = slice.segment_base_offset;
        let position = u32::try_from(slice.position).unwrap_or(u32::MAX);
        let corrupt = |log: &Self, position: u32, problem| {
            let (path, position) = (log.segment_path(base), position.into());
            Err(StorageError::Corrupt { path, position, problem })
        };
        let mut scanner = scanner_of(slice);
        let (mut next, mut follows_gap) = (start.max(base), false);
        let mut wrong_epoch = None;
        loop {
            let batch = match scanner.next() {
                Ok(Some(Part::Batch(batch))) => batch,
                Ok(Some(Part::Corruption(it))) => return corrupt(self, it.position, it.problem),
                Ok(None) => break,
                Err(error) => {
                    return Err(StorageError::read(
                        &self.segment_path(base),
                        slice.position,
                        error,
                    ));
                }
            };
            if batch.header.is_wrapper() {
                // The scanner decompresses these, which is too slow for the log's thread.
                return Ok(None);
            }
            if has_wrong_epoch(&batch.header, epochs) {
                wrong_epoch.get_or_insert(batch);
            }
            follows_gap = batch.header.base_offset > next;
            next = batch.header.next_offset();
        }
        // The checksum does not cover a base offset, so only what follows confirms the last one.
        let limit = self.offset_after(slice)?;
        if next > limit && (follows_gap || limit < self.end_of(self.segment_for(base))) {
            return corrupt(self, position, Problem::Offsets);
        }
        Ok(if self.checks_epochs(base) { wrong_epoch } else { None })
    }

    /// Ends `slice` before `batch`, which has a wrong leader epoch. Fails if that is its first.
    pub(crate) fn withhold_wrong_epoch(
        &mut self,
        slice: &mut LogSlice,
        batch: &ValidBatch,
    ) -> Result<(), StorageError> {
        slice.length = batch.position - u32::try_from(slice.position).unwrap_or(batch.position);
        if slice.is_empty() {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            self.suspect(offsets.clone(), DamageCause::LeaderEpoch);
            return Err(self.withheld(offsets, Problem::Header));
        }
        Ok(())
    }
}
