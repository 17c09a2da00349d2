//! The *dropped end* of a log: the offset after the last job that the cleaner has dropped from it.
//!
//! Behind a job that still waits, the cleaner drops the expired jobs that all queues have finished.
//! So a reader below the dropped end will miss at least one committed record. From the dropped end
//! on, the cleaner has changed nothing. It is 0 for any other log, also a compacted one, and each
//! replica has its own.
//!
//! A Fetch or ListOffsets request asks for it with an empty tagged field, because not every client
//! skips unknown ones. The partitions of the response then have it in the same field.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::Offset;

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

/// The dropped end among the fields of a response's partition.
#[must_use]
pub fn end(partition: &Fields) -> Offset {
    let bytes = partition.get(&TAG.into()).and_then(|it| it[..].try_into().ok());
    Offset(bytes.map_or(0, i64::from_be_bytes))
}
