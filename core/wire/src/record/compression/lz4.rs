//! LZ4 frames. Kafka's Java reader rejects linked blocks, so frames are written with independent 64
//! KiB blocks and no content checksum.
//!
//! Kafka's Java reader decodes one frame, ignores trailing bytes, and verifies neither the content
//! size nor the content checksum. Newly produced data must be readable by Java ([`check`]); data
//! that is already stored is decoded here even if Java cannot read it.

use std::cell::RefCell;
use std::io::{self, Read};

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};
use lz4_flex::frame::{Error, FrameDecoder};

use super::{Compression, RecordError, check_limit};

const BROKEN: RecordError = RecordError::Codec(Compression::Lz4);

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// Frame flags: independent blocks, a checksum after each block, content size present.
const INDEPENDENT: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
/// The bit of a block's size that marks it as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;
const END_MARK: [u8; 4] = [0; 4];

/// The flags, block size and header checksum that Kafka's clients write: independent blocks of
/// 64 KiB, without and with a content checksum.
const USUAL_HEADERS: [[u8; 3]; 2] = [[0x60, 0x40, 0x82], [0x64, 0x40, 0xa7]];
const USUAL_BLOCK_BYTES: usize = 64 * 1024;
const BUFFER_BYTES: usize = get_maximum_output_size(USUAL_BLOCK_BYTES);

thread_local! {
    static BLOCK: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Rejects, before decompressing, what Java cannot read: non-standard frames, linked blocks, and a
/// frame without an end mark.
pub(super) fn check(input: &[u8]) -> Result<(), RecordError> {
    scan_blocks(input).map(drop)
}

/// An upper bound of the decompressed size, assuming that all blocks are full.
pub(super) fn decompressed_bound(input: &[u8]) -> usize {
    // A frame that `scan_blocks` rejects fails validation before it is decompressed, so its bound
    // is 0.
    scan_blocks(input).map_or(0, |blocks| blocks.decompressed_bound)
}

/// What the block headers of a frame say.
struct Blocks {
    decompressed_bound: usize,
    /// The position of the first block of size 0, which ends the frame for Java.
    end_mark: usize,
}

fn scan_blocks(input: &[u8]) -> Result<Blocks, RecordError> {
    let (magic, rest) = input.split_first_chunk::<4>().ok_or(BROKEN)?;
    let [flags, block_size] = *rest.first_chunk::<2>().ok_or(BROKEN)?;
    if *magic != MAGIC {
        return Err(BROKEN);
    }
    if flags & INDEPENDENT == 0 {
        return Err(RecordError::LinkedBlocks);
    }
    // The frame's maximum block size: 64 KiB, 256 KiB, 1 MiB or 4 MiB.
    let full = 1usize << (2 * (block_size >> 4 & 7) + 8);
    // Flags, block size, optional content size, header checksum.
    let header = if flags & CONTENT_SIZE == 0 { 3 } else { 11 };
    let checksum = if flags & BLOCK_CHECKSUMS == 0 { 0 } else { 4 };
    let mut blocks = rest.get(header..).ok_or(BROKEN)?;
    let mut bound = 0usize;
    loop {
        let (size, rest) = blocks.split_first_chunk::<4>().ok_or(BROKEN)?;
        let size = (u32::from_le_bytes(*size) & !UNCOMPRESSED) as usize;
        if size == 0 {
            return Ok(Blocks { decompressed_bound: bound, end_mark: input.len() - blocks.len() });
        }
        // Each input byte expands to at most 255 bytes.
        bound = bound.saturating_add(full.min(size.saturating_mul(255)));
        blocks = rest.get(size + checksum..).ok_or(BROKEN)?;
    }
}

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    if let Some(out) = decompress_usual(input, limit) {
        return Ok(out);
    }
    // The initial capacity is a guess, bounded by the actual input size.
    let mut out = Vec::with_capacity(input.len().saturating_mul(2).min(limit));
    let max_read = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    match FrameDecoder::new(with_standard_end(input)).take(max_read).read_to_end(&mut out) {
        Err(error) if !is_content_mismatch(&error) => Err(BROKEN),
        _ => check_limit(out, limit),
    }
}

/// Gives a frame the end that [`FrameDecoder`] demands. Java also takes an empty uncompressed block
/// for the end mark, and the first release stored frames without an end mark or content checksum.
/// A truncated block consumes the added bytes, and so still fails.
fn with_standard_end(input: &[u8]) -> impl Read {
    let (blocks, missing, rest): (&[u8], &[u8], &[u8]) =
        match (scan_blocks(input), input.get(MAGIC.len())) {
            (Ok(Blocks { end_mark, .. }), _) => {
                let (blocks, end) = input.split_at(end_mark);
                (blocks, &END_MARK, end.get(END_MARK.len()..).unwrap_or_default())
            }
            (Err(_), None) => (input, &[], &[]),
            (Err(_), Some(flags)) if flags & CONTENT_CHECKSUM == 0 => (input, &END_MARK, &[]),
            (Err(_), Some(_)) => (input, &END_MARK, &[0; 4]),
        };
    blocks.chain(missing).chain(rest)
}

/// Decodes a frame with one of the [`USUAL_HEADERS`] through a reused buffer. [`FrameDecoder`]
/// allocates and clears a whole block for every frame, which takes longer than decoding a small
/// batch. Returns `None` for anything else, including all errors, which that decoder then reports.
fn decompress_usual(input: &[u8], limit: usize) -> Option<Vec<u8>> {
    let (header, mut blocks) = input.strip_prefix(&MAGIC)?.split_first_chunk()?;
    if !USUAL_HEADERS.contains(header) {
        return None;
    }
    BLOCK.with_borrow_mut(|buffer| {
        buffer.resize(BUFFER_BYTES, 0);
        let buffer = buffer.get_mut(..USUAL_BLOCK_BYTES)?;
        let mut out = Vec::new();
        loop {
            let (size, rest) = blocks.split_first_chunk::<4>()?;
            let size = u32::from_le_bytes(*size);
            if size == 0 {
                let has_checksum = header[0] & CONTENT_CHECKSUM != 0;
                return (!has_checksum || rest.len() >= 4).then_some(out);
            }
            let (stored, rest) = rest.split_at_checked((size & !UNCOMPRESSED) as usize)?;
            let block = match size & UNCOMPRESSED {
                0 => {
                    decompress_into(stored, buffer).ok().and_then(|length| buffer.get(..length))?
                }
                _ => stored,
            };
            if block.is_empty()
                || stored.len() > USUAL_BLOCK_BYTES
                || out.len() + block.len() > limit
            {
                return None;
            }
            out.extend_from_slice(block);
            blocks = rest;
        }
    })
}

/// Whether all blocks were decoded and only the content size or content checksum is wrong.
fn is_content_mismatch(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    matches!(error, Some(Error::ContentChecksumError | Error::ContentLengthError { .. }))
}

pub(super) fn compress(input: &[u8]) -> Result<Vec<u8>, RecordError> {
    // `FrameEncoder` would allocate and clear a whole block for every frame.
    BLOCK.with_borrow_mut(|buffer| {
        buffer.resize(BUFFER_BYTES, 0);
        let mut out = Vec::with_capacity(input.len() / 2 + 64);
        out.extend(MAGIC.into_iter().chain(USUAL_HEADERS[0]));
        for block in input.chunks(USUAL_BLOCK_BYTES) {
            let length = compress_into(block, buffer).map_err(|_| BROKEN)?;
            let smaller = buffer.get(..length).filter(|_| length < block.len());
            let (stored, flag) = smaller.map_or((block, UNCOMPRESSED), |smaller| (smaller, 0));
            out.extend((stored.len() as u32 | flag).to_le_bytes());
            out.extend_from_slice(stored);
        }
        out.extend(END_MARK);
        Ok(out)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_reused_buffer_agrees_with_the_frame_decoder(
            data in prop::collection::vec(any::<u8>(), 1..2_000),
            times in 1_usize..80,
            has_checksum: bool,
            (at, flipped) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let data = data.repeat(times);
            let mut decoded = Vec::new();
            FrameDecoder::new(&compress(&data).unwrap()[..]).read_to_end(&mut decoded).unwrap();
            prop_assert_eq!(&decoded, &data);

            let info = FrameInfo::new().block_size(BlockSize::Max64KB);
            let info = info.content_checksum(has_checksum);
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&data).unwrap();
            // Otherwise the encoder would add the content size to the header of a small frame.
            encoder.flush().unwrap();
            let mut frame = encoder.finish().unwrap();
            prop_assert_eq!(decompress_usual(&frame, data.len() - 1), None);
            prop_assert_eq!(decompress_usual(&frame, data.len()), Some(data));

            *at.get_mut(&mut frame) ^= flipped;
            if let Some(decoded) = decompress_usual(&frame, usize::MAX) {
                let mut expected = Vec::new();
                let read = FrameDecoder::new(&frame[..]).read_to_end(&mut expected);
                prop_assert!(read.err().is_none_or(|error| is_content_mismatch(&error)));
                prop_assert_eq!(decoded, expected);
            }
        }
    }
}
