//! The response of ShareFetch (key 78).

use bytes::Bytes;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

crate::flexible_structs! {
    pub struct ShareFetchResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acquisition_lock_timeout_ms: i32;
        responses: Vec<ShareFetchableTopicResponse>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    pub struct ShareFetchableTopicResponse {
        topic_id: Uuid;
        partitions: Vec<PartitionData>;
    }

    pub struct NodeEndpoint {
        node_id: BrokerId;
        host: StrBytes;
        port: i32;
        rack: Option<StrBytes>;
    }

    pub struct PartitionData {
        partition_index: i32;
        error_code: i16;
        error_message: Option<StrBytes>;
        acknowledge_error_code: i16;
        acknowledge_error_message: Option<StrBytes>;
        current_leader: LeaderIdAndEpoch;
        records: Option<Bytes> = Some(Bytes::default());
        acquired_records: Vec<AcquiredRecords>;
    }

    pub struct LeaderIdAndEpoch {
        leader_id: i32;
        leader_epoch: i32;
    }

    pub struct AcquiredRecords {
        first_offset: i64;
        last_offset: i64;
        delivery_count: i16;
    }
}
