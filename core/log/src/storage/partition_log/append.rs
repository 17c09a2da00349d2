//! Appending as the leader.

use std::fmt;
use std::io::IoSlice;

use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{
    InvalidRecords, Records, Validated, validate, validate_built, validate_internal,
};

use super::{BatchMeta, PartitionLog, StorageError};
use crate::partition::{ProducerBatch, SequenceError, SequenceVerdict};

/// The origin of the append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client: all checks apply.
    #[default]
    Client,
    /// A client that may also write to internal topics: all checks apply.
    Admin,
    /// This broker's own coordinator: sequence checks and client limits do not apply.
    Coordinator,
}

impl AppendOrigin {
    /// Whether the records come from outside the broker.
    #[must_use]
    pub fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::Admin)
    }
}

/// The parameters of an append, besides the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendContext {
    /// The leader epoch to write into the batch.
    pub leader_epoch: LeaderEpoch,
    /// The origin of the append.
    pub origin: AppendOrigin,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The log append time, if the records use it; otherwise -1.
    pub log_append_time: i64,
    /// The log start offset.
    pub log_start: Offset,
    /// The log end offset.
    pub log_end: Offset,
    /// Bytes written; 0 for a duplicate.
    pub bytes: u64,
    /// Whether the records were already in the log.
    pub duplicate: bool,
    /// Whether a new segment was rolled, so that the older ones should be flushed.
    pub rolled: bool,
}

/// Why an append was rejected.
#[derive(Debug)]
pub enum AppendError {
    /// The records failed validation.
    Invalid(InvalidRecords),
    /// The producer's sequence or epoch is wrong.
    Sequence(SequenceError),
    /// The records are larger than a segment.
    LargerThanSegment {
        /// The records' size.
        size: usize,
        /// `segment.bytes`.
        limit: u32,
    },
    /// The records are part of a transaction, and no transaction is open.
    NoTransaction,
    /// The log could not be written.
    Storage(StorageError),
}

impl fmt::Display for AppendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(error) => error.fmt(f),
            Self::Sequence(error) => error.fmt(f),
            Self::LargerThanSegment { size, limit } => {
                write!(f, "records of {size} bytes exceed the segment size of {limit}")
            }
            Self::NoTransaction => f.write_str("no transaction is open"),
            Self::Storage(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for AppendError {}

impl From<StorageError> for AppendError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// A batch that has passed all checks.
pub(super) enum Examined {
    /// A new batch, to be written.
    Fresh(Validated, ProducerBatch),
    /// A duplicate of a batch already in the log.
    Duplicate(AppendInfo),
}

impl PartitionLog {
    /// Validates the records, assigns their offsets and writes them.
    ///
    /// # Errors
    /// Fails if the records are rejected or on a log directory error. Nothing is written in that
    /// case.
    pub fn append_as_leader(
        &mut self,
        now: Tick,
        records: impl Into<Records>,
        context: AppendContext,
    ) -> Result<AppendInfo, AppendError> {
        self.log.health().check()?;
        match self.examine(now, records.into(), context)? {
            Examined::Fresh(mut checked, producer) => {
                self.write(now, &mut checked, producer, context.leader_epoch)
            }
            Examined::Duplicate(info) => Ok(info),
        }
    }

    /// Runs all checks before the log is changed.
    pub(super) fn examine(
        &mut self,
        now: Tick,
        records: Records,
        context: AppendContext,
    ) -> Result<Examined, AppendError> {
        let rules = &self.rules.validation;
        let from_client = context.origin.is_client();
        let checked = match (records, from_client) {
            (Records::Checked(checked), _) => *checked,
            (Records::Built(batch), true) => validate_built(batch, rules, now.wall_ms),
            (Records::Untrusted(bytes), true) => validate(bytes, rules, now.wall_ms),
            (Records::Untrusted(bytes), false) => validate_internal(bytes, rules, now.wall_ms),
            (Records::Built(batch), false) => {
                validate_internal(batch.to_bytes(), rules, now.wall_ms)
            }
        };
        let checked = checked.map_err(AppendError::Invalid)?;
        let size = checked.size();
        let limit = self.log.config().segment_bytes;
        if from_client && u32::try_from(size).is_ok_and(|size| size > limit) {
            return Err(AppendError::LargerThanSegment { size, limit });
        }
        let producer = ProducerBatch::from(&checked.header);
        if from_client {
            if producer.transactional {
                return Err(AppendError::NoTransaction);
            }
            let batches = std::slice::from_ref(&producer);
            let verdict = self.producers.check(batches).map_err(AppendError::Sequence)?;
            if let SequenceVerdict::Duplicate(seen) = verdict {
                let info = self.duplicate(seen.first_offset(), seen.last_offset, seen.timestamp);
                return Ok(Examined::Duplicate(info));
            }
            // Check free space last, because a duplicate needs none.
            if let Err(error) = self.log.health().check_free_space() {
                self.producers.on_rejected(&producer);
                return Err(error.into());
            }
        }
        Ok(Examined::Fresh(checked, producer))
    }

    fn duplicate(&self, first: Offset, last: Offset, timestamp: i64) -> AppendInfo {
        AppendInfo {
            first_offset: first,
            last_offset: last,
            // Kafka responds with the batch's own timestamp here, regardless of its type.
            log_append_time: timestamp,
            log_start: self.log.log_start_offset(),
            log_end: self.log.log_end_offset(),
            bytes: 0,
            duplicate: true,
            rolled: false,
        }
    }

    pub(super) fn write(
        &mut self,
        now: Tick,
        checked: &mut Validated,
        mut producer: ProducerBatch,
        epoch: LeaderEpoch,
    ) -> Result<AppendInfo, AppendError> {
        let meta = assign_offsets(checked, &mut producer, self.log.log_end_offset(), epoch);
        self.changed = true;
        let header = checked.header.encode();
        let parts = [IoSlice::new(&header), IoSlice::new(&checked.payload)];
        let written = self.log.append_parts(now, &parts, &[meta]);
        let written = written.inspect_err(|_| self.producers.on_rejected(&producer))?;
        self.appended(written, epoch, written.first_offset)?;
        self.producers.apply(&producer);
        Ok(AppendInfo {
            first_offset: written.first_offset,
            last_offset: written.last_offset,
            log_append_time: checked.log_append_time,
            log_start: self.log.log_start_offset(),
            log_end: self.log.log_end_offset(),
            bytes: u64::from(meta.size),
            duplicate: false,
            rolled: written.rolled.is_some(),
        })
    }
}

/// Assigns a batch its leader epoch and its offsets, starting at `first`.
pub(super) fn assign_offsets(
    checked: &mut Validated,
    producer: &mut ProducerBatch,
    first: Offset,
    epoch: LeaderEpoch,
) -> BatchMeta {
    checked.assign_offsets(first, epoch);
    producer.base_offset = first;
    BatchMeta {
        size: u32::try_from(checked.size()).unwrap_or(u32::MAX),
        base_offset: first,
        last_offset: producer.last_offset(),
        max_timestamp: checked.header.max_timestamp,
    }
}
