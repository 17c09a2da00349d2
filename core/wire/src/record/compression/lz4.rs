//! LZ4 frames. Kafka's Java reader refuses linked blocks, so blocks of 64 KiB are independent, and
//! there is no content checksum.
//!
//! That reader takes one frame, whatever stands behind it, and does not compare what a frame says
//! of its whole content, its length and checksum. What is stored must please it ([`check`]); what
//! was stored before, or by others, is read here also where it does not.

use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockMode, BlockSize, Error, FrameDecoder, FrameEncoder, FrameInfo};

use super::{Compression, RecordError, within};

const BROKEN: RecordError = RecordError::Codec(Compression::Lz4);

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// Flags of a frame: blocks that need no other, a checksum behind each, the content's length.
const INDEPENDENT: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;

/// Refuses what Java does not read, before anything is unpacked: other frames than LZ4's own,
/// blocks that are linked, and a frame without an end.
pub(super) fn check(input: &[u8]) -> Result<(), RecordError> {
    survey(input).map(drop)
}

/// As much as all blocks give if they are full.
pub(super) fn unpacked_bound(input: &[u8]) -> usize {
    // what is refused is not unpacked
    survey(input).unwrap_or(0)
}

/// Walks the blocks of the frame; how many bytes they give at most.
fn survey(input: &[u8]) -> Result<usize, RecordError> {
    let (magic, rest) = input.split_first_chunk::<4>().ok_or(BROKEN)?;
    let [flags, block_size] = *rest.first_chunk::<2>().ok_or(BROKEN)?;
    if *magic != MAGIC {
        return Err(BROKEN);
    }
    if flags & INDEPENDENT == 0 {
        return Err(RecordError::LinkedBlocks);
    }
    // 64 KiB, 256 KiB, 1 MiB or 4 MiB
    let full = 1usize << (2 * (block_size >> 4 & 7) + 8);
    // flags, block size, checksum of both
    let header = if flags & CONTENT_SIZE == 0 { 3 } else { 11 };
    let checksum = if flags & BLOCK_CHECKSUMS == 0 { 0 } else { 4 };
    let mut blocks = rest.get(header..).ok_or(BROKEN)?;
    let mut bound = 0usize;
    loop {
        let (size, rest) = blocks.split_first_chunk::<4>().ok_or(BROKEN)?;
        // the highest bit says that the block is not packed
        let size = (u32::from_le_bytes(*size) & (u32::MAX >> 1)) as usize;
        if size == 0 {
            return Ok(bound);
        }
        // no byte of a block gives more than 255
        bound = bound.saturating_add(full.min(size.saturating_mul(255)));
        blocks = rest.get(size + checksum..).ok_or(BROKEN)?;
    }
}

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    // a first guess only, and bounded by bytes that are really there
    let mut out = Vec::with_capacity(input.len().saturating_mul(2).min(limit));
    let most = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    match FrameDecoder::new(input).take(most).read_to_end(&mut out) {
        Err(error) if !is_of_content(&error) => Err(BROKEN),
        _ => within(out, limit),
    }
}

/// Whether all blocks were read, and only what the frame says of their sum is wrong.
fn is_of_content(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    matches!(error, Some(Error::ContentChecksumError | Error::ContentLengthError { .. }))
}

pub(super) fn compress(input: &[u8]) -> Result<Vec<u8>, RecordError> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent)
        .block_checksums(false)
        .content_checksum(false);
    let out = Vec::with_capacity(input.len() / 2 + 64);
    let mut encoder = FrameEncoder::with_frame_info(info, out);
    encoder.write_all(input).map_err(|_| BROKEN)?;
    encoder.finish().map_err(|_| BROKEN)
}
