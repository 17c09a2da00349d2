//! Finds the throttle time in a response (KIP-219).
//!
//! Since Kafka 2.0, a broker responds at once to a client that has exceeded a quota, and expects
//! the client to pause. For older request versions it delays the response instead, so the client
//! must not pause again.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;

/// The first Produce version for which the client pauses. Produce has its throttle time after the
/// partitions, so the producer reads it from the decoded response.
pub(crate) const FIRST_PRODUCE_VERSION: i16 = 6;

/// The longest pause, so that a faulty broker cannot stall a connection indefinitely.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The pause for a throttle time; `None` if the client is not throttled.
pub(crate) fn pause(time_ms: i32) -> Option<Duration> {
    let time_ms = u64::try_from(time_ms).ok().filter(|time_ms| *time_ms > 0)?;
    Some(Duration::from_millis(time_ms).min(MAX_PAUSE))
}

/// The throttle time at the start of a response body; 0 if the response has none there or the
/// broker has already delayed it.
pub(crate) fn leading_time_ms(key: i16, version: i16, body: &[u8]) -> i32 {
    let Ok(key) = ApiKey::try_from(key) else { return 0 };
    if first_version(key).is_none_or(|first| version < first) {
        return 0;
    }
    // OffsetDelete has its error code first.
    let position = if key == ApiKey::OffsetDelete { 2 } else { 0 };
    let field = body.get(position..).and_then(|rest| rest.first_chunk());
    field.map_or(0, |field| i32::from_be_bytes(*field))
}

/// The first version in which a response starts with a throttle time that the client must honour.
fn first_version(key: ApiKey) -> Option<i16> {
    use ApiKey as K;
    Some(match key {
        K::Fetch => 8,
        K::Metadata => 6,
        K::OffsetCommit | K::OffsetFetch => 4,
        K::ListOffsets | K::JoinGroup | K::CreateTopics => 3,
        K::FindCoordinator
        | K::Heartbeat
        | K::LeaveGroup
        | K::SyncGroup
        | K::DescribeGroups
        | K::ListGroups
        | K::DeleteTopics
        | K::OffsetForLeaderEpoch
        | K::DescribeConfigs => 2,
        K::DeleteRecords
        | K::InitProducerId
        | K::AddPartitionsToTxn
        | K::AddOffsetsToTxn
        | K::EndTxn
        | K::TxnOffsetCommit
        | K::DescribeAcls
        | K::CreateAcls
        | K::DeleteAcls
        | K::AlterConfigs
        | K::AlterReplicaLogDirs
        | K::DescribeLogDirs
        | K::CreatePartitions
        | K::DeleteGroups => 1,
        K::ElectLeaders
        | K::IncrementalAlterConfigs
        | K::AlterPartitionReassignments
        | K::ListPartitionReassignments
        | K::OffsetDelete
        | K::DescribeClientQuotas
        | K::AlterClientQuotas
        | K::DescribeUserScramCredentials
        | K::AlterUserScramCredentials
        | K::UpdateFeatures
        | K::DescribeCluster
        | K::DescribeProducers
        | K::UnregisterBroker
        | K::ConsumerGroupHeartbeat
        | K::ShareGroupHeartbeat
        | K::ShareFetch
        | K::ShareAcknowledge
        | K::ConsumerGroupDescribe
        | K::ListConfigResources
        | K::DescribeTopicPartitions
        | K::AddRaftVoter
        | K::RemoveRaftVoter => 0,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Encodable, Request};

    use super::*;

    /// Checks the position of the field in every version that the table names.
    fn check<R: Request>(response: &R::Response) {
        let first = first_version(ApiKey::try_from(R::KEY).unwrap()).unwrap();
        for version in first.max(R::VERSIONS.min)..=R::VERSIONS.max {
            let mut body = Vec::new();
            response.encode(&mut body, version).unwrap();
            assert_eq!(leading_time_ms(R::KEY, version, &body), 1234, "{} v{version}", R::KEY);
            assert_eq!(leading_time_ms(R::KEY, first - 1, &body), 0);
        }
    }

    macro_rules! check {
        ($($request:ty),* $(,)?) => {$(
            check::<$request>(
                &<$request as Request>::Response::default().with_throttle_time_ms(1234),
            );
        )*};
    }

    #[test]
    fn the_throttle_time_is_found_in_every_listed_response() {
        check!(
            FetchRequest,
            MetadataRequest,
            OffsetCommitRequest,
            OffsetFetchRequest,
            ListOffsetsRequest,
            JoinGroupRequest,
            ConsumerGroupHeartbeatRequest,
            ShareGroupHeartbeatRequest,
            ShareFetchRequest,
            ShareAcknowledgeRequest,
            CreateTopicsRequest,
            FindCoordinatorRequest,
            HeartbeatRequest,
            LeaveGroupRequest,
            SyncGroupRequest,
            DescribeGroupsRequest,
            ListGroupsRequest,
            DeleteTopicsRequest,
            OffsetForLeaderEpochRequest,
            DescribeConfigsRequest,
            DeleteRecordsRequest,
            InitProducerIdRequest,
            AddPartitionsToTxnRequest,
            AddOffsetsToTxnRequest,
            EndTxnRequest,
            TxnOffsetCommitRequest,
            DescribeAclsRequest,
            CreateAclsRequest,
            DeleteAclsRequest,
            AlterConfigsRequest,
            AlterReplicaLogDirsRequest,
            DescribeLogDirsRequest,
            CreatePartitionsRequest,
            DeleteGroupsRequest,
            ElectLeadersRequest,
            IncrementalAlterConfigsRequest,
            AlterPartitionReassignmentsRequest,
            ListPartitionReassignmentsRequest,
            OffsetDeleteRequest,
            DescribeClientQuotasRequest,
            AlterClientQuotasRequest,
            DescribeUserScramCredentialsRequest,
            AlterUserScramCredentialsRequest,
            UpdateFeaturesRequest,
            DescribeClusterRequest,
            DescribeProducersRequest,
            UnregisterBrokerRequest,
            ConsumerGroupDescribeRequest,
            ListConfigResourcesRequest,
            DescribeTopicPartitionsRequest,
            AddRaftVoterRequest,
            RemoveRaftVoterRequest,
        );
    }
}
