//! The string length limit: the most that classic API versions can encode and Java clients can
//! read.
//!
//! Flexible versions could carry far longer strings. Once accepted, such a string would appear in
//! responses to every client, and Kafka's own clients could not parse them.

use std::any::Any;

use bytes::Bytes;
use kafka_protocol::messages::{
    EnvelopeRequest, JoinGroupRequest, ProduceRequest, SyncGroupRequest,
};

/// The maximum length of a string in a request, a response or the metadata, in bytes.
pub const LONGEST_TEXT: usize = i16::MAX as usize;

/// Counts the bytes fields of a request that exceed the string limit. Only these four of the
/// supported requests have bytes fields that may be so long.
pub(super) fn long_byte_fields(message: &dyn Any) -> usize {
    let long = |bytes: &&Bytes| bytes.len() > LONGEST_TEXT;
    if let Some(request) = message.downcast_ref::<ProduceRequest>() {
        let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        return partitions.filter_map(|partition| partition.records.as_ref()).filter(long).count();
    }
    if let Some(request) = message.downcast_ref::<JoinGroupRequest>() {
        return request.protocols.iter().map(|protocol| &protocol.metadata).filter(long).count();
    }
    if let Some(request) = message.downcast_ref::<EnvelopeRequest>() {
        return usize::from(long(&&request.request_data));
    }
    if let Some(request) = message.downcast_ref::<SyncGroupRequest>() {
        return request.assignments.iter().map(|member| &member.assignment).filter(long).count();
    }
    0
}
