//! The parts of ListOffsets version 0 that later versions have no field for.

use bytes::Bytes;
use kafka_protocol::messages::ListOffsetsRequest;

use super::{finish_frame, start_frame};
use crate::base::Offset;
use crate::base::fields::{FieldError, Reader, Writer};
use crate::codec::WireError;

/// The response for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetList {
    /// The error code; 0 means success.
    pub error_code: i16,
    /// The offsets, in descending order.
    pub offsets: Vec<Offset>,
}

/// How many offsets a request body asks for in each of its partitions, in request order.
pub fn max_offset_counts(body: &[u8]) -> Result<Vec<i32>, WireError> {
    read_counts(&mut Reader::classic(body)).map_err(|_| WireError::Body { version: 0 })
}

fn read_counts(fields: &mut Reader<'_>) -> Result<Vec<i32>, FieldError> {
    let mut counts = Vec::new();
    let _replica_id = fields.i32()?;
    for _ in 0..fields.count()? {
        fields.raw_text()?;
        for _ in 0..fields.count()? {
            let (_partition, _timestamp) = (fields.i32()?, fields.i64()?);
            counts.push(fields.i32()?);
        }
    }
    Ok(counts)
}

/// Writes the whole response, with one of `lists` for each partition of `request`.
pub fn encode_offset_lists(
    correlation_id: i32,
    request: &ListOffsetsRequest,
    lists: &[OffsetList],
) -> Result<Bytes, WireError> {
    let (mut body, mut lists) = (Writer::classic(), lists.iter());
    body.list(&request.topics, |body, topic| {
        body.string(topic.name.as_str());
        body.length(topic.partitions.len());
        for (partition, list) in topic.partitions.iter().zip(&mut lists) {
            body.i32(partition.partition_index);
            body.i16(list.error_code);
            body.list(&list.offsets, |body, offset| body.i64(offset.0));
        }
    });
    let body = body.into_bytes();
    let mut out = start_frame(correlation_id, body.len());
    out.extend_from_slice(&body);
    finish_frame(out).ok_or(WireError::Response { version: 0 })
}
