//! The response of ShareAcknowledge (key 79).

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

pub use super::share_fetch_response::{LeaderIdAndEpoch, NodeEndpoint};

crate::flexible_structs! {
    pub struct ShareAcknowledgeResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acquisition_lock_timeout_ms: i32, since 2;
        responses: Vec<ShareAcknowledgeTopicResponse>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    pub struct ShareAcknowledgeTopicResponse {
        topic_id: Uuid;
        partitions: Vec<PartitionData>;
    }

    pub struct PartitionData {
        partition_index: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        current_leader: LeaderIdAndEpoch;
    }
}
