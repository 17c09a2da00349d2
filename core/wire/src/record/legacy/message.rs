//! Reads and writes single messages and wrappers.

use bytes::{BufMut, Bytes};

use super::lz4;
use crate::base::fields::{FieldError, Reader};
use crate::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use crate::record::header::{COMPRESSION_MASK, LOG_APPEND_TIME};
use crate::record::{
    BatchHeader, Compression, NO_TIMESTAMP, RecordError, TimestampType, decompress,
};

/// The size of the smallest message, and so of the smallest batch of any format.
pub const MIN_SIZE: usize = 26;
/// The position in a message from which its checksum applies.
pub const CRC_START: usize = 16;

/// An old message format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Kafka 0.8 and 0.9: no timestamps.
    V0,
    /// Kafka 0.10.
    V1,
}

impl Format {
    pub(super) fn magic(self) -> i8 {
        match self {
            Self::V0 => 0,
            Self::V1 => 1,
        }
    }
}

/// The content of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
}

/// Describes the message at the start of `bytes`, of which only the front need be present.
///
/// The lengths that are present must add up. That tells a message from a batch of format 2 whose
/// magic byte is corrupt, without reading all of it.
pub(in crate::record) fn parse_header(bytes: &[u8]) -> Result<BatchHeader, RecordError> {
    read_front(&mut Reader::classic(bytes)).map_err(|error| match error {
        FieldError::Truncated { needed } => {
            RecordError::Truncated { needed: bytes.len() + needed, available: bytes.len() }
        }
        _ => RecordError::Magic(bytes.get(CRC_START).map_or(0, |magic| magic.cast_signed())),
    })
}

fn read_front(fields: &mut Reader<'_>) -> Result<BatchHeader, FieldError> {
    let available = fields.remaining();
    let (offset, length, crc, magic) = (fields.i64()?, fields.i32()?, fields.i32()?, fields.i8()?);
    let malformed = FieldError::BadLength(length);
    let size = BatchHeader::LOG_OVERHEAD + usize::try_from(length).map_err(|_| malformed)?;
    if size < MIN_SIZE + if magic == 0 { 0 } else { 8 } {
        return Err(malformed);
    }
    let known = if magic == 0 { COMPRESSION_MASK } else { COMPRESSION_MASK | LOG_APPEND_TIME };
    let attributes = i16::from(fields.i8()?) & known;
    let timestamp = if magic == 0 { NO_TIMESTAMP } else { fields.i64()? };
    let key = fields.length()?.unwrap_or(0);
    let before_value = available - fields.remaining() + key + 4;
    let value = size.checked_sub(before_value).ok_or(malformed)?;
    if before_value <= available {
        fields.take(key)?;
        if fields.length()?.unwrap_or(0) != value {
            return Err(malformed);
        }
    }
    Ok(BatchHeader {
        base_offset: Offset(offset),
        batch_length: length,
        partition_leader_epoch: LeaderEpoch::NONE,
        magic,
        crc: crc.cast_unsigned(),
        attributes,
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: -1,
        records_count: 1,
    })
}

/// Verifies the checksum of the message at the start of `bytes`.
pub(in crate::record) fn verify_crc(bytes: &[u8]) -> Result<(), RecordError> {
    let header = parse_header(bytes)?;
    let (stored, needed) = (header.crc, header.size_in_bytes());
    let covered = bytes.get(CRC_START..needed);
    let covered = covered.ok_or(RecordError::Truncated { needed, available: bytes.len() })?;
    let computed = crc_fast::crc32_iso_hdlc(covered);
    if stored == computed { Ok(()) } else { Err(RecordError::Crc { stored, computed }) }
}

/// Takes one message from the front of `set`, without verifying its checksum.
fn take<'a>(set: &mut &'a [u8]) -> Result<(BatchHeader, Message<'a>), RecordError> {
    let header = BatchHeader::parse_any(set)?;
    if !header.is_legacy() {
        return Err(RecordError::Magic(header.magic));
    }
    let (needed, available) = (header.size_in_bytes(), set.len());
    let truncated = RecordError::Truncated { needed, available };
    let (bytes, rest) = set.split_at_checked(needed).ok_or(truncated)?;
    *set = rest;
    let key_position = CRC_START + if header.magic == 0 { 2 } else { 10 };
    let mut fields: Reader<'a> = Reader::classic(bytes.get(key_position..).ok_or(truncated)?);
    let mut field = || -> Result<Option<&'a [u8]>, FieldError> {
        fields.length()?.map(|length| fields.take(length)).transpose()
    };
    let (key, value) = (field().map_err(|_| truncated)?, field().map_err(|_| truncated)?);
    let (offset, timestamp) = (header.base_offset, header.max_timestamp);
    Ok((header, Message { offset, timestamp, key, value }))
}

/// Passes `each` the message at the start of `bytes` or, if it is a wrapper, its inner messages
/// with absolute offsets. Returns the number of bytes decompressed, which is at most `limit`.
///
/// The checksums of inner messages are verified; that of the outer one is left to the caller.
pub(super) fn for_each(
    mut bytes: &[u8],
    limit: usize,
    mut each: impl FnMut(Message<'_>) -> Result<(), RecordError>,
) -> Result<usize, RecordError> {
    let (header, outer) = take(&mut bytes)?;
    if header.compression()? == Compression::None {
        return each(outer).map(|()| 0);
    }
    let set = unwrap(&header, outer.value.unwrap_or_default(), limit)?;
    let last = check_inner(&set, header.magic)?;
    let shift = if header.magic == 0 { 0 } else { outer.offset.0.wrapping_sub(last.0) };
    let mut rest = &*set;
    while !rest.is_empty() {
        let (_, inner) = take(&mut rest)?;
        let timestamp = match header.timestamp_type() {
            TimestampType::CreateTime => inner.timestamp,
            TimestampType::LogAppendTime => outer.timestamp,
        };
        each(Message { offset: Offset(inner.offset.0.wrapping_add(shift)), timestamp, ..inner })?;
    }
    Ok(set.len())
}

fn unwrap(header: &BatchHeader, value: &[u8], limit: usize) -> Result<Bytes, RecordError> {
    match header.compression()? {
        Compression::Zstd => Err(RecordError::UnknownCompression(Compression::Zstd.id())),
        Compression::Lz4 if header.magic == 0 => {
            let mut frame = value.to_vec();
            lz4::use_standard_checksum(&mut frame);
            decompress(Compression::Lz4, &frame, limit)
        }
        codec => decompress(codec, value, limit),
    }
}

/// Verifies a wrapper's inner messages and returns the offset field of the last.
fn check_inner(mut set: &[u8], magic: i8) -> Result<Offset, RecordError> {
    let mut last = None;
    while !set.is_empty() {
        let bytes = set;
        let (header, _) = take(&mut set)?;
        verify_crc(bytes)?;
        if header.magic != magic {
            return Err(RecordError::Magic(header.magic));
        }
        if header.compression()? != Compression::None {
            return Err(RecordError::NestedCompression);
        }
        last = Some(header.base_offset);
    }
    last.ok_or(RecordError::RecordsCount { header: 1, found: 0 })
}

/// Appends a message to `out`. `attributes` are those of a batch header.
pub(super) fn put(out: &mut Vec<u8>, format: Format, attributes: i16, message: &Message<'_>) {
    let start = out.len();
    out.put_i64(message.offset.0);
    // The length and the checksum are filled in below.
    out.put_i64(0);
    out.put_i8(format.magic());
    match format {
        Format::V0 => out.put_u8((attributes & COMPRESSION_MASK) as u8),
        Format::V1 => {
            out.put_u8((attributes & (COMPRESSION_MASK | LOG_APPEND_TIME)) as u8);
            out.put_i64(message.timestamp);
        }
    }
    for field in [message.key, message.value] {
        out.put_i32(field.map_or(-1, |bytes| length(bytes.len())));
        out.put_slice(field.unwrap_or_default());
    }
    let crc = crc_fast::crc32_iso_hdlc(out.get(start + CRC_START..).unwrap_or_default());
    let length = length(out.len() - start - BatchHeader::LOG_OVERHEAD);
    if let Some(mut front) = out.get_mut(start + 8..start + CRC_START) {
        front.put_i32(length);
        front.put_u32(crc);
    }
}

fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}
