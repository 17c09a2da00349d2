//! Presents a stored message as a batch of format 2, so that readers of a log need only one path.

use bytes::Bytes;

use super::message::{Message, for_each};
use crate::base::Offset;
use crate::record::builder::{nullable_size, put_nullable};
use crate::record::{Batch, BatchHeader, RecordError, varint};

/// Uncompressed records of format 2.
pub(in crate::record) struct Section {
    pub(in crate::record) bytes: Bytes,
    pub(in crate::record) count: i32,
}

/// Encodes the records of an old message, with deltas from the base offset and base timestamp in
/// `batch.header`. The offset deltas of a wrapper are negative unless that header is exact.
pub(in crate::record) fn section(batch: &Batch<'_>, limit: usize) -> Result<Section, RecordError> {
    let (mut out, mut count) = (Vec::new(), 0);
    for_each_stored(batch, limit, |message| {
        let offset_delta = i64::from(delta(batch.header.base_offset, message.offset)?);
        let timestamp_delta = message.timestamp.wrapping_sub(batch.header.base_timestamp);
        // One byte each for the attributes and the header count.
        let length = 2
            + varint::size_signed(timestamp_delta)
            + varint::size_signed(offset_delta)
            + nullable_size(message.key)
            + nullable_size(message.value);
        varint::put_signed(&mut out, i64::try_from(length).unwrap_or(i64::MAX));
        out.push(0);
        varint::put_signed(&mut out, timestamp_delta);
        varint::put_signed(&mut out, offset_delta);
        put_nullable(&mut out, message.key);
        put_nullable(&mut out, message.value);
        out.push(0);
        count += 1;
        Ok(())
    })?;
    Ok(Section { bytes: out.into(), count })
}

/// The header of a wrapper with its real base offset and record count.
pub(in crate::record) fn exact_header(
    batch: &Batch<'_>,
    limit: usize,
) -> Result<BatchHeader, RecordError> {
    let (mut first, mut records_count) = (None, 0);
    for_each_stored(batch, limit, |message| {
        first.get_or_insert(message.offset);
        records_count += 1;
        Ok(())
    })?;
    let last = batch.header.last_offset();
    let base_offset = first.unwrap_or(last);
    let last_offset_delta = delta(base_offset, last)?;
    Ok(BatchHeader { base_offset, last_offset_delta, records_count, ..batch.header })
}

/// Like [`for_each`], for offsets that a broker has assigned: they must ascend.
fn for_each_stored(
    batch: &Batch<'_>,
    limit: usize,
    mut each: impl FnMut(Message<'_>) -> Result<(), RecordError>,
) -> Result<usize, RecordError> {
    let (mut lowest, last) = (Offset::ZERO, batch.header.last_offset());
    for_each(batch.bytes, limit, |message| {
        if message.offset < lowest || message.offset > last {
            return Err(RecordError::InnerOffset(message.offset.0));
        }
        lowest = message.offset.plus(1);
        each(message)
    })
}

fn delta(base: Offset, offset: Offset) -> Result<i32, RecordError> {
    i32::try_from(offset.0.saturating_sub(base.0)).map_err(|_| RecordError::InnerOffset(offset.0))
}
