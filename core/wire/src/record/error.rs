//! Errors in reading a record batch.

use std::fmt;

use kafka_protocol::error::ResponseError;

use super::Compression;

/// Why a record batch cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The buffer ends before the batch does.
    Truncated {
        /// The number of bytes that the batch needs.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// The length field is smaller than the fixed header.
    BatchLength(i32),
    /// An unknown message format, or one that is not allowed in this place.
    Magic(i8),
    /// The checksum does not match the batch's bytes.
    Crc {
        /// The checksum in the batch.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The attribute bits specify an unknown codec.
    UnknownCompression(u8),
    /// The compressed bytes do not decode.
    Codec(Compression),
    /// The LZ4 blocks depend on earlier blocks; Java's readers only accept independent blocks.
    LinkedBlocks,
    /// A Zstandard frame needs a window of this many bytes; Java's readers allow 128 MiB.
    Window(u64),
    /// The decompressed size would exceed the limit.
    DecompressedTooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// A compressed message of format 0 or 1 holds another compressed message.
    NestedCompression,
    /// A compressed message of format 0 or 1 holds this offset out of order.
    InnerOffset(i64),
    /// A varint that runs over its width or over the end of the record.
    Varint,
    /// A length in a record that is negative or longer than the record.
    RecordLength(i64),
    /// A record has this many bytes left after its last field.
    RecordTrailing(usize),
    /// The record count in the header does not match the actual records.
    RecordsCount {
        /// The count in the header.
        header: i32,
        /// The number of records found.
        found: i32,
    },
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { needed, available } => {
                write!(f, "batch is truncated: it needs {needed} bytes, but has {available}")
            }
            Self::BatchLength(length) => write!(f, "batch length {length} is too small"),
            Self::Magic(magic) => write!(f, "message format {magic} is not supported"),
            Self::Crc { stored, computed } => {
                write!(
                    f,
                    "batch checksum mismatch: stored CRC {stored:#010x}, computed \
                     {computed:#010x}"
                )
            }
            Self::UnknownCompression(id) => write!(f, "unknown compression type {id}"),
            Self::Codec(codec) => write!(f, "cannot decompress {} data", codec.name()),
            Self::LinkedBlocks => f.write_str(
                "lz4 blocks are linked, which Kafka's consumers cannot read; the producer has to \
                 write independent blocks",
            ),
            Self::Window(bytes) => write!(
                f,
                "zstd data needs a window of {bytes} bytes, but Kafka's consumers allow \
                 134217728; the producer has to set a smaller one"
            ),
            Self::DecompressedTooLarge { limit } => {
                write!(f, "decompressed records exceed the limit of {limit} bytes")
            }
            Self::NestedCompression => f.write_str("a compressed message holds another one"),
            Self::InnerOffset(offset) => {
                write!(f, "offset {offset} is out of order in a compressed message")
            }
            Self::Varint => f.write_str("malformed varint"),
            Self::RecordLength(length) => write!(f, "invalid length {length} in a record"),
            Self::RecordTrailing(left) => write!(f, "record has {left} trailing bytes"),
            Self::RecordsCount { header, found } => {
                write!(f, "batch header declares {header} records, but {found} were found")
            }
        }
    }
}

impl std::error::Error for RecordError {}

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
