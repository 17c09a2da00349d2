//! Iterates over the records that one Fetch response returned for a partition.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{LeaderEpoch, Offset, ProducerId, TopicPartition};
use ottla_wire::record::{
    BatchHeader, BatchIter, RecordCursor, RecordError, RecordIter, verify_crc,
};

use super::AbortedTransactions;
use super::config::{FetcherConfig, IsolationLevel};
use super::limits::DecompressionLimits;
use super::record::ConsumerRecord;

/// The size limit for a decompressed batch.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// The records of one partition from one response.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) partition: TopicPartition,
    bytes: Bytes,
    /// The position of the next batch in `bytes`.
    at: usize,
    open: Option<(BatchHeader, RecordIter)>,
    /// The next offset to return, and the leader epoch of the record before it.
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    aborted: AbortedTransactions,
    /// Only for a reader that takes records, not batches.
    pub(super) limits: Option<Arc<DecompressionLimits>>,
    /// A batch whose header has only earlier timestamps is skipped.
    pub(super) min_timestamp: i64,
    /// The next records of the batch at `at`, if that is too large to stay open.
    excerpt: VecDeque<ConsumerRecord>,
}

/// The offset after the last complete batch in `bytes`, if any, and the total size of the complete
/// batches.
pub(super) fn complete_batches(bytes: &[u8]) -> (Option<Offset>, usize) {
    let mut batches = BatchIter::new(bytes);
    let last = batches.by_ref().map_while(Result::ok).last();
    (last.map(|batch| batch.header.next_offset()), batches.position())
}

impl Fetched {
    pub(super) fn new(
        partition: TopicPartition,
        from: Offset,
        bytes: Bytes,
        aborted: Vec<(Offset, ProducerId)>,
    ) -> Self {
        Self {
            partition,
            bytes,
            at: 0,
            open: None,
            next: from,
            epoch: LeaderEpoch::NONE,
            aborted: AbortedTransactions::new(aborted),
            limits: None,
            min_timestamp: 0,
            excerpt: VecDeque::new(),
        }
    }

    /// The bytes held in memory until all records are consumed.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the next record that is visible to the application. An error does not advance the
    /// position.
    pub(super) fn next_record(
        &mut self,
        config: &FetcherConfig,
    ) -> Option<Result<ConsumerRecord, RecordError>> {
        loop {
            while let Some((header, records)) = &mut self.open {
                match records.next() {
                    Some(Ok(record)) => {
                        let offset = header.base_offset.plus(i64::from(record.offset_delta));
                        // Batches are sent whole, so one may start before the fetch offset.
                        if offset < self.next {
                            continue;
                        }
                        self.next = offset.plus(1);
                        self.epoch = header.partition_leader_epoch;
                        return Some(Ok(ConsumerRecord::new(&self.partition, header, record)));
                    }
                    Some(Err(error)) => {
                        self.open = None;
                        return Some(Err(error));
                    }
                    None => {
                        let header = *header;
                        self.open = None;
                        self.skip_batch(&header);
                    }
                }
            }
            if let Some(record) = self.excerpt.pop_front() {
                self.next = record.offset.plus(1);
                self.epoch = record.leader_epoch;
                return Some(Ok(record));
            }
            match self.open_next(config) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// Returns the unread records of the next visible batch, and moves past it.
    pub(super) fn next_batch(
        &mut self,
        config: &FetcherConfig,
    ) -> Result<Option<RecordCursor>, RecordError> {
        if self.open.is_none() {
            self.open_next(config)?;
        }
        let Some((header, records)) = self.open.take() else { return Ok(None) };
        let batch = RecordCursor::new(header, records, self.next)?;
        self.skip_batch(&header);
        Ok(Some(batch))
    }

    /// Opens the next batch with visible records. Returns false at the end.
    fn open_next(&mut self, config: &FetcherConfig) -> Result<bool, RecordError> {
        let bytes = self.bytes.clone();
        while let Some(rest) = bytes.get(self.at..).filter(|rest| !rest.is_empty()) {
            let batch = match BatchIter::new(rest).next() {
                Some(Ok(batch)) => batch,
                // The size limit of a response may cut off its last batch, which is then ignored. A
                // cut-off first batch is an error, because nothing could be read.
                Some(Err(RecordError::Truncated { .. })) if self.at > 0 => break,
                Some(Err(error)) => return Err(error),
                None => break,
            };
            let header = batch.header;
            if header.next_offset() <= self.next {
                self.at += batch.bytes.len();
                continue;
            }
            if config.check_crcs {
                verify_crc(batch.bytes)?;
            }
            let is_committed_only = config.isolation == IsolationLevel::ReadCommitted;
            // Some producers leave the maximum at -1, although their records have timestamps.
            let is_too_old = (0..self.min_timestamp).contains(&header.max_timestamp);
            if is_committed_only && self.aborted.is_aborted(&batch)
                || header.is_control()
                || is_too_old
            {
                self.skip_batch(&header);
                continue;
            }
            let limit = self.limits.as_ref().map_or(MAX_DECOMPRESSED_BYTES, |it| it.reader_bytes);
            match (RecordIter::of_batch(&bytes, &batch, limit), &self.limits) {
                (Err(RecordError::DecompressedTooLarge { .. }), Some(limits)) => {
                    self.excerpt = limits.excerpt(&self.partition, &batch, self.next)?;
                    if self.excerpt.is_empty() {
                        self.skip_batch(&header);
                        continue;
                    }
                }
                (records, _) => self.open = Some((header, records?)),
            }
            return Ok(true);
        }
        self.at = bytes.len();
        Ok(false)
    }

    /// Advances the next offset to the end of a batch as its header states it, which is past the
    /// last record if compaction has removed the batch's final records.
    fn skip_batch(&mut self, header: &BatchHeader) {
        self.at += header.size_in_bytes();
        if header.next_offset() > self.next {
            self.next = header.next_offset();
            self.epoch = header.partition_leader_epoch;
        }
    }
}

/// The records of one fetch outside a consumer. They are decompressed as they are iterated.
#[derive(Debug)]
pub struct FetchedRecords {
    fetched: Fetched,
    config: FetcherConfig,
    /// The log's [dropped end](ottla_wire::dropped_jobs).
    #[doc(hidden)]
    pub dropped_end: Offset,
}

impl FetchedRecords {
    pub(crate) fn new(
        partition: TopicPartition,
        from: Offset,
        bytes: Bytes,
        aborted: Vec<(Offset, ProducerId)>,
        isolation: IsolationLevel,
    ) -> Self {
        let config = FetcherConfig { isolation, ..FetcherConfig::default() };
        let fetched = Fetched::new(partition, from, bytes, aborted);
        Self { fetched, config, dropped_end: Offset::ZERO }
    }

    pub(crate) fn check_crcs(&mut self, check: bool) {
        self.config.check_crcs = check;
    }

    /// Decompresses within `limits`.
    #[doc(hidden)]
    pub fn limit_decompression(&mut self, limits: Arc<DecompressionLimits>) {
        self.fetched.limits = Some(limits);
    }

    /// Skips, without decompressing them, the batches that have only earlier timestamps.
    #[doc(hidden)]
    pub fn skip_batches_before(&mut self, timestamp: i64) {
        self.fetched.min_timestamp = timestamp;
    }

    /// The offset after all that has been returned or skipped.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.fetched.next
    }
}

impl Iterator for FetchedRecords {
    type Item = Result<ConsumerRecord, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.fetched.next_record(&self.config)
    }
}

#[cfg(test)]
#[path = "fetched_tests.rs"]
mod tests;
