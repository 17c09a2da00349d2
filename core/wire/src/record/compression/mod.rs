//! The five batch codecs, each with a size limit against decompression bombs.

mod gzip;
mod libdeflate;
mod lz4;
mod snappy;
mod zstd;

use bytes::Bytes;

use super::RecordError;

/// The maximum decompressed size of a batch's records. The broker accepts no larger batch from a
/// producer, so its own readers use the same limit.
pub const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;

/// The compression codec of a batch (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy in the Java library's framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Compression {
    /// Every codec, in the order of their ids.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec for the attribute bits `id`.
    #[must_use]
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.id() == id)
    }

    /// The codec's attribute bits.
    #[must_use]
    pub fn id(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns the codec for a `compression.type` name; `uncompressed` is an alias of `none`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "uncompressed" {
            return Some(Self::None);
        }
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// The codec's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// Decompresses a record section to at most `limit` bytes. Sizes declared by the input are not
/// trusted: the output grows as it is written, or the size is checked against the codec's maximum
/// ratio.
pub fn decompress(codec: Compression, input: &[u8], limit: usize) -> Result<Bytes, RecordError> {
    match codec {
        Compression::None if input.len() > limit => {
            Err(RecordError::DecompressedTooLarge { limit })
        }
        Compression::None => Ok(Bytes::copy_from_slice(input)),
        Compression::Gzip => gzip::decompress(input, limit).map(Bytes::from),
        Compression::Snappy => snappy::decompress(input, limit).map(Bytes::from),
        Compression::Lz4 => lz4::decompress(input, limit).map(Bytes::from),
        Compression::Zstd => zstd::decompress(input, limit).map(Bytes::from),
    }
}

/// Compresses a record section. `level` uses the codec's own scale (`compression.gzip.level` and so
/// on); `None` means Kafka's default. Snappy has no levels, and LZ4 always uses its fast level.
pub(crate) fn compress(
    codec: Compression,
    level: Option<i32>,
    input: &[u8],
) -> Result<Vec<u8>, RecordError> {
    match codec {
        Compression::None => Ok(input.to_vec()),
        Compression::Gzip => gzip::compress(input, level),
        Compression::Snappy => snappy::compress(input),
        Compression::Lz4 => lz4::compress(input),
        Compression::Zstd => zstd::compress(input, level),
    }
}

/// Checks, without decompressing, that Java's readers can decompress a section. Data that they
/// cannot read must not be stored: every consumer of the partition would get stuck on it.
pub(super) fn check_java_readable(codec: Compression, input: &[u8]) -> Result<(), RecordError> {
    match codec {
        Compression::Lz4 => lz4::check(input),
        Compression::Zstd => zstd::check(input),
        Compression::None | Compression::Gzip | Compression::Snappy => Ok(()),
    }
}

/// An upper bound of the decompressed size of a batch's records, from their block headers. For gzip
/// it is the size declared in the trailer; if that is false, decompression takes longer than the
/// caller expected.
pub(super) fn decompressed_bound(codec: Compression, input: &[u8]) -> usize {
    match codec {
        Compression::None => input.len(),
        Compression::Gzip => gzip::stated_size(input),
        Compression::Snappy => snappy::decompressed_bound(input),
        Compression::Lz4 => lz4::decompressed_bound(input),
        Compression::Zstd => zstd::decompressed_bound(input),
    }
}

/// Fails if the decompressed output exceeds `limit`. Callers read up to one byte past `limit`, so
/// that exceeding it can be detected.
fn check_limit(out: Vec<u8>, limit: usize) -> Result<Vec<u8>, RecordError> {
    if out.len() > limit { Err(RecordError::DecompressedTooLarge { limit }) } else { Ok(out) }
}

#[cfg(test)]
mod tests;
