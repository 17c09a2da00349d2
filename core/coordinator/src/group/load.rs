//! Loads the offsets log by replaying every batch in order. The last record for a key wins, which
//! compacts the log in memory.
//!
//! Unreadable records and batches are skipped and reported, so that the other groups survive.
//! Failing the whole load would make all of them permanently unavailable.

use std::fmt;

use bytes::Bytes;
use ottla_wire::base::Offset;
use ottla_wire::record::{self, Batch, BatchIter, RecordIter, ValidationRules, verify_crc};

use super::{GroupCoordinator, GroupRecord, RecordError};

/// Why part of the log was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The batch, or the rest of it, is corrupt.
    Batch(record::RecordError),
    /// The record is not a valid record of the offsets topic.
    Record(RecordError),
    /// The record has no key, so its type is unknown.
    NoKey,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(error) => error.fmt(f),
            Self::Record(error) => error.fmt(f),
            Self::NoKey => f.write_str("record has no key"),
        }
    }
}

impl std::error::Error for Unreadable {}

/// The result of loading a chunk of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedPart {
    /// The offset to continue from; unchanged if the chunk had no complete batch.
    pub next: Offset,
    /// The skipped data: a record, or the rest of a batch from this offset on.
    pub skipped: Vec<(Offset, Unreadable)>,
}

impl GroupCoordinator {
    /// Applies the whole batches in `bytes`, the first of which holds offset `from`.
    pub fn load(&mut self, from: Offset, bytes: &[u8]) -> LoadedPart {
        let mut part = LoadedPart { next: from, skipped: Vec::new() };
        for batch in BatchIter::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                // A read may end in the middle of a batch, at its size limit.
                Err(record::RecordError::Truncated { .. }) => break,
                Err(error) => {
                    part.skipped.push((part.next, Unreadable::Batch(error)));
                    break;
                }
            };
            // Always advance by at least one: if a batch's offsets are below `part.next`, loading
            // would otherwise read the same batch forever.
            let next = batch.header.next_offset().max(part.next.plus(1));
            if !batch.header.is_control() {
                self.load_batch(&batch, &mut part.skipped);
            }
            part.next = next;
        }
        part
    }

    fn load_batch(&mut self, batch: &Batch<'_>, skipped: &mut Vec<(Offset, Unreadable)>) {
        let mut at = batch.header.base_offset;
        let section = verify_crc(batch.bytes).and_then(|()| {
            // Use the same decompression limit as the validation of appends, so that every batch
            // that was accepted can be loaded.
            let limit = ValidationRules::default().decompressed_limit;
            record::decompress(batch.header.compression()?, batch.payload(), limit)
        });
        let section = match section {
            Ok(section) => section,
            Err(error) => return skipped.push((at, Unreadable::Batch(error))),
        };
        for record in RecordIter::new(section, batch.header.records_count) {
            let record = match record {
                Ok(record) => record,
                Err(error) => return skipped.push((at, Unreadable::Batch(error))),
            };
            at = batch.header.base_offset.plus(i64::from(record.offset_delta));
            match read(record.key.as_ref(), record.value.as_ref()) {
                Ok(record) => self.apply(record),
                Err(error) => skipped.push((at, error)),
            }
            at = at.plus(1);
        }
    }
}

fn read(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<GroupRecord, Unreadable> {
    let key = key.ok_or(Unreadable::NoKey)?;
    match GroupRecord::decode(key, value) {
        // The record was written by a newer Kafka version.
        Err(RecordError::UnknownVersion(_)) => Ok(GroupRecord::unknown(key, value)),
        other => other.map_err(Unreadable::Record),
    }
}
