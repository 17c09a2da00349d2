//! Batch validation as one pure function: Kafka's `LogValidator` and the checks that precede it.
//!
//! The records of a valid batch are not copied: the checksum is verified once, the records are
//! parsed in place, and only the header may change. The batch is rebuilt if the topic requires
//! another codec, if the offset deltas are not 0, 1, 2 and so on, or to remove the header of a
//! conditional append. Stored, that header would fail every program that copies records with their
//! headers to another partition.

use bytes::{Buf, Bytes};

use super::compression::check_java_readable;
use super::condition::{self, Condition, is_condition};
use super::crc::{CRC_START, crc_of_parts, crc32c};
use super::header::LOG_APPEND_TIME;
use super::raw::{RawHeaders, RawRecord, largest_record, walk};
use super::{
    Batch, BatchBuilder, BatchHeader, BuiltBatch, Compression, FaultyRecords, InvalidRecord,
    InvalidRecords, MAX_DECOMPRESSED_BYTES, NO_TIMESTAMP, RecordError, TimestampType, decompress,
    delay,
};
use crate::base::{LeaderEpoch, Offset};

/// The codec batches are stored in (`compression.type` of the topic).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetCompression {
    /// Keep the producer's codec.
    #[default]
    Producer,
    /// Use this codec and level (`None`: the codec's default).
    Codec(Compression, Option<i32>),
}

/// The rules that a batch must satisfy to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationRules {
    /// `max.message.bytes`: the maximum batch size, after compression.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the maximum size of a record in a compressed batch.
    pub max_record_bytes: usize,
    /// The topic is compacted: every record needs a key.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`.
    pub compression: TargetCompression,
    /// The maximum decompressed size of a batch's records, in bytes.
    pub decompressed_limit: usize,
    /// `ottla.delayed.delivery.enable`: whether a malformed time of delivery is rejected.
    pub checks_delays: bool,
}

impl Default for ValidationRules {
    /// Kafka's defaults, with the highest decompression limit.
    fn default() -> Self {
        Self {
            max_message_bytes: 1_048_588,
            max_record_bytes: usize::MAX,
            compacted: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: TargetCompression::Producer,
            decompressed_limit: MAX_DECOMPRESSED_BYTES,
            checks_delays: false,
        }
    }
}

/// A batch that passed validation: an owned header and the records as received.
///
/// The records share the request's buffer and are never modified: everything the broker assigns is
/// in the header, which is written ahead of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validated {
    /// The header after validation; its base offset is still the producer's.
    pub header: BatchHeader,
    /// The bytes after the header.
    pub payload: Bytes,
    /// The broker's append time, or -1 if the records keep the producer's timestamps.
    pub log_append_time: i64,
    /// The condition that the records' headers put on the append.
    pub condition: Option<Condition>,
}

impl Validated {
    /// The size of the batch in bytes, including the header.
    #[must_use]
    pub fn size(&self) -> usize {
        BatchHeader::SIZE + self.payload.len()
    }

    /// Copies the whole batch into one contiguous buffer.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.header.with_payload(&self.payload)
    }

    /// Sets the base offset and the leader epoch, which the checksum does not cover.
    pub fn assign_offsets(&mut self, base_offset: Offset, leader_epoch: LeaderEpoch) {
        self.header.base_offset = base_offset;
        self.header.partition_leader_epoch = leader_epoch;
    }

    /// The offset delta that the time index stores for the batch's largest timestamp. It is always
    /// the last record's delta, because the index points to batches, not to single records
    /// (`shallowOffsetOfMaxTimestamp`).
    #[must_use]
    #[cfg(test)]
    pub(crate) fn offset_delta_of_max_timestamp(&self) -> i32 {
        self.header.last_offset_delta
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Client,
    Internal,
}

/// Validates the records that a client produced to one partition.
pub fn validate(
    records: Bytes,
    rules: &ValidationRules,
    now_wall_ms: i64,
) -> Result<Validated, InvalidRecords> {
    check(records, rules, Origin::Client, now_wall_ms)
}

/// Validates a batch from one of this broker's coordinators, which may contain control records and
/// need not number offsets or sequences from zero. The size and timestamp limits are for clients
/// and are ignored here, even if they are set on an internal topic.
pub fn validate_internal(
    records: Bytes,
    rules: &ValidationRules,
    now_wall_ms: i64,
) -> Result<Validated, InvalidRecords> {
    let rules = ValidationRules {
        max_message_bytes: usize::MAX,
        max_record_bytes: usize::MAX,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        ..rules.clone()
    };
    check(records, &rules, Origin::Internal, now_wall_ms)
}

/// Validates a batch built in this process. It is known to be well formed, so its records are not
/// parsed and only `rules` is checked. A batch that may violate a rule, or is unusual (see
/// `passes_fast_path`), goes through `validate` instead and so gets the same errors as a client's
/// batch.
pub fn validate_built(
    batch: BuiltBatch,
    rules: &ValidationRules,
    now_wall_ms: i64,
) -> Result<Validated, InvalidRecords> {
    if !passes_fast_path(&batch, rules, now_wall_ms) {
        return validate(batch.to_bytes(), rules, now_wall_ms);
    }
    let BuiltBatch { header, payload, .. } = batch;
    let max_timestamp = header.max_timestamp;
    Ok(in_place(payload, header, rules, max_timestamp, now_wall_ms))
}

/// Whether the full validation is certain to pass and to leave the records unchanged.
fn passes_fast_path(batch: &BuiltBatch, rules: &ValidationRules, now: i64) -> bool {
    let BuiltBatch { header, payload: _, oldest_timestamp, keyless, conditional, contiguous } =
        batch;
    let as_wanted = match rules.compression {
        TargetCompression::Producer => true,
        TargetCompression::Codec(codec, _) => header.compression().is_ok_and(|own| own == codec),
    };
    let plain = *contiguous
        && !conditional
        && !rules.checks_delays
        && header.records_count > 0
        && !header.is_control()
        && !header.has_producer_id()
        && header.timestamp_type() == TimestampType::CreateTime;
    let in_time = rules.timestamp_type == TimestampType::LogAppendTime || {
        let earliest = now.saturating_sub(rules.timestamp_before_max_ms);
        let latest = now.saturating_add(rules.timestamp_after_max_ms);
        *oldest_timestamp >= earliest.max(0) && header.max_timestamp <= latest
    };
    let keyed = !rules.compacted || !keyless;
    let has_small_records = rules.max_record_bytes >= MAX_DECOMPRESSED_BYTES
        || header.compression().is_ok_and(|codec| codec == Compression::None);
    let is_small = has_small_records && batch.size() <= rules.max_message_bytes;
    plain && as_wanted && in_time && keyed && is_small
}

fn check(
    mut records: Bytes,
    rules: &ValidationRules,
    origin: Origin,
    now: i64,
) -> Result<Validated, InvalidRecords> {
    let batch = only_batch(&records)?;
    check_batch(&batch, rules, origin)?;
    let source = batch.header.compression().map_err(InvalidRecords::Compressed)?;
    let decompressed;
    let section: &[u8] = match source {
        Compression::None => batch.payload(),
        codec => {
            decompressed = check_java_readable(codec, batch.payload())
                .and_then(|()| decompress(codec, batch.payload(), rules.decompressed_limit))
                .map_err(InvalidRecords::Compressed)?;
            &decompressed
        }
    };
    let mut scan = RecordScan::new(&batch, rules, now);
    scan.run(section, batch.header.records_count).map_err(InvalidRecords::Unreadable)?;
    let limit = rules.max_record_bytes;
    if source != Compression::None && section.len() > limit {
        let size = largest_record(section);
        if size > limit {
            return Err(InvalidRecords::RecordTooLarge { size, limit });
        }
    }
    let RecordScan { contiguous, max_timestamp, condition, faulty, .. } = scan;
    if faulty.total() > 0 {
        return Err(InvalidRecords::Records(faulty));
    }
    let (target, level) = match rules.compression {
        TargetCompression::Producer => (source, None),
        TargetCompression::Codec(codec, level) => (codec, level),
    };
    // Like LogValidator, never compress control records that arrived uncompressed.
    let plain_control = source == Compression::None && batch.header.is_control();
    if contiguous && condition.is_none() && (source == target || plain_control) {
        let (header, size) = (batch.header, batch.bytes.len());
        records.truncate(size);
        records.advance(BatchHeader::SIZE);
        return Ok(in_place(records, header, rules, max_timestamp, now));
    }
    let bytes = rebuild(&batch.header, section, target, level, rules)?;
    let size = bytes.len();
    if size > rules.max_message_bytes {
        return Err(InvalidRecords::TooLarge { size, limit: rules.max_message_bytes });
    }
    let header = BatchHeader::parse(&bytes).map_err(InvalidRecords::Corrupt)?;
    let payload = bytes.slice(BatchHeader::SIZE..);
    let max_timestamp = header.max_timestamp;
    Ok(Validated { condition, ..in_place(payload, header, rules, max_timestamp, now) })
}

/// Returns the single batch that `records` must contain. As in Kafka, a trailing partial batch is
/// ignored.
fn only_batch(records: &[u8]) -> Result<Batch<'_>, InvalidRecords> {
    let (header, size) = match complete_batch(records)? {
        Some(size) => (BatchHeader::parse(records).map_err(batch_error)?, size),
        None => return Err(InvalidRecords::NoBatch),
    };
    let (bytes, rest) = records.split_at_checked(size).ok_or(InvalidRecords::NoBatch)?;
    match complete_batch(rest)? {
        Some(_) => Err(InvalidRecords::ManyBatches),
        None => Ok(Batch { header, position: 0, bytes }),
    }
}

fn batch_error(error: RecordError) -> InvalidRecords {
    match error {
        RecordError::Magic(magic) => InvalidRecords::Magic(magic),
        error => InvalidRecords::Corrupt(error),
    }
}

/// The size of the first batch, or `None` if it is truncated, following Kafka's
/// `ByteBufferLogInputStream`.
fn complete_batch(records: &[u8]) -> Result<Option<usize>, InvalidRecords> {
    /// The size of the smallest format 0 message, after its length field.
    const MIN_MESSAGE_BYTES: i32 = 14;
    let Some(length) = records.get(8..).and_then(|rest| rest.first_chunk::<4>()) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*length);
    if length < MIN_MESSAGE_BYTES {
        return Err(InvalidRecords::Corrupt(RecordError::BatchLength(length)));
    }
    let Some(magic) = records.get(16).map(|byte| byte.cast_signed()) else { return Ok(None) };
    if !(0..=BatchHeader::MAGIC).contains(&magic) {
        return Err(InvalidRecords::Corrupt(RecordError::Magic(magic)));
    }
    let size = usize::try_from(length).unwrap_or(usize::MAX).saturating_add(12);
    Ok((size <= records.len()).then_some(size))
}

/// Validates the header fields and the checksum.
fn check_batch(
    batch: &Batch<'_>,
    rules: &ValidationRules,
    origin: Origin,
) -> Result<(), InvalidRecords> {
    let header = &batch.header;
    let from_client = origin == Origin::Client;
    if from_client && header.base_offset != Offset::ZERO {
        return Err(InvalidRecords::BaseOffset(header.base_offset));
    }
    let (size, limit) = (batch.bytes.len(), rules.max_message_bytes);
    if size > limit {
        return Err(InvalidRecords::TooLarge { size, limit });
    }
    let computed = crc32c(batch.bytes.get(CRC_START..).unwrap_or_default());
    if computed != header.crc {
        let error = RecordError::Crc { stored: header.crc, computed };
        return Err(InvalidRecords::Corrupt(error));
    }
    let (last, count) = (header.last_offset_delta, header.records_count);
    // A batch from one of the broker's own coordinators may have offset gaps, so only a client's
    // last offset delta must match its record count.
    let agree = i64::from(last) + 1 == i64::from(count) || !from_client;
    if last < 0 || count <= 0 || !agree {
        return Err(InvalidRecords::OffsetRange { last_offset_delta: last, count });
    }
    if from_client && header.is_control() {
        return Err(InvalidRecords::ControlBatch);
    }
    if from_client && header.has_producer_id() && header.base_sequence < 0 {
        return Err(InvalidRecords::Sequence(header.base_sequence));
    }
    Ok(())
}

/// The state and results of a validation pass over a batch's records.
struct RecordScan<'r> {
    rules: &'r ValidationRules,
    /// The earliest and the latest allowed record timestamp.
    allowed: (i64, i64),
    base_timestamp: i64,
    /// The batch timestamp, if the producer set the timestamp type to LogAppendTime.
    append_time: Option<i64>,
    contiguous: bool,
    max_timestamp: i64,
    condition: Option<Condition>,
    faulty: FaultyRecords,
}

/// The lengths of a record's key and value; `None` for a null one.
#[derive(Clone, Copy)]
struct RecordSizes {
    key: Option<usize>,
    value: Option<usize>,
}

impl<'r> RecordScan<'r> {
    fn new(batch: &Batch<'_>, rules: &'r ValidationRules, now: i64) -> Self {
        let header = &batch.header;
        let append_time = match header.timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(header.max_timestamp),
        };
        Self {
            rules,
            allowed: (
                now.saturating_sub(rules.timestamp_before_max_ms),
                now.saturating_add(rules.timestamp_after_max_ms),
            ),
            base_timestamp: header.base_timestamp,
            append_time,
            // The last record's offset delta may be below the header's `last_offset_delta`.
            // Scanning the records would not show that gap, so check the header.
            contiguous: header.last_offset_delta == header.records_count - 1,
            max_timestamp: NO_TIMESTAMP,
            condition: None,
            faulty: FaultyRecords::of_batch(batch.bytes.len()),
        }
    }

    /// Not inlined, so that the loop has the registers to itself.
    #[inline(never)]
    fn run(&mut self, section: &[u8], count: i32) -> Result<(), RecordError> {
        let (mut index, mut contiguous, mut max_timestamp) = (0, true, NO_TIMESTAMP);
        walk(section, count, |record| {
            contiguous &= record.offset_delta == index;
            let claimed = self.base_timestamp.saturating_add(record.timestamp_delta);
            let timestamp = self.append_time.unwrap_or(claimed);
            max_timestamp = max_timestamp.max(timestamp);
            let is_plain = record.headers.len() == 0
                && self.append_time.is_none()
                && (record.key.is_some() || !self.rules.compacted)
                && (self.allowed.0..=self.allowed.1).contains(&timestamp);
            if !is_plain {
                let RawRecord { offset_delta, key, value, headers, .. } = record;
                let sizes =
                    RecordSizes { key: key.map(<[u8]>::len), value: value.map(<[u8]>::len) };
                self.examine(index, offset_delta, timestamp, sizes, headers);
            }
            index += 1;
        })?;
        self.contiguous &= contiguous;
        self.max_timestamp = max_timestamp;
        Ok(())
    }

    /// Applies the rules to a record that may break one, or carry a condition.
    #[inline(never)]
    fn examine(
        &mut self,
        index: i32,
        offset_delta: i32,
        timestamp: i64,
        sizes: RecordSizes,
        headers: RawHeaders<'_>,
    ) {
        if headers.len() > 0
            && let Err(fault) = condition::collect(&mut self.condition, index, headers)
        {
            self.faulty.push(fault);
        } else if self.rules.checks_delays && delay::deliver_at(headers).is_err() {
            self.faulty.push(InvalidRecord::MalformedDelay { index });
        } else if self.rules.compacted && sizes.key.is_none() {
            self.faulty.push(InvalidRecord::NoKey { index });
        } else if self.rules.timestamp_type == TimestampType::CreateTime
            && timestamp != NO_TIMESTAMP
        {
            let (earliest, latest) = self.allowed;
            if timestamp < earliest || timestamp > latest {
                let offset = i64::from(offset_delta);
                let fault = InvalidRecord::Timestamp { index, offset, timestamp, earliest, latest };
                self.faulty.push(fault);
            }
        } else if self.append_time.is_some() {
            self.faulty.push(InvalidRecord::TimestampType {
                index,
                offset: i64::from(offset_delta),
                timestamp,
                key: sizes.key.unwrap_or(0),
                value: sizes.value.unwrap_or(0),
            });
        }
    }
}

/// Keeps the records unchanged and only updates the header's timestamp fields and checksum.
fn in_place(
    payload: Bytes,
    header: BatchHeader,
    rules: &ValidationRules,
    max_timestamp: i64,
    now: i64,
) -> Validated {
    let mut wanted = header;
    let log_append_time = match rules.timestamp_type {
        TimestampType::LogAppendTime => {
            wanted.attributes |= LOG_APPEND_TIME;
            wanted.max_timestamp = now;
            now
        }
        TimestampType::CreateTime => {
            // Overwrite the producer's timestamp type and largest timestamp with verified values:
            // the time index relies on them.
            wanted.attributes &= !LOG_APPEND_TIME;
            wanted.max_timestamp = max_timestamp;
            NO_TIMESTAMP
        }
    };
    if wanted != header {
        wanted.crc = crc_of_parts(&wanted.encode(), &payload);
    }
    Validated { header: wanted, payload, log_append_time, condition: None }
}

/// Rebuilds the batch with the target codec, consecutive offsets and no conditional append header.
fn rebuild(
    header: &BatchHeader,
    section: &[u8],
    target: Compression,
    level: Option<i32>,
    rules: &ValidationRules,
) -> Result<Bytes, InvalidRecords> {
    let mut builder = BatchBuilder::new()
        .producer(header.producer_id, header.producer_epoch, header.base_sequence)
        .timestamp_type(rules.timestamp_type);
    if header.is_transactional() {
        builder = builder.transactional();
    }
    if header.is_control() {
        builder = builder.control();
    }
    if let Some(level) = level {
        builder = builder.compression_level(level);
    }
    let (mut index, mut headers) = (0, Vec::new());
    walk(section, header.records_count, |record| {
        let timestamp = header.base_timestamp.saturating_add(record.timestamp_delta);
        headers.clear();
        headers.extend(record.headers.filter(|(key, _)| !is_condition(key)));
        builder.push_at(index, timestamp, record.key, record.value, headers.iter().copied());
        index += 1;
    })
    .map_err(InvalidRecords::Unreadable)?;
    Ok(builder.build(Offset::ZERO, LeaderEpoch::NONE, target))
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
