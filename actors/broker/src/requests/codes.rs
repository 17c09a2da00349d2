//! Locates the error codes in each response type, for metrics.

use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, AddRaftVoterResponse,
    AlterClientQuotasResponse, AlterConfigsResponse, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsResponse, AlterShareGroupOffsetsResponse, AlterUserScramCredentialsResponse,
    ApiVersionsResponse, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse,
    CreateAclsResponse, CreatePartitionsResponse, CreateTopicsResponse, DeleteAclsResponse,
    DeleteGroupsResponse, DeleteRecordsResponse, DeleteShareGroupOffsetsResponse,
    DeleteTopicsResponse, DescribeAclsResponse, DescribeClientQuotasResponse,
    DescribeClusterResponse, DescribeConfigsResponse, DescribeGroupsResponse,
    DescribeLogDirsResponse, DescribeProducersResponse, DescribeQuorumResponse,
    DescribeShareGroupOffsetsResponse, DescribeTopicPartitionsResponse,
    DescribeTransactionsResponse, DescribeUserScramCredentialsResponse, ElectLeadersResponse,
    EndTxnResponse, EnvelopeResponse, FindCoordinatorResponse, HeartbeatResponse,
    IncrementalAlterConfigsResponse, InitProducerIdResponse, JoinGroupResponse, LeaveGroupResponse,
    ListConfigResourcesResponse, ListGroupsResponse, ListOffsetsResponse,
    ListPartitionReassignmentsResponse, ListTransactionsResponse, MetadataResponse,
    OffsetCommitResponse, OffsetDeleteResponse, OffsetFetchResponse, OffsetForLeaderEpochResponse,
    ProduceResponse, RemoveRaftVoterResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
    ShareAcknowledgeResponse, ShareFetchResponse, ShareGroupDescribeResponse,
    ShareGroupHeartbeatResponse, StreamsGroupDescribeResponse, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateResponse, SyncGroupResponse, TxnOffsetCommitResponse,
    UnregisterBrokerResponse, UnregisterControllerResponse, UpdateFeaturesResponse,
    WriteTxnMarkersResponse,
};

/// A response whose error codes can be enumerated.
pub(crate) trait Codes {
    /// Calls `note` with every error code in the response; 0 means no error.
    fn each_code(&self, note: &mut dyn FnMut(i16));
}

impl Codes for EnvelopeResponse {
    fn each_code(&self, note: &mut dyn FnMut(i16)) {
        if !crate::controller::cluster::is_routine_envelope_error(self.error_code) {
            note(self.error_code);
        }
    }
}

/// Calls `$note` with each error code at the end of a path of nested list fields, such as `topics
/// partitions error_code`.
macro_rules! walk {
    ($it:expr, $note:ident, $code:ident) => {
        $note($it.$code)
    };
    ($it:expr, $note:ident, $list:ident $($rest:ident)+) => {
        for part in &$it.$list {
            walk!(part, $note, $($rest)+);
        }
    };
}

macro_rules! codes {
    ($($answer:ty: $([$($path:ident)+])+;)+) => {
        $(impl Codes for $answer {
            fn each_code(&self, note: &mut dyn FnMut(i16)) {
                $(walk!(self, note, $($path)+);)+
            }
        })+
    };
}

codes! {
    AddOffsetsToTxnResponse: [error_code];
    AddPartitionsToTxnResponse: [error_code]
        [results_by_topic_v3_and_below results_by_partition partition_error_code]
        [results_by_transaction topic_results results_by_partition partition_error_code];
    AddRaftVoterResponse: [error_code];
    AlterClientQuotasResponse: [entries error_code];
    AlterConfigsResponse: [responses error_code];
    AlterPartitionReassignmentsResponse: [error_code] [responses partitions error_code];
    AlterReplicaLogDirsResponse: [results partitions error_code];
    AlterShareGroupOffsetsResponse: [error_code] [responses partitions error_code];
    AlterUserScramCredentialsResponse: [results error_code];
    ApiVersionsResponse: [error_code];
    ConsumerGroupHeartbeatResponse: [error_code];
    ConsumerGroupDescribeResponse: [groups error_code];
    CreateAclsResponse: [results error_code];
    CreatePartitionsResponse: [results error_code];
    CreateTopicsResponse: [topics error_code];
    DeleteAclsResponse: [filter_results error_code];
    DeleteGroupsResponse: [results error_code];
    DeleteRecordsResponse: [topics partitions error_code];
    DeleteShareGroupOffsetsResponse: [error_code] [responses error_code];
    DeleteTopicsResponse: [responses error_code];
    DescribeAclsResponse: [error_code];
    DescribeClientQuotasResponse: [error_code];
    DescribeClusterResponse: [error_code];
    DescribeConfigsResponse: [results error_code];
    DescribeGroupsResponse: [groups error_code];
    DescribeLogDirsResponse: [error_code] [results error_code];
    DescribeProducersResponse: [topics partitions error_code];
    DescribeQuorumResponse: [error_code] [topics partitions error_code];
    DescribeShareGroupOffsetsResponse: [groups error_code] [groups topics partitions error_code];
    DescribeTopicPartitionsResponse: [topics error_code] [topics partitions error_code];
    DescribeTransactionsResponse: [transaction_states error_code];
    DescribeUserScramCredentialsResponse: [error_code] [results error_code];
    ElectLeadersResponse: [error_code] [replica_election_results partition_result error_code];
    EndTxnResponse: [error_code];
    FindCoordinatorResponse: [error_code] [coordinators error_code];
    HeartbeatResponse: [error_code];
    IncrementalAlterConfigsResponse: [responses error_code];
    InitProducerIdResponse: [error_code];
    JoinGroupResponse: [error_code];
    LeaveGroupResponse: [error_code] [members error_code];
    ListConfigResourcesResponse: [error_code];
    ListGroupsResponse: [error_code];
    ListOffsetsResponse: [topics partitions error_code];
    ListPartitionReassignmentsResponse: [error_code];
    ListTransactionsResponse: [error_code];
    MetadataResponse: [error_code] [topics error_code] [topics partitions error_code];
    OffsetCommitResponse: [topics partitions error_code];
    OffsetDeleteResponse: [error_code] [topics partitions error_code];
    OffsetFetchResponse: [error_code] [topics partitions error_code] [groups error_code]
        [groups topics partitions error_code];
    OffsetForLeaderEpochResponse: [topics partitions error_code];
    ProduceResponse: [responses partition_responses error_code];
    RemoveRaftVoterResponse: [error_code];
    SaslAuthenticateResponse: [error_code];
    SaslHandshakeResponse: [error_code];
    ShareAcknowledgeResponse: [error_code] [responses partitions error_code];
    ShareFetchResponse: [error_code];
    ShareGroupDescribeResponse: [groups error_code];
    StreamsGroupDescribeResponse: [groups error_code];
    StreamsGroupHeartbeatResponse: [error_code];
    StreamsGroupTopologyDescriptionUpdateResponse: [error_code];
    ShareGroupHeartbeatResponse: [error_code];
    SyncGroupResponse: [error_code];
    TxnOffsetCommitResponse: [topics partitions error_code];
    UnregisterBrokerResponse: [error_code];
    UnregisterControllerResponse: [error_code];
    UpdateFeaturesResponse: [error_code];
    WriteTxnMarkersResponse: [markers topics partitions error_code];
}
