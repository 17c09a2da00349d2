//! Reads, and offset lookups by timestamp and by leader epoch.

use ottla_wire::base::{LeaderEpoch, Offset, Tick};

use super::AppendInfo;
use super::{PartitionLog, StorageError};
use crate::partition::TransactionChange;
use crate::storage::WrittenBatch;
use crate::storage::{AppendActivity, ColdRange, ColdVerification, LogSlice, NextRead};

/// The result of a read.
#[derive(Debug)]
pub enum LogRead {
    /// Whole batches, possibly none.
    Records(LogSlice),
    /// The fetcher's log diverges from this one. Holds the largest epoch not above the fetcher's,
    /// and its end offset (KIP-595).
    Diverging {
        /// The diverging epoch.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in this log.
        end_offset: Offset,
    },
}

/// A ListOffsets query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Earliest,
    /// The first record at or after a timestamp.
    Timestamp(i64),
    /// The first record with the largest timestamp (KIP-734).
    MaxTimestamp,
}

/// The result of a ListOffsets query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The record's timestamp; -1 if the query was not by timestamp.
    pub timestamp: i64,
    /// The offset.
    pub offset: Offset,
    /// The leader epoch of the record; -1 if not known.
    pub leader_epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Returns whole batches below `limit`, starting with the one that contains `start`, up to
    /// `max_bytes`. The first batch is returned even if it is larger.
    ///
    /// # Errors
    /// Fails if `start` is out of range or the file cannot be read.
    pub(crate) fn read(
        &mut self,
        start: Offset,
        max_bytes: u32,
        limit: Offset,
    ) -> Result<LogSlice, StorageError> {
        self.log.read(start, max_bytes, limit, true)
    }

    /// Like `Self::read`, but `start` may be below the log start offset while its segment exists.
    ///
    /// # Errors
    /// Fails if no segment has `start`, or the file cannot be read.
    pub fn read_deleted(
        &mut self,
        start: Offset,
        max_bytes: u32,
        limit: Offset,
    ) -> Result<LogSlice, StorageError> {
        match (self.log.first_base_offset()..self.log.log_start_offset()).contains(&start) {
            true => self.log.read_any(start, max_bytes, limit, true),
            false => self.read(start, max_bytes, limit),
        }
    }

    /// The size of the batches from the log start offset up to the batch boundary `end`.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn bytes_below(&mut self, end: Offset) -> Result<u64, StorageError> {
        let start = self.log.log_start_offset();
        Ok(self.position_of(end.max(start))?.saturating_sub(self.position_of(start)?))
    }

    /// The bytes in all segments before the first batch that ends after `offset`.
    fn position_of(&mut self, offset: Offset) -> Result<u64, StorageError> {
        if offset <= self.log.first_base_offset() {
            return Ok(0);
        }
        let log_end = self.log.log_end_offset();
        let slice = self.read(offset.min(log_end), 1, log_end)?;
        if slice.is_empty() {
            return Ok(self.log.size_in_bytes());
        }
        let earlier =
            self.log.segments().take_while(|it| it.base_offset < slice.segment_base_offset);
        Ok(earlier.map(|it| u64::from(it.size)).sum::<u64>() + slice.position)
    }

    /// Locates the batch of an append that has just completed. `None` for a duplicate, and for a
    /// batch that a transaction overlaps.
    #[must_use]
    pub fn locate(
        &self,
        now: Tick,
        info: &AppendInfo,
        copy: Option<bytes::Bytes>,
    ) -> Option<WrittenBatch> {
        if info.duplicate || info.transactions != TransactionChange::default() {
            return None;
        }
        self.log.locate(info.first_offset..info.last_offset.plus(1), now.monotonic_ms, copy)
    }

    /// See `Log::cold_read`.
    ///
    /// # Errors
    /// Fails if a segment or index file cannot be read.
    pub fn cold_read(
        &mut self,
        now: Tick,
        start: Offset,
        max_bytes: u32,
        appending: AppendActivity,
    ) -> Result<Option<ColdRange>, StorageError> {
        self.log.cold_read(now, start, max_bytes, appending)
    }

    /// See `Log::next_read`.
    pub fn next_read(
        &mut self,
        now: Tick,
        served: &LogSlice,
        max_bytes: u32,
        appending: AppendActivity,
    ) -> Option<NextRead> {
        self.log.next_read(now, served, max_bytes, appending)
    }

    /// See `Log::accept_read_ahead`.
    pub fn accept_read_ahead(&mut self, now: Tick, start: Offset, range: &ColdRange) -> bool {
        self.log.accept_read_ahead(now, start, range)
    }

    /// Whether the records found are in an older segment than the read limit. A fetch then returns
    /// without waiting for more (Kafka's `LogOffsetMetadata.onOlderSegment`).
    #[must_use]
    pub fn is_older(&self, found: &LogSlice, limit: Offset) -> bool {
        found.segment_base_offset < self.log.segment_base(limit)
    }

    /// Runs a read that uses the data loaded for `range`.
    pub fn read_buffered<T>(&mut self, range: &ColdRange, read: impl FnOnce(&mut Self) -> T) -> T {
        let Some(own) = self.log.install_buffer(range) else { return read(self) };
        let result = read(self);
        self.log.restore_file(range, own);
        result
    }

    /// See `Log::plan_verification`.
    pub fn plan_verification(&mut self, range: &ColdRange, found: &LogSlice) -> ColdVerification {
        self.log.plan_verification(range, found, &self.epochs)
    }

    /// See `Log::warmed`.
    pub fn warmed(&mut self, range: &ColdRange) -> bool {
        self.log.warmed(range)
    }

    /// Like `Self::read`, but first checks the fetcher's last fetched epoch for divergence.
    ///
    /// # Errors
    /// Fails like `Self::read`, and also if the epoch is unknown.
    pub fn read_after(
        &mut self,
        start: Offset,
        last_fetched: LeaderEpoch,
        max_bytes: u32,
        limit: Offset,
    ) -> Result<LogRead, StorageError> {
        if last_fetched.0 >= 0 {
            self.check_epoch_end(last_fetched)?;
            let end = self.log.log_end_offset();
            let Some((epoch, end_offset)) = self.epoch_end(last_fetched) else {
                let log_start = self.log.log_start_offset();
                return Err(StorageError::OffsetOutOfRange {
                    requested: start,
                    start: log_start,
                    end,
                });
            };
            if epoch < last_fetched || end_offset < start {
                return Ok(LogRead::Diverging { epoch, end_offset });
            }
        }
        self.read(start, max_bytes, limit).map(LogRead::Records)
    }

    /// The end of a leader epoch, for a consumer that validates its position (KIP-320). In a
    /// compacted log the next epoch may be recorded as starting early in a gap, where no consumer
    /// can have missed a record, so this is the end of that gap.
    pub fn epoch_end_for_consumer(&mut self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let log_end = self.log.log_end_offset();
        // The consumer's next fetch reports a segment that cannot be read.
        _ = self.check_epoch_end(epoch);
        let (epoch, end) = self.epoch_end(epoch)?;
        if end >= log_end.min(self.log.compacted_end()) {
            return Some((epoch, end));
        }
        Some((epoch, self.log.gap_end(end).unwrap_or(end)))
    }

    /// Reads a few of the time indexes that `query` needs, and returns whether none is left. After
    /// a start, [`Self::find_offset`] alone would read one for each segment that it passes.
    ///
    /// # Errors
    /// Fails if a time index cannot be read.
    pub fn prepare_query(&mut self, query: OffsetQuery) -> Result<bool, StorageError> {
        match query {
            OffsetQuery::Earliest => Ok(true),
            OffsetQuery::Timestamp(at) => self.log.load_timestamps(Some(at)),
            OffsetQuery::MaxTimestamp => self.log.load_timestamps(None),
        }
    }

    /// Runs a ListOffsets query; `None` if no record matches.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn find_offset(&mut self, query: OffsetQuery) -> Result<Option<FoundOffset>, StorageError> {
        let hit = match query {
            OffsetQuery::Earliest => {
                let offset = self.log.log_start_offset();
                let leader_epoch = self.epochs.epoch_for_offset(offset);
                let leader_epoch = leader_epoch.unwrap_or(LeaderEpoch::NONE);
                return Ok(Some(FoundOffset { timestamp: -1, offset, leader_epoch }));
            }
            OffsetQuery::Timestamp(at) => self.log.offset_for_timestamp(at)?,
            OffsetQuery::MaxTimestamp => self.log.offset_of_max_timestamp()?,
        };
        Ok(hit.map(|hit| FoundOffset {
            timestamp: hit.timestamp,
            offset: hit.offset,
            leader_epoch: hit.leader_epoch,
        }))
    }
}
