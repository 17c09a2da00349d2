//! Errors in reading a record batch.

use kafka_protocol::error::ResponseError;

use super::Compression;

/// Why a record batch cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The buffer ends before the batch does.
    #[error("batch is truncated: it needs {needed} bytes, but has {available}")]
    Truncated {
        /// The number of bytes that the batch needs.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// The length field is smaller than the fixed header.
    #[error("batch length {0} is too small")]
    BatchLength(i32),
    /// An unknown message format, or one that is not allowed in this place.
    #[error("message format {0} is not supported")]
    Magic(i8),
    /// The checksum does not match the batch's bytes.
    #[error("batch checksum mismatch: stored CRC {stored:#010x}, computed {computed:#010x}")]
    Crc {
        /// The checksum in the batch.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The attribute bits specify an unknown codec.
    #[error("unknown compression type {0}")]
    UnknownCompression(u8),
    /// The compressed bytes do not decode.
    #[error("cannot decompress {} data", .0.name())]
    Codec(Compression),
    /// The LZ4 blocks depend on earlier blocks; Java's readers only accept independent blocks.
    #[error(
        "lz4 blocks are linked, which Kafka's consumers cannot read; the producer has to write \
         independent blocks"
    )]
    LinkedBlocks,
    /// A Zstandard frame needs a window of this many bytes; Java's readers allow 128 MiB.
    #[error(
        "zstd data needs a window of {0} bytes, but Kafka's consumers allow 134217728; the \
         producer has to set a smaller one"
    )]
    Window(u64),
    /// The decompressed size would exceed the limit.
    #[error("decompressed records exceed the limit of {limit} bytes")]
    DecompressedTooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// A compressed message of format 0 or 1 holds another compressed message.
    #[error("a compressed message holds another one")]
    NestedCompression,
    /// A compressed message of format 0 or 1 holds this offset out of order.
    #[error("offset {0} is out of order in a compressed message")]
    InnerOffset(i64),
    /// A varint that runs over its width or over the end of the record.
    #[error("malformed varint")]
    Varint,
    /// A length in a record that is negative or longer than the record.
    #[error("invalid length {0} in a record")]
    RecordLength(i64),
    /// A record has this many bytes left after its last field.
    #[error("record has {0} trailing bytes")]
    RecordTrailing(usize),
    /// The record count in the header does not match the actual records.
    #[error("batch header declares {header} records, but {found} were found")]
    RecordsCount {
        /// The count in the header.
        header: i32,
        /// The number of records found.
        found: i32,
    },
}

impl RecordError {
    /// The error code returned to the client.
    #[must_use]
    pub fn response_error(&self) -> ResponseError {
        match self {
            Self::Magic(_) => ResponseError::UnsupportedForMessageFormat,
            Self::RecordsCount { .. } => ResponseError::InvalidRecord,
            _ => ResponseError::CorruptMessage,
        }
    }
}
