//! How long a text may be: what the oldest version of any API can carry, and all that Java reads.
//!
//! Flexible versions could announce far more. Taken once, such a text would stand in the answers to
//! everybody, and no client of Kafka's own would get past it.

use std::any::Any;

use bytes::Bytes;
use kafka_protocol::messages::{
    EnvelopeRequest, JoinGroupRequest, ProduceRequest, SyncGroupRequest,
};

/// The longest text that a request, an answer or the metadata may hold, in bytes.
pub const LONGEST_TEXT: usize = i16::MAX as usize;

/// How many fields of a request are bytes, no texts, and longer than a text may be. Of the requests
/// that are served, these four have such fields.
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
