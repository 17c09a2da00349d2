//! CRC-32C (Castagnoli), the checksum of message format 2.

use super::{BatchHeader, RecordError, legacy};

/// The position at which the bytes covered by the checksum start: the attributes field.
pub const CRC_START: usize = 21;

/// The CRC-32C of `bytes`, using the CPU's carry-less multiplication where available.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Computes the checksum of the batch at the start of `batch`.
pub fn batch_crc(batch: &[u8]) -> Result<u32, RecordError> {
    let header = BatchHeader::parse(batch)?;
    let size = header.size_in_bytes();
    match batch.get(CRC_START..size) {
        Some(covered) => Ok(crc32c(covered)),
        None => Err(RecordError::Truncated { needed: size, available: batch.len() }),
    }
}

/// Computes the checksum of a batch held in two parts: its 61-byte header and its payload.
pub(super) fn crc_of_parts(header: &[u8; BatchHeader::SIZE], payload: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(header.get(CRC_START..).unwrap_or_default());
    digest.update(payload);
    u32::try_from(digest.finalize()).unwrap_or(0)
}

/// Verifies the stored checksum of the batch at the start of `batch`, in any message format.
pub fn verify_crc(batch: &[u8]) -> Result<(), RecordError> {
    let header = BatchHeader::parse_any(batch)?;
    if header.is_legacy() {
        return legacy::verify_crc(batch);
    }
    let stored = header.crc;
    let computed = batch_crc(batch)?;
    if stored == computed { Ok(()) } else { Err(RecordError::Crc { stored, computed }) }
}
