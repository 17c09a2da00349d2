//! The messages of Kafka 4.3 that `kafka-protocol` lacks, or has only in older versions.
//!
//! They have that crate's names and implement its traits, so they are sent like any other. The
//! crate is part of Ottla's public API, so a newer release of it would break users' programs.
//!
//! The macro that declares them also declares the consumer protocol and the coordinators' records.

pub mod consumer_protocol;
mod define;
pub mod describe_share_group_offsets_request;
pub mod describe_share_group_offsets_response;
pub mod field;
pub mod prefixed;
pub mod schema;
pub mod share_acknowledge_request;
pub mod share_acknowledge_response;
pub mod share_fetch_request;
pub mod share_fetch_response;
pub mod streams_group_describe_request;
pub mod streams_group_describe_response;
pub mod streams_group_heartbeat_request;
pub mod streams_group_heartbeat_response;

use define::api;
pub use describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest;
pub use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse;
pub use share_acknowledge_request::ShareAcknowledgeRequest;
pub use share_acknowledge_response::ShareAcknowledgeResponse;
pub use share_fetch_request::ShareFetchRequest;
pub use share_fetch_response::ShareFetchResponse;
pub use streams_group_describe_request::StreamsGroupDescribeRequest;
pub use streams_group_describe_response::StreamsGroupDescribeResponse;
pub use streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
pub use streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

api!(ShareFetch, 1..=2, ShareFetchRequest, ShareFetchResponse);
api!(ShareAcknowledge, 1..=2, ShareAcknowledgeRequest, ShareAcknowledgeResponse);
api!(
    DescribeShareGroupOffsets,
    0..=1,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse
);
api!(StreamsGroupHeartbeat, 0..=0, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse);
api!(StreamsGroupDescribe, 0..=0, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse);

#[cfg(test)]
mod tests;
