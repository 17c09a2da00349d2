//! Zstandard. Decoding goes straight into the output, because a streaming decoder would set aside
//! the window that the frame asks for, up to 128 MiB for a frame of a dozen bytes.

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe;

use super::{Compression, RecordError};

/// Kafka's default level.
const DEFAULT_LEVEL: i32 = 3;
/// The first guess at how far the input unpacks.
const FIRST_RATIO: usize = 8;
/// The least room to start with.
const FIRST_ROOM: usize = 16 * 1024;

const BROKEN: RecordError = RecordError::Codec(Compression::Zstd);

const MAGIC: u32 = 0xfd2f_b528;
/// The largest window that a streaming decoder takes (`ZSTD_MAXWINDOWSIZE_DEFAULT`); Java's is one.
const LARGEST_WINDOW: u64 = (1 << 27) + 1;

/// Refuses what Java does not read, before anything is unpacked: frames that ask for a larger
/// window than it sets aside.
pub(super) fn check(mut input: &[u8]) -> Result<(), RecordError> {
    while !input.is_empty() {
        match window(input) {
            Some(bytes) if bytes > LARGEST_WINDOW => return Err(RecordError::Window(bytes)),
            _ => {}
        }
        // This reads the headers of blocks only.
        let size = zstd_safe::find_frame_compressed_size(input).map_err(|_| BROKEN)?;
        input = input.get(size.max(1)..).ok_or(BROKEN)?;
    }
    Ok(())
}

/// As much as the blocks of all frames give if they are full.
pub(super) fn unpacked_bound(mut input: &[u8]) -> usize {
    let mut bound = 0usize;
    while !input.is_empty() {
        // what is broken is found when it is unpacked
        let Ok(size) = zstd_safe::find_frame_compressed_size(input) else { break };
        let Some((frame, rest)) = input.split_at_checked(size.max(1)) else { break };
        bound = bound.saturating_add(blocks_bound(frame).unwrap_or(0));
        input = rest;
    }
    bound
}

/// Walks the blocks of one frame (RFC 8878, 3.1.1.2); none if it holds no data.
fn blocks_bound(frame: &[u8]) -> Option<usize> {
    /// The most that a packed block gives.
    const FULL: usize = 128 * 1024;
    let (magic, rest) = frame.split_first_chunk::<4>()?;
    if u32::from_le_bytes(*magic) != MAGIC {
        return None;
    }
    let (descriptor, rest) = rest.split_first()?;
    let single = descriptor >> 5 & 1;
    let dictionary = match descriptor & 3 {
        3 => 4,
        bytes => usize::from(bytes),
    };
    let content = match descriptor >> 6 {
        0 => usize::from(single),
        log => 1 << log,
    };
    let mut blocks = rest.get(usize::from(1 - single) + dictionary + content..)?;
    let mut bound = 0usize;
    loop {
        let ([low, middle, high], rest) = blocks.split_first_chunk::<3>()?;
        let head = u32::from_le_bytes([*low, *middle, *high, 0]);
        let size = (head >> 3) as usize;
        let (taken, given) = match head >> 1 & 3 {
            0 => (size, size),
            // one byte that repeats
            1 => (1, size),
            _ => (size, FULL),
        };
        bound = bound.saturating_add(given);
        if head & 1 == 1 {
            return Some(bound);
        }
        blocks = rest.get(taken..)?;
    }
}

/// Bytes that a decoder has to keep for the frame at the front (RFC 8878, 3.1.1.1); none if it
/// holds no data.
fn window(frame: &[u8]) -> Option<u64> {
    let (magic, rest) = frame.split_first_chunk::<4>()?;
    let (descriptor, rest) = rest.split_first()?;
    if u32::from_le_bytes(*magic) != MAGIC {
        return None;
    }
    if descriptor & 1 << 5 == 0 {
        let window = u64::from(*rest.first()?);
        let base = 1u64 << (10 + (window >> 3));
        return Some(base + base / 8 * (window & 7));
    }
    // a single segment: its window is all of its content
    zstd_safe::get_frame_content_size(frame).ok().flatten()
}

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    if input.is_empty() {
        // no frame, and no record
        return Ok(Vec::new());
    }
    let guess = input.len().saturating_mul(FIRST_RATIO).max(FIRST_ROOM);
    // one frame that says its size needs one attempt; the word is believed only below the guess
    let mut room = match zstd_safe::get_frame_content_size(input) {
        Ok(Some(size)) => usize::try_from(size).unwrap_or(usize::MAX).clamp(64, guess),
        Ok(None) => guess,
        Err(_) => return Err(BROKEN),
    }
    .min(limit);
    let mut decompressor = Decompressor::new().map_err(|_| BROKEN)?;
    loop {
        let mut out = Vec::with_capacity(room);
        match decompressor.decompress_to_buffer(input, &mut out) {
            Ok(_) => return Ok(out),
            Err(error) if !is_too_small(&error) => return Err(BROKEN),
            Err(_) if room >= limit => return Err(RecordError::DecompressedTooLarge { limit }),
            Err(_) => room = room.saturating_mul(4).min(limit),
        }
    }
}

/// The library tells errors apart by their text alone.
fn is_too_small(error: &std::io::Error) -> bool {
    // ZSTD_error_dstSize_tooSmall, negated as zstd returns errors
    const TOO_SMALL: usize = 0usize.wrapping_sub(70);
    error.to_string() == zstd_safe::get_error_name(TOO_SMALL)
}

pub(super) fn compress(input: &[u8], level: Option<i32>) -> Result<Vec<u8>, RecordError> {
    let mut compressor = Compressor::new(level.unwrap_or(DEFAULT_LEVEL)).map_err(|_| BROKEN)?;
    compressor.compress(input).map_err(|_| BROKEN)
}
