//! Gzip: one or more members. Trailing bytes are ignored, as in Java's reader.

use std::io::{Read, Write};

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use super::{Compression, RecordError, check_limit};

const BROKEN: RecordError = RecordError::Codec(Compression::Gzip);
/// Java only looks for another member if more than this many bytes remain; fewer cannot hold one.
const NO_MEMBER: usize = 18;

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    // The initial capacity is a guess, bounded by the actual input size.
    let mut out = Vec::with_capacity(input.len().saturating_mul(2).min(limit));
    let mut decoder = GzDecoder::new(input);
    loop {
        let capacity = limit.saturating_sub(out.len());
        let max_read = u64::try_from(capacity).unwrap_or(u64::MAX).saturating_add(1);
        let read = (&mut decoder).take(max_read).read_to_end(&mut out);
        read.map_err(|_| BROKEN)?;
        out = check_limit(out, limit)?;
        let rest = decoder.into_inner();
        decoder = GzDecoder::new(rest);
        if rest.len() <= NO_MEMBER || decoder.header().is_none() {
            return Ok(out);
        }
    }
}

/// The uncompressed size declared in the last member's trailer.
pub(super) fn stated_size(input: &[u8]) -> usize {
    input.last_chunk::<4>().map_or(0, |size| u32::from_le_bytes(*size) as usize)
}

pub(super) fn compress(input: &[u8], level: Option<i32>) -> Result<Vec<u8>, RecordError> {
    // In Java, -1 selects the default level.
    let level = match level.map(u32::try_from) {
        Some(Ok(level)) => flate2::Compression::new(level.min(9)),
        _ => flate2::Compression::default(),
    };
    let mut encoder = GzEncoder::new(Vec::with_capacity(input.len() / 2 + 64), level);
    let written = encoder.write_all(input).and_then(|()| encoder.finish());
    written.map_err(|_| BROKEN)
}
