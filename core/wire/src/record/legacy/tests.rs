//! Tests of both conversions, and of reading old messages as batches.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use proptest::prelude::*;

use super::message::{Message, put};
use super::*;
use crate::base::{LeaderEpoch, Offset};
use crate::record::{
    BatchBuilder, BatchHeader, BatchIter, Compression, RecordError, RecordIter, TimestampType,
    UnpackedBatch, compress,
};

const LIMIT: usize = 1 << 20;
const CODECS: [Compression; 4] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];

/// A record's offset, timestamp, key and value.
type Row = (i64, i64, Option<Bytes>, Option<Bytes>);

fn rows(bytes: &[u8]) -> Vec<Row> {
    let mut rows = Vec::new();
    for batch in BatchIter::new(bytes).map(Result::unwrap) {
        crate::record::verify_crc(batch.bytes).unwrap();
        for record in RecordIter::copied(&batch, LIMIT).unwrap().map(Result::unwrap) {
            let offset = batch.header.base_offset.0 + i64::from(record.offset_delta);
            let timestamp = batch.header.base_timestamp + record.timestamp_delta;
            rows.push((offset, timestamp, record.key, record.value));
        }
    }
    rows
}

fn offsets(bytes: &[u8]) -> Vec<i64> {
    rows(bytes).iter().map(|row| row.0).collect()
}

/// A compacted batch with offsets 10, 11 and 15.
fn sample(builder: BatchBuilder, codec: Compression) -> Bytes {
    let mut builder = builder;
    builder.push(500, Some(b"a"), Some(b"1"), &[("header", Some(b"x"))]);
    builder.push(700, None, Some(b""), &[]);
    builder.push_at(5, 600, Some(b"c"), None, std::iter::empty());
    builder.build(Offset(10), LeaderEpoch(3), codec)
}

fn options(format: Format, from: i64) -> DownConversion {
    DownConversion { format, from: Offset(from), max_bytes: LIMIT, decompressed_limit: LIMIT }
}

fn old(format: Format, codec: Compression) -> Vec<u8> {
    convert_down(&sample(BatchBuilder::new(), codec), options(format, 0)).unwrap().messages
}

fn wrap(format: Format, codec: Compression, set: &[u8]) -> Vec<u8> {
    let (value, mut out) = (compress(codec, None, set).unwrap(), Vec::new());
    let message = Message { offset: Offset(0), timestamp: 1, key: None, value: Some(&value) };
    put(&mut out, format, codec.id().into(), &message);
    out
}

#[test]
fn records_survive_both_conversions_in_every_codec() {
    for (format, codec) in [Format::V0, Format::V1].iter().flat_map(|f| CODECS.map(|c| (*f, c))) {
        let mut expected = rows(&sample(BatchBuilder::new(), codec));
        if format == Format::V0 {
            expected.iter_mut().for_each(|row| row.1 = -1);
        }
        let set = old(format, codec);
        assert_eq!(rows(&set), expected, "{format:?} {codec:?}");
        let batch = convert_up(&set, LIMIT).unwrap();
        assert_eq!(BatchHeader::parse(&batch).unwrap().compression(), Ok(codec));
        expected.iter_mut().zip(0..).for_each(|(row, offset)| row.0 = offset);
        assert_eq!(rows(&batch), expected, "{format:?} {codec:?}");
    }
}

#[test]
fn lz4_has_the_old_header_checksum_only_in_format_0() {
    assert_eq!(old(Format::V0, Compression::Lz4)[26..33], *b"\x04\x22\x4d\x18\x60\x40\x1a");
    assert_eq!(old(Format::V1, Compression::Lz4)[34..41], *b"\x04\x22\x4d\x18\x60\x40\x82");
}

#[test]
fn a_stored_message_is_converted_only_if_it_is_too_new() {
    for codec in CODECS {
        let (v0, v1) = (old(Format::V0, codec), old(Format::V1, codec));
        assert_eq!(convert_down(&v0, options(Format::V1, 0)).unwrap().messages, v0);
        assert_eq!(convert_down(&v1, options(Format::V0, 0)).unwrap().messages, v0);
    }
}

#[test]
fn control_batches_empty_batches_and_earlier_records_are_left_out() {
    for codec in CODECS {
        let batch = sample(BatchBuilder::new(), codec);
        let converted = convert_down(&batch, options(Format::V1, 11)).unwrap();
        assert_eq!(offsets(&converted.messages), [11, 15]);
    }
    let control = sample(BatchBuilder::new().control(), Compression::None);
    let empty = BatchBuilder::new().build(Offset(20), LeaderEpoch(3), Compression::None);
    let converted = convert_down(&[control, empty].concat(), options(Format::V1, 10)).unwrap();
    assert_eq!(converted, Converted { messages: Vec::new(), next: Offset(21) });
}

#[test]
fn the_log_append_time_is_kept_in_format_1() {
    for codec in CODECS {
        let batch = sample(BatchBuilder::new().timestamp_type(TimestampType::LogAppendTime), codec);
        let set = convert_down(&batch, options(Format::V1, 0)).unwrap().messages;
        let header = BatchHeader::parse_any(&set).unwrap();
        assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
        assert!(rows(&set).iter().all(|row| row.1 == 700));
    }
}

#[test]
fn only_the_first_message_exceeds_the_size_limit() {
    for codec in CODECS {
        let tight = DownConversion { max_bytes: 1, ..options(Format::V1, 0) };
        let converted = convert_down(&sample(BatchBuilder::new(), codec), tight).unwrap();
        assert_eq!(offsets(&converted.messages), [10]);
    }
}

#[test]
fn zstd_and_corrupt_batches_are_an_error_unless_records_precede_them() {
    let good = sample(BatchBuilder::new(), Compression::None).to_vec();
    let mut corrupt = good.clone();
    *corrupt.last_mut().unwrap() ^= 1;
    for bad in [sample(BatchBuilder::new(), Compression::Zstd).to_vec(), corrupt] {
        assert!(convert_down(&bad, options(Format::V0, 0)).is_err());
        let both = convert_down(&[&*good, &*bad].concat(), options(Format::V0, 0)).unwrap();
        assert_eq!(offsets(&both.messages), [10, 11, 15]);
    }
}

#[test]
fn bad_message_sets_get_their_error_codes() {
    let code = |set: &[u8]| convert_up(set, LIMIT).unwrap_err().response_error();
    let gzip = |set: &[u8]| wrap(Format::V1, Compression::Gzip, set);
    let plain = old(Format::V1, Compression::None);
    let mut flipped = plain.clone();
    flipped[20] ^= 1;
    assert_eq!(code(&flipped), ResponseError::CorruptMessage);
    assert_eq!(code(&gzip(&flipped)), ResponseError::CorruptMessage);
    assert_eq!(code(&gzip(&gzip(&plain))), ResponseError::InvalidRecord);
    assert_eq!(code(&gzip(&old(Format::V0, Compression::None))), ResponseError::InvalidRecord);
    assert_eq!(code(&gzip(&[])), ResponseError::InvalidRecord);
    assert_eq!(code(&gzip(&plain[..plain.len() - 1])), ResponseError::InvalidRecord);
    assert_eq!(code(&wrap(Format::V1, Compression::Zstd, &plain)), ResponseError::InvalidRecord);
    assert_eq!(code(&plain[..20]), ResponseError::InvalidRecord);
    // The limit applies to all wrappers together.
    let large = gzip(&plain.repeat(LIMIT / plain.len()));
    assert!(convert_up(&large, LIMIT).is_ok());
    assert_eq!(code(&large.repeat(2)), ResponseError::MessageTooLarge);
}

#[test]
fn a_wrapper_is_rewritten_as_a_batch_of_format_2() {
    let set = old(Format::V1, Compression::Snappy);
    let batch = BatchIter::new(&set).next().unwrap().unwrap();
    assert_eq!((batch.header.base_offset, batch.header.last_offset()), (Offset(15), Offset(15)));
    let batch = batch.exact(LIMIT).unwrap();
    assert_eq!((batch.header.base_offset, batch.header.records_count), (Offset(10), 3));
    let (unpacked, mut out) = (UnpackedBatch::new(batch, LIMIT).unwrap(), Vec::new());
    unpacked.write_retained(&[false, true, true], Some(9_000), &mut out).unwrap();
    assert_eq!(BatchHeader::parse(&out).unwrap().last_offset(), Offset(15));
    assert_eq!(rows(&out), rows(&set)[1..]);
}

#[test]
fn a_batch_with_a_corrupt_magic_byte_is_not_taken_for_a_message() {
    for magic in [0, 1] {
        let mut batch = sample(BatchBuilder::new(), Compression::None).to_vec();
        batch[16] = magic;
        let parsed = BatchHeader::parse_any(&batch[..BatchHeader::SIZE]);
        assert_eq!(parsed, Err(RecordError::Magic(magic.cast_signed())));
    }
}

proptest! {
    #[test]
    fn a_changed_byte_never_causes_a_panic(
        codec in 0usize..4,
        position in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        for format in [Format::V0, Format::V1] {
            let mut set = old(format, CODECS[codec]);
            let position = position.index(set.len());
            set[position] = byte;
            _ = convert_up(&set, LIMIT);
            _ = convert_up(&wrap(format, Compression::Snappy, &set), LIMIT);
            _ = convert_down(&set, options(Format::V0, 0));
            for batch in BatchIter::new(&set).flatten() {
                _ = batch.exact(LIMIT);
                _ = RecordIter::copied(&batch, LIMIT).map(Iterator::count);
            }
        }
    }
}
