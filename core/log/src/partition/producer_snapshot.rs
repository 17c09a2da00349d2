//! Kafka's `<offset>.snapshot` file: the producer state of a partition at an offset.
//!
//! ```text
//! 0        2        6        10
//! +--------+--------+--------+---------------------------------------+ ...
//! | ver i16| crc u32| n  i32 | n entries of 46 bytes                 |
//! +--------+--------+--------+---------------------------------------+ ...
//! entry: producer id i64 · epoch i16 · last sequence i32 · last offset i64 · offset delta i32
//!        · timestamp i64 · coordinator epoch i32 · first offset of the open transaction i64
//! ```
//!
//! Big endian; the CRC is CRC-32C over all bytes after it; the version is 1. Kafka writes one entry
//! per producer, with its newest batch. Here a recently active producer gets one entry per retained
//! batch, oldest first, because it may retry any of them after a broker restart. If Kafka reads
//! such a file, it keeps each producer's last entry, which is the one Kafka itself would have
//! written. A producer of old timestamps first gets an entry without a batch, with the time of its
//! last such write.

use bytes::{Buf, BufMut};
use ottla_wire::base::{Offset, ProducerEpoch, ProducerId};

use super::producers::{BatchMetadata, ProducerState, ProducerStates};

const VERSION: i16 = 1;
const HEADER: usize = 10;
const ENTRY: usize = 46;
/// The position at which the bytes covered by the CRC start.
const CRC_START: usize = 6;

/// How many producers, those that wrote last, keep all their batches in a snapshot. Offsets decide
/// which they are: timestamps come from many clocks, and may be event times.
const RECENT_PRODUCERS: usize = 10_000;

/// Why a snapshot file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file is too short or too long.
    #[error("snapshot has {found} bytes instead of {expected}")]
    Length {
        /// The size according to the header, in bytes.
        expected: u64,
        /// The actual size in bytes.
        found: u64,
    },
    /// The version is unknown.
    #[error("unknown snapshot version {0}")]
    Version(i16),
    /// The contents do not match their checksum.
    #[error("snapshot is corrupt: crc {stored} stored, {computed} computed")]
    Crc {
        /// The CRC stored in the file.
        stored: u32,
        /// The CRC computed from the contents.
        computed: u32,
    },
}

/// Encodes `states` as a snapshot file.
#[must_use]
pub(crate) fn encode_snapshot(states: &ProducerStates) -> Vec<u8> {
    let mut entries: Vec<_> = states.iter().collect();
    let last_offset = |state: &ProducerState| state.last_batch().map(|batch| batch.last_offset);
    let oldest_recent = entries.len().checked_sub(RECENT_PRODUCERS).and_then(|older| {
        last_offset(entries.select_nth_unstable_by_key(older, |it| last_offset(it.1)).1.1)
    });
    entries.sort_unstable_by_key(|(id, _)| *id);
    let mut out = Vec::with_capacity(HEADER + ENTRY * entries.len());
    out.put_i16(VERSION);
    out.put_u32(0);
    out.put_i32(0);
    let mut count = 0;
    for (id, state) in entries {
        if state.late_write_ms >= 0 {
            put_entry(&mut out, id, state, None, state.late_write_ms);
            count += 1;
        }
        let is_recent = last_offset(state) >= oldest_recent;
        if let Some((_, older)) = state.batches().split_last().filter(|_| is_recent) {
            for batch in older {
                put_entry(&mut out, id, state, Some(batch), batch.timestamp);
                count += 1;
            }
        }
        put_entry(&mut out, id, state, state.last_batch(), state.last_timestamp);
        count += 1;
    }
    if let Some(field) = out.get_mut(CRC_START..HEADER) {
        field.copy_from_slice(&i32::to_be_bytes(count));
    }
    let crc = crc32c(out.get(CRC_START..).unwrap_or_default());
    if let Some(field) = out.get_mut(2..CRC_START) {
        field.copy_from_slice(&crc.to_be_bytes());
    }
    out
}

fn put_entry(
    out: &mut Vec<u8>,
    id: ProducerId,
    state: &ProducerState,
    batch: Option<&BatchMetadata>,
    timestamp: i64,
) {
    out.put_i64(id.0);
    out.put_i16(state.epoch().0);
    out.put_i32(batch.map_or(-1, |batch| batch.last_sequence));
    out.put_i64(batch.map_or(-1, |batch| batch.last_offset.0));
    out.put_i32(batch.map_or(0, |batch| batch.offset_delta));
    out.put_i64(timestamp);
    out.put_i32(state.coordinator_epoch);
    out.put_i64(state.current_txn_first_offset.map_or(-1, |offset| offset.0));
}

/// Decodes the entries of a snapshot file, to be passed to `ProducerStates::restore` in order.
///
/// # Errors
/// When the file is corrupt or has another version.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<(ProducerId, ProducerState)>, SnapshotError> {
    let length = |expected: usize| SnapshotError::Length {
        expected: expected as u64,
        found: bytes.len() as u64,
    };
    let mut rest = bytes;
    if rest.len() < HEADER {
        return Err(length(HEADER));
    }
    let version = rest.get_i16();
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }
    let stored = rest.get_u32();
    let computed = crc32c(rest);
    if stored != computed {
        return Err(SnapshotError::Crc { stored, computed });
    }
    let count = usize::try_from(rest.get_i32()).unwrap_or(0);
    if rest.len() != count.saturating_mul(ENTRY) {
        return Err(length(count.saturating_mul(ENTRY).saturating_add(HEADER)));
    }
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        entries.push(decode_entry(&mut rest));
    }
    Ok(entries)
}

fn decode_entry(rest: &mut &[u8]) -> (ProducerId, ProducerState) {
    let id = ProducerId(rest.get_i64());
    let epoch = ProducerEpoch(rest.get_i16());
    let last_sequence = rest.get_i32();
    let last_offset = Offset(rest.get_i64());
    let offset_delta = rest.get_i32();
    let timestamp = rest.get_i64();
    let coordinator_epoch = rest.get_i32();
    let txn_first = rest.get_i64();
    let last = BatchMetadata { last_sequence, offset_delta, last_offset, timestamp };
    let state = ProducerState::restored(
        epoch,
        (last_offset.0 >= 0).then_some(last),
        timestamp,
        coordinator_epoch,
        (txn_first >= 0).then_some(Offset(txn_first)),
    );
    (id, state)
}

fn crc32c(bytes: &[u8]) -> u32 {
    // The 32-bit checksum is in the low half of the result.
    u32::try_from(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes)).unwrap_or(0)
}

#[cfg(test)]
#[path = "producer_snapshot_tests.rs"]
mod tests;
