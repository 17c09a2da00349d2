//! Gzip: one or more members. Trailing bytes are ignored, as in Java's reader.

use std::cell::Cell;
use std::io::Read;

use flate2::bufread::GzDecoder;
use flate2::{Compress, Crc, FlushCompress, Status};

use super::{Compression, RecordError, check_limit, libdeflate};

const BROKEN: RecordError = RecordError::Codec(Compression::Gzip);
/// Java only looks for another member if more than this many bytes remain; fewer cannot hold one.
const NO_MEMBER: usize = 18;
/// The header that Java writes: deflate, without flags or a time, from an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The size that a trailer declares is believed up to this multiple of the input.
const PLAUSIBLE_RATIO: usize = 8;

thread_local! {
    /// With its level. Reused, because setting one up takes longer than encoding a small batch.
    static COMPRESSOR: Cell<Option<(flate2::Compression, Compress)>> = const { Cell::new(None) };
}

pub(super) fn decompress(input: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    let size = stated_size(input).min(limit);
    if let Some(out) = libdeflate::decompress(input, size) {
        return Ok(out);
    }
    let plausible = input.len().saturating_mul(PLAUSIBLE_RATIO);
    let mut out = Vec::with_capacity(size.min(plausible));
    let mut decoder = GzDecoder::new(input);
    loop {
        let capacity = limit.saturating_sub(out.len());
        let max_read = u64::try_from(capacity).unwrap_or(u64::MAX).saturating_add(1);
        let read = (&mut decoder).take(max_read).read_to_end(&mut out);
        read.map_err(|_| BROKEN)?;
        out = check_limit(out, limit)?;
        let rest = decoder.into_inner();
        let next = (rest.len() > NO_MEMBER).then(|| GzDecoder::new(rest));
        let Some(next) = next.filter(|next| next.header().is_some()) else { return Ok(out) };
        decoder = next;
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
    let mut compressor = match COMPRESSOR.take() {
        Some((used, compressor)) if used == level => compressor,
        _ => Compress::new(level, false),
    };
    let mut out = HEADER.to_vec();
    loop {
        let rest = input.get(compressor.total_in() as usize..).ok_or(BROKEN)?;
        out.reserve(rest.len() / 4 * 3 + 4_096);
        let status = compressor.compress_vec(rest, &mut out, FlushCompress::Finish);
        if status.map_err(|_| BROKEN)? == Status::StreamEnd {
            break;
        }
    }
    compressor.reset();
    COMPRESSOR.set(Some((level, compressor)));
    let mut crc = Crc::new();
    crc.update(input);
    out.extend([crc.sum(), crc.amount()].into_iter().flat_map(u32::to_le_bytes));
    Ok(out)
}
