//! The request of ShareFetch (key 78).

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

crate::flexible_structs! {
    pub struct ShareFetchRequest {
        group_id: Option<GroupId>;
        member_id: Option<StrBytes> = Some(StrBytes::default());
        share_session_epoch: i32;
        max_wait_ms: i32;
        min_bytes: i32;
        max_bytes: i32 = i32::MAX;
        max_records: i32;
        batch_size: i32;
        share_acquire_mode: i8, since 2;
        is_renew_ack: bool, since 2;
        topics: Vec<FetchTopic>;
        forgotten_topics_data: Vec<ForgottenTopic>;
    }

    pub struct FetchTopic {
        topic_id: Uuid;
        partitions: Vec<FetchPartition>;
    }

    pub struct ForgottenTopic {
        topic_id: Uuid;
        partitions: Vec<i32>;
    }

    pub struct FetchPartition {
        partition_index: i32;
        acknowledgement_batches: Vec<AcknowledgementBatch>;
    }

    pub struct AcknowledgementBatch {
        first_offset: i64;
        last_offset: i64;
        acknowledge_types: Vec<i8>;
    }
}
