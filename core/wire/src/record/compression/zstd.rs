//! Zstandard. Decompression writes straight into the output, because a streaming decoder would
//! allocate the window that the frame declares: up to 128 MiB for a frame of a dozen bytes.

use std::cell::Cell;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe;

use super::{Compression, RecordError};

/// Kafka's default level.
const DEFAULT_LEVEL: i32 = 3;
/// The initial guess of the compression ratio.
const INITIAL_RATIO: usize = 8;
/// The minimum initial guess of the output size, in bytes.
const INITIAL_CAPACITY: usize = 16 * 1024;

const BROKEN: RecordError = RecordError::Codec(Compression::Zstd);

thread_local! {
    /// Reused, because setting one up takes longer than decoding a small batch.
    static DECOMPRESSOR: Cell<Option<Decompressor<'static>>> = const { Cell::new(None) };
    /// Likewise, for the default level only: a high level would keep many megabytes.
    static COMPRESSOR: Cell<Option<Compressor<'static>>> = const { Cell::new(None) };
}

const MAGIC: u32 = 0xfd2f_b528;
/// The largest window that a streaming decoder such as Java's accepts
/// (`ZSTD_MAXWINDOWSIZE_DEFAULT`).
const LARGEST_WINDOW: u64 = (1 << 27) + 1;

/// Rejects, before decompressing, frames whose window is too large for Java's reader.
pub(super) fn check(mut input: &[u8]) -> Result<(), RecordError> {
    while !input.is_empty() {
        match window(input) {
            Some(bytes) if bytes > LARGEST_WINDOW => return Err(RecordError::Window(bytes)),
            _ => {}
        }
        // Finding the end of the frame reads only the block headers and decompresses nothing.
        let size = zstd_safe::find_frame_compressed_size(input).map_err(|_| BROKEN)?;
        input = input.get(size.max(1)..).ok_or(BROKEN)?;
    }
    Ok(())
}

/// An upper bound of the decompressed size of all frames, assuming full blocks.
pub(super) fn decompressed_bound(mut input: &[u8]) -> usize {
    let mut bound = 0usize;
    while !input.is_empty() {
        // Corruption is reported later, by decompression.
        let Ok(size) = zstd_safe::find_frame_compressed_size(input) else { break };
        let Some((frame, rest)) = input.split_at_checked(size.max(1)) else { break };
        bound = bound.saturating_add(blocks_bound(frame).unwrap_or(0));
        input = rest;
    }
    bound
}

/// Bounds one frame's size from its blocks (RFC 8878, 3.1.1.2); `None` if it is not a data frame.
fn blocks_bound(frame: &[u8]) -> Option<usize> {
    /// The maximum decompressed size of a compressed block.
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
            // An RLE block: one repeated byte.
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

/// The window size of the first frame (RFC 8878, 3.1.1.1); `None` if it is not a data frame.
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
    // In a single-segment frame, the window is the whole content.
    zstd_safe::get_frame_content_size(frame).ok().flatten()
}

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    if input.is_empty() {
        // Empty input has no frame and so no records.
        return Ok(Vec::new());
    }
    let guess = input.len().saturating_mul(INITIAL_RATIO).max(INITIAL_CAPACITY);
    // Size the output buffer from the frame's declared size, if any, so that one decompression
    // attempt suffices. The declared size is untrusted, so it is capped at `guess`; the loop below
    // grows the buffer if needed.
    let mut capacity = match zstd_safe::get_frame_content_size(input) {
        Ok(Some(size)) => usize::try_from(size).unwrap_or(usize::MAX).clamp(64, guess),
        Ok(None) => guess,
        Err(_) => return Err(BROKEN),
    }
    .min(limit);
    let mut decompressor =
        DECOMPRESSOR.take().map_or_else(Decompressor::new, Ok).map_err(|_| BROKEN)?;
    loop {
        let mut out = Vec::with_capacity(capacity);
        match decompressor.decompress_to_buffer(input, &mut out) {
            Ok(_) => {
                DECOMPRESSOR.set(Some(decompressor));
                return Ok(out);
            }
            Err(error) if !is_too_small(&error) => return Err(BROKEN),
            Err(_) if capacity >= limit => return Err(RecordError::DecompressedTooLarge { limit }),
            Err(_) => capacity = capacity.saturating_mul(4).min(limit),
        }
    }
}

/// Whether the output buffer was too small. The library's errors only differ in their text.
fn is_too_small(error: &std::io::Error) -> bool {
    // ZSTD_error_dstSize_tooSmall, negated as zstd returns errors
    const TOO_SMALL: usize = 0usize.wrapping_sub(70);
    error.to_string() == zstd_safe::get_error_name(TOO_SMALL)
}

pub(super) fn compress(input: &[u8], level: Option<i32>) -> Result<Vec<u8>, RecordError> {
    let level = level.unwrap_or(DEFAULT_LEVEL);
    let reused = if level == DEFAULT_LEVEL { COMPRESSOR.take() } else { None };
    let mut compressor = reused.map_or_else(|| Compressor::new(level), Ok).map_err(|_| BROKEN)?;
    let out = compressor.compress(input).map_err(|_| BROKEN)?;
    if level == DEFAULT_LEVEL {
        COMPRESSOR.set(Some(compressor));
    }
    Ok(out)
}
