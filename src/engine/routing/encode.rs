//! Rewrites a finished batch for its way to a leader: its producer fields, and its expected offset.

use bytes::{Bytes, BytesMut};
use ottla_client::machine::accumulator::Sequence;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{
    BatchHeader, EXPECTED_OFFSET_HEADER, Header, Records, batch_crc, verify_crc,
};

use crate::engine::batch::reopen;

/// Encodes a batch, with its sequence if it has one. A corrupt batch stays as it is for the leader
/// to reject: a new checksum would hide the damage.
pub(super) fn with_sequence(records: &Records, sequence: Option<Sequence>) -> Bytes {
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
    let header = BatchHeader::parse(bytes).ok().filter(|it| !it.is_transactional())?;
    let value = Some(expected.0.to_string().into());
    let (builder, compression) =
        reopen(bytes, Some(Header { key: EXPECTED_OFFSET_HEADER.into(), value }))?;
    let builder = builder.producer(header.producer_id, header.producer_epoch, header.base_sequence);
    (!builder.is_empty()).then(|| builder.build(Offset::ZERO, LeaderEpoch::NONE, compression))
}
