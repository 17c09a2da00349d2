//! The request of StreamsGroupDescribe (key 89).

use kafka_protocol::messages::GroupId;

crate::flexible_structs! {
    pub struct StreamsGroupDescribeRequest {
        group_ids: Vec<GroupId>;
        include_authorized_operations: bool;
    }
}
