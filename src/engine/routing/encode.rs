//! Rewrites a finished batch for its way to a leader: its producer fields, and its expected offset.

use bytes::{Bytes, BytesMut};
use ottla_client::machine::accumulator::Sequence;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{
    BatchBuilder, BatchHeader, BatchIter, EXPECTED_OFFSET_HEADER, Header, MAX_DECOMPRESSED_BYTES,
    RecordIter, Records, TRANSACTIONAL, batch_crc, verify_crc,
};

/// Encodes a batch, with its sequence if it has one.
pub(super) fn with_sequence(records: &Records, sequence: Option<Sequence>) -> Bytes {
    encode(records, sequence, 0)
}

/// Encodes a batch as part of a transaction.
pub(in crate::engine) fn in_transaction(records: &Records, sequence: Sequence) -> Bytes {
    encode(records, Some(sequence), TRANSACTIONAL)
}

/// A corrupt batch stays as it is for the leader to reject: a new checksum would hide the damage.
fn encode(records: &Records, sequence: Option<Sequence>, attributes: i16) -> Bytes {
    let bytes = match records {
        Records::Built(batch) => batch.to_bytes(),
        Records::Untrusted(bytes) if verify_crc(bytes).is_err() => return bytes.clone(),
        Records::Untrusted(bytes) => bytes.clone(),
        Records::Checked(_) => unreachable!("the engine does not validate ahead of the append"),
    };
    let (Some(sequence), Ok(mut header)) = (sequence, BatchHeader::parse(&bytes)) else {
        return bytes;
    };
    let mut bytes = BytesMut::from(bytes);
    header.attributes |= attributes;
    header.producer_id = sequence.id;
    header.producer_epoch = sequence.epoch;
    header.base_sequence = sequence.base;
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
    header.crc = batch_crc(&bytes).expect("the batch is complete");
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
    bytes.freeze()
}

/// Adds the header of a conditional append to the first record. Returns `None` unless `bytes` is
/// one valid batch of ordinary records.
pub(super) fn with_expected_offset(bytes: &Bytes, expected: Offset) -> Option<Bytes> {
    let batch = BatchIter::new(bytes).next()?.ok()?;
    let header = batch.header;
    let is_plain = !header.is_control() && !header.is_transactional();
    if batch.bytes.len() != bytes.len() || !is_plain || verify_crc(bytes).is_err() {
        return None;
    }
    let mut builder = BatchBuilder::new().producer(
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
    );
    for record in RecordIter::of_batch(bytes, &batch, MAX_DECOMPRESSED_BYTES).ok()? {
        let mut record = record.ok()?;
        if builder.is_empty() {
            let value = Some(expected.0.to_string().into());
            record.headers.push(Header { key: EXPECTED_OFFSET_HEADER.into(), value });
        }
        let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
        let headers = record.headers.iter().map(|it| (it.key.as_ref(), it.value.as_deref()));
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push_at(record.offset_delta, timestamp, key, value, headers);
    }
    let compression = header.compression().ok()?;
    (!builder.is_empty()).then(|| builder.build(Offset::ZERO, LeaderEpoch::NONE, compression))
}
