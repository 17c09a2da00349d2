//! Appending as the leader.

use std::fmt;
use std::io::IoSlice;

use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{
    Batch, InvalidRecords, Marker, Records, Validated, validate, validate_built, validate_internal,
};

use super::{BatchMeta, PartitionLog, StorageError};
use crate::partition::{ProducerBatch, SequenceError, SequenceVerdict, TransactionChange};
use crate::storage::tail::MAX_COPY_BYTES;

/// The origin of the append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client: all checks apply.
    #[default]
    Client,
    /// A client that may also write to internal topics: all checks apply.
    Admin,
    /// This broker's own coordinator: sequence checks and client limits do not apply, and it may
    /// write markers and unverified transactional batches.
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
    /// Append only if the log ends at this offset.
    pub expected_offset: Option<Offset>,
    /// Whether the coordinator has confirmed that a client's batch belongs to an open transaction.
    pub is_verified: bool,
    /// The sequence at which the producer must start if the log does not know it.
    pub first_sequence: Option<i32>,
    /// Whether a marker is of transaction version 2, and so has the epoch after its transaction's.
    pub bumps_epoch: bool,
    /// The offset at which the partition was promoted, if a mirror has created it.
    pub mirrored_end: Option<Offset>,
}

impl AppendContext {
    /// The context of an unconditional append outside a transaction.
    #[must_use]
    pub fn new(leader_epoch: LeaderEpoch, origin: AppendOrigin) -> Self {
        Self {
            leader_epoch,
            origin,
            expected_offset: None,
            is_verified: false,
            first_sequence: None,
            bumps_epoch: false,
            mirrored_end: None,
        }
    }
}

/// The failed condition of a conditional append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetMismatch {
    /// The log end offset that the append required.
    pub expected: Offset,
    /// The real log end offset.
    pub log_end: Offset,
}

impl OffsetMismatch {
    /// The words before each offset in the error message, which clients of 0.4.0 parse.
    const EXPECTED: &str = "conditional append expected the log to end at offset ";
    const LOG_END: &str = ", but it ends at offset ";

    /// Reads the error back from the message of a Produce response.
    #[must_use]
    pub fn parse(message: &str) -> Option<Self> {
        let (expected, rest) = message.split_once(Self::EXPECTED)?.1.split_once(Self::LOG_END)?;
        let log_end = rest.split(|it: char| !it.is_ascii_digit()).next()?;
        Some(Self {
            expected: Offset(expected.parse().ok()?),
            log_end: Offset(log_end.parse().ok()?),
        })
    }
}

impl fmt::Display for OffsetMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}{}", Self::EXPECTED, self.expected, Self::LOG_END, self.log_end)
    }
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
    /// The log's transactions after the append.
    pub transactions: TransactionChange,
}

/// Why an append was rejected.
#[derive(Debug)]
pub enum AppendError {
    /// The records failed validation.
    Invalid(InvalidRecords),
    /// The producer's sequence, epoch or transaction does not allow the records.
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
    /// The log does not end at the expected offset.
    OffsetMismatch {
        /// The expected and the real log end offset.
        mismatch: OffsetMismatch,
        /// The index of the record whose header set the condition, if one did.
        record: Option<i32>,
    },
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
            Self::OffsetMismatch { mismatch, .. } => mismatch.fmt(f),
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
        let mut checked = self.validate(now, records.into(), context)?;
        self.append_alone(now, &mut checked, context)
    }

    /// Like [`Self::append_as_leader`], and returns a small batch as it was written.
    pub fn append_and_copy(
        &mut self,
        now: Tick,
        records: Records,
        context: AppendContext,
    ) -> Result<(AppendInfo, Option<bytes::Bytes>), AppendError> {
        self.log.health().check()?;
        let mut checked = self.validate(now, records, context)?;
        let info = self.append_alone(now, &mut checked, context)?;
        let is_copied = !info.duplicate && checked.size() <= MAX_COPY_BYTES;
        Ok((info, is_copied.then(|| checked.to_bytes())))
    }

    /// Checks a validated batch against the log's state, and writes it in a write of its own.
    pub(super) fn append_alone(
        &mut self,
        now: Tick,
        checked: &mut Validated,
        context: AppendContext,
    ) -> Result<AppendInfo, AppendError> {
        let marker = marker_of(checked);
        if let Some(marker) = &marker {
            self.producers
                .check_marker(marker, context.bumps_epoch)
                .map_err(AppendError::Sequence)?;
        } else if let Some(duplicate) = self.examine(now, checked, context)? {
            return Ok(duplicate);
        }
        self.write(now, checked, marker, context.leader_epoch)
    }

    /// Runs the checks that do not depend on the log's contents.
    pub(super) fn validate(
        &self,
        now: Tick,
        records: Records,
        context: AppendContext,
    ) -> Result<Validated, AppendError> {
        let rules = &self.rules.validation;
        let from_client = context.origin.is_client();
        let checked = match (records, from_client) {
            (Records::Checked(checked), _) => *checked,
            (Records::Built(batch), true) => validate_built(*batch, rules, now.wall_ms),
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
        Ok(checked)
    }

    /// Checks a batch of data against the producer state and the log end offset. Returns the
    /// original result if it is a duplicate.
    pub(super) fn examine(
        &mut self,
        now: Tick,
        checked: &Validated,
        context: AppendContext,
    ) -> Result<Option<AppendInfo>, AppendError> {
        let producer = ProducerBatch::from(&checked.header);
        let from_client = context.origin.is_client();
        if from_client {
            if producer.transactional && !context.is_verified {
                return Err(AppendError::NoTransaction);
            }
            let verdict = self.check_sequence(checked, &producer, context.mirrored_end);
            if self.must_await_repair(now, &checked.header, &verdict) {
                self.producers.on_rejected(&producer);
                return Err(AppendError::Sequence(SequenceError::AwaitsRepair));
            }
            if let SequenceVerdict::Duplicate(seen) = verdict.map_err(AppendError::Sequence)?
                && !self.is_lost(&seen)
            {
                let (first, last) = (seen.first_offset(), seen.last_offset);
                return Ok(Some(self.duplicate(first, last, seen.timestamp)));
            }
        }
        // A duplicate needs no free space and has met its condition, so these checks come last.
        let admitted = self.check_new(checked, &producer, context);
        if admitted.is_err() && from_client {
            self.producers.on_rejected(&producer);
        }
        admitted.map(|()| None)
    }

    fn check_new(
        &self,
        checked: &Validated,
        producer: &ProducerBatch,
        context: AppendContext,
    ) -> Result<(), AppendError> {
        if let Some(first) = context.first_sequence {
            self.producers.check_start(producer, first).map_err(AppendError::Sequence)?;
        }
        if producer.transactional {
            self.producers.check_transactional(producer).map_err(AppendError::Sequence)?;
        }
        let log_end = self.log.log_end_offset();
        let check = |expected, record| match expected == log_end {
            true => Ok(()),
            false => {
                let mismatch = OffsetMismatch { expected, log_end };
                Err(AppendError::OffsetMismatch { mismatch, record })
            }
        };
        context.expected_offset.map_or(Ok(()), |expected| check(expected, None))?;
        checked.condition.map_or(Ok(()), |it| check(it.log_end, Some(it.index)))?;
        if context.origin.is_client() {
            self.log.health().check_free_space()?;
        }
        Ok(())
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
            transactions: self.open_transactions(),
        }
    }

    fn write(
        &mut self,
        now: Tick,
        checked: &mut Validated,
        marker: Option<Marker>,
        epoch: LeaderEpoch,
    ) -> Result<AppendInfo, AppendError> {
        let mut producer = ProducerBatch::from(&checked.header);
        let meta = assign_offsets(checked, &mut producer, self.log.log_end_offset(), epoch);
        let header = checked.header.encode();
        let parts = [IoSlice::new(&header), IoSlice::new(&checked.payload)];
        let abort = marker.filter(|it| !it.commit).map(|_| checked.to_bytes()).unwrap_or_default();
        let write =
            |log: &mut Self| log.write_batches(now, &parts, &[meta], epoch, meta.base_offset);
        let written = self.with_journal(&abort, write);
        let written = written.inspect_err(|_| self.producers.on_rejected(&producer))?;
        self.history.record(&self.producers, &producer, meta.size);
        let transactions = if let Some(marker) = marker {
            let mut aborted = Vec::new();
            let change = self.apply_marker(&producer, &marker, &mut aborted);
            self.index_aborted(&aborted)?;
            change
        } else {
            self.producers.apply(&producer);
            self.producers.note_write_time(&producer, now.wall_ms);
            self.open_transactions()
        };
        Ok(AppendInfo {
            first_offset: written.first_offset,
            last_offset: written.last_offset,
            log_append_time: checked.log_append_time,
            log_start: self.log.log_start_offset(),
            log_end: self.log.log_end_offset(),
            bytes: u64::from(meta.size),
            duplicate: false,
            rolled: written.rolled.is_some(),
            transactions,
        })
    }
}

fn marker_of(checked: &Validated) -> Option<Marker> {
    let bytes = checked.header.is_control().then(|| checked.to_bytes())?;
    Marker::parse(&Batch { header: checked.header, position: 0, bytes: &bytes })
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
