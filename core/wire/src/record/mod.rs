//! Record batches (message format 2): parsing, validation, offset assignment and compression.
//!
//! Batches are read in place: [`BatchHeader`] parses the 61 fixed bytes, [`BatchIter`] iterates
//! over the batches of a buffer, and the producer's CRC is verified once over the bytes that follow
//! it.
//!
//! ```text
//!  0 base offset (8)         stamped by the leader, outside the CRC
//!  8 batch length (4)        bytes behind this field
//! 12 leader epoch (4)        stamped by the leader, outside the CRC
//! 16 magic (1) = 2
//! 17 CRC-32C (4)             over everything from 21 to the end
//! 21 attributes (2)          codec, timestamp type, transactional, control, delete horizon
//! 23 last offset delta (4)
//! 27 base timestamp (8)
//! 35 max timestamp (8)
//! 43 producer id (8)
//! 51 producer epoch (2)
//! 53 base sequence (4)
//! 57 records count (4)
//! 61 records                 compressed as one piece, or plain
//! ```
#![deny(clippy::indexing_slicing)]

mod builder;
mod built;
mod compression;
mod condition;
mod crc;
mod cursor;
mod delay;
mod error;
mod filter;
mod header;
mod invalid;
mod iter;
pub mod legacy;
mod marker;
mod raw;
mod records;
mod validate;
pub(crate) mod varint;

pub use builder::BatchBuilder;
pub use built::{BuiltBatch, Records};
pub(crate) use compression::compress;
pub use compression::{Compression, MAX_DECOMPRESSED_BYTES, decompress};
pub use condition::{Condition, EXPECTED_OFFSET_HEADER};
pub use crc::{CRC_START, batch_crc, crc32c, verify_crc};
pub use cursor::{RecordCursor, RecordRef};
pub use delay::{DELIVER_AT_HEADER, MalformedDelay, deliver_at};
pub use error::RecordError;
pub use filter::{RecordView, RecordViews, UnpackedBatch, write_empty_batch};
pub use header::{BatchHeader, TRANSACTIONAL, TimestampType};
pub use invalid::{FaultyRecords, InvalidRecord, InvalidRecords};
pub use iter::{Batch, BatchIter};
pub use marker::Marker;
pub use records::{Header, Record, RecordIter};
pub use validate::{
    TargetCompression, Validated, ValidationRules, validate, validate_built, validate_internal,
};

/// No timestamp; -1 in Kafka's protocol.
pub const NO_TIMESTAMP: i64 = -1;

#[cfg(test)]
mod compat_tests;
