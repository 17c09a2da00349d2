//! The request of ShareAcknowledge (key 79).

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

pub use super::share_fetch_request::AcknowledgementBatch;

crate::flexible_structs! {
    pub struct ShareAcknowledgeRequest {
        group_id: Option<GroupId>;
        member_id: Option<StrBytes> = Some(StrBytes::default());
        share_session_epoch: i32;
        is_renew_ack: bool, since 2;
        topics: Vec<AcknowledgeTopic>;
    }

    pub struct AcknowledgeTopic {
        topic_id: Uuid;
        partitions: Vec<AcknowledgePartition>;
    }

    pub struct AcknowledgePartition {
        partition_index: i32;
        acknowledgement_batches: Vec<AcknowledgementBatch>;
    }
}
