//! The *dropped end* of a log: the offset after the last job that the cleaner has dropped from it.
//!
//! Behind a job that still waits, the cleaner drops the expired jobs that all queues have finished.
//! So a reader below the dropped end misses records, and from there on the cleaner has changed
//! nothing. It rises whenever jobs are dropped, also below it, for the readers that have accepted
//! the earlier gaps. It is 0 for a compacted log, and each replica has its own.
//!
//! A Fetch or ListOffsets request asks for it with an empty tagged field, because not every client
//! skips unknown ones. The partitions of the response then have it in the same field.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::base::Offset;
use crate::record::BatchHeader;

/// The tag of the field.
pub const TAG: u16 = 1_003;

/// The unknown tagged fields of a message.
type Fields = BTreeMap<i32, Bytes>;

/// The fields of a request that asks for dropped ends.
#[must_use]
pub fn ask() -> Fields {
    Fields::from([(TAG.into(), Bytes::new())])
}

/// Whether a request with these fields asks for dropped ends.
#[must_use]
pub fn is_asked(request: &Fields) -> bool {
    request.contains_key(&TAG.into())
}

/// Adds a dropped end to the fields of a response's partition.
pub fn set_end(partition: &mut Fields, end: Offset) {
    if end > Offset::ZERO {
        partition.insert(TAG.into(), Bytes::copy_from_slice(&end.0.to_be_bytes()));
    }
}

/// The dropped end of a copy whose source does not tell it: the end of the last gap that the
/// `batches` leave among the `offsets`, or 0. A gap within a batch counts up to the batch's end.
#[must_use]
pub fn end_of_gaps(
    offsets: Range<Offset>,
    batches: impl IntoIterator<Item = BatchHeader>,
) -> Offset {
    let (mut next, mut end) = (offsets.start, Offset::ZERO);
    for batch in batches {
        // The header of an old compressed message has neither its first offset nor its count.
        if !batch.is_wrapper() {
            if batch.records_count <= batch.last_offset_delta {
                end = batch.next_offset();
            } else if batch.base_offset > next {
                end = batch.base_offset;
            }
        }
        next = next.max(batch.next_offset());
    }
    if next < offsets.end { offsets.end } else { end }
}

/// The dropped end among the fields of a response's partition.
#[must_use]
pub fn end(partition: &Fields) -> Offset {
    let bytes = partition.get(&TAG.into()).and_then(|it| it[..].try_into().ok());
    Offset(bytes.map_or(0, i64::from_be_bytes))
}
