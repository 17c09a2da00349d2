//! Reading the log: every batch, in order, into the state. Later records of a key win, which
//! compacts the log in memory.
//!
//! What cannot be read is left out, a record or a batch at a time, and named: the groups beside it
//! live on. A coordinator that gave up on its log would take all of them away for good.

use std::fmt;

use bytes::Bytes;
use ottla_wire::base::Offset;
use ottla_wire::record::{self, Batch, BatchIter, RecordIter, ValidationRules, verify_crc};

use super::{GroupCoordinator, GroupRecord, RecordError};

/// Why something in the log is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The batch is damaged, or what is left of it.
    Batch(record::RecordError),
    /// The record is none of the offsets topic.
    Record(RecordError),
    /// The record has no key, which says what it is about.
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

/// What was read of a part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedPart {
    /// Where to read on; where the part began if not even one batch of it is whole.
    pub next: Offset,
    /// What was left out: a record, or the rest of the batch from this offset on.
    pub skipped: Vec<(Offset, Unreadable)>,
}

impl GroupCoordinator {
    /// Applies the whole batches in `bytes`, the first of which holds offset `from`.
    pub fn load(&mut self, from: Offset, bytes: &[u8]) -> LoadedPart {
        let mut part = LoadedPart { next: from, skipped: Vec::new() };
        for batch in BatchIter::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                // a read ends where its budget ends
                Err(record::RecordError::Truncated { .. }) => break,
                Err(error) => {
                    part.skipped.push((part.next, Unreadable::Batch(error)));
                    break;
                }
            };
            // a batch that claims to lie further back would be read again and again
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
            // whatever was taken can be read again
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
        // a later Kafka wrote it
        Err(RecordError::UnknownVersion(_)) => Ok(GroupRecord::unknown(key, value)),
        other => other.map_err(Unreadable::Record),
    }
}
