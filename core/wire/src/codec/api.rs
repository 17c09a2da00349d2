//! The supported APIs. Each is served from version 0, as in Kafka 3.9, up to the highest version
//! common to Kafka 4.3 and the `kafka-protocol` crate.

use kafka_protocol::messages::ApiKey;

/// One API and the versions that may be advertised for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// Kafka's name for the API.
    pub name: &'static str,
    /// The lowest version that `kafka-protocol` has. Older ones are served through
    /// [`legacy`](super::legacy).
    pub min: i16,
    /// The highest version served.
    pub max: i16,
}

const fn api(key: ApiKey, name: &'static str, min: i16, max: i16) -> Api {
    Api { key, name, min, max }
}

/// Every API of the broker, by key.
pub const TABLE: [Api; 55] = [
    api(ApiKey::Produce, "Produce", 3, 13),
    api(ApiKey::Fetch, "Fetch", 4, 18),
    api(ApiKey::ListOffsets, "ListOffsets", 1, 10),
    api(ApiKey::Metadata, "Metadata", 0, 13),
    api(ApiKey::OffsetCommit, "OffsetCommit", 2, 9),
    api(ApiKey::OffsetFetch, "OffsetFetch", 1, 9),
    api(ApiKey::FindCoordinator, "FindCoordinator", 0, 6),
    api(ApiKey::JoinGroup, "JoinGroup", 0, 9),
    api(ApiKey::Heartbeat, "Heartbeat", 0, 4),
    api(ApiKey::LeaveGroup, "LeaveGroup", 0, 5),
    api(ApiKey::SyncGroup, "SyncGroup", 0, 5),
    api(ApiKey::DescribeGroups, "DescribeGroups", 0, 6),
    api(ApiKey::ListGroups, "ListGroups", 0, 5),
    api(ApiKey::SaslHandshake, "SaslHandshake", 0, 1),
    api(ApiKey::ApiVersions, "ApiVersions", 0, 4),
    api(ApiKey::CreateTopics, "CreateTopics", 2, 7),
    api(ApiKey::DeleteTopics, "DeleteTopics", 1, 6),
    api(ApiKey::DeleteRecords, "DeleteRecords", 0, 2),
    api(ApiKey::InitProducerId, "InitProducerId", 0, 5),
    api(ApiKey::OffsetForLeaderEpoch, "OffsetForLeaderEpoch", 2, 4),
    api(ApiKey::AddPartitionsToTxn, "AddPartitionsToTxn", 0, 5),
    api(ApiKey::AddOffsetsToTxn, "AddOffsetsToTxn", 0, 4),
    api(ApiKey::EndTxn, "EndTxn", 0, 5),
    api(ApiKey::WriteTxnMarkers, "WriteTxnMarkers", 1, 1),
    api(ApiKey::TxnOffsetCommit, "TxnOffsetCommit", 0, 5),
    api(ApiKey::DescribeAcls, "DescribeAcls", 1, 3),
    api(ApiKey::CreateAcls, "CreateAcls", 1, 3),
    api(ApiKey::DeleteAcls, "DeleteAcls", 1, 3),
    api(ApiKey::DescribeConfigs, "DescribeConfigs", 1, 4),
    api(ApiKey::AlterConfigs, "AlterConfigs", 0, 2),
    api(ApiKey::AlterReplicaLogDirs, "AlterReplicaLogDirs", 1, 2),
    api(ApiKey::DescribeLogDirs, "DescribeLogDirs", 1, 4),
    api(ApiKey::SaslAuthenticate, "SaslAuthenticate", 0, 2),
    api(ApiKey::CreatePartitions, "CreatePartitions", 0, 3),
    api(ApiKey::DeleteGroups, "DeleteGroups", 0, 2),
    api(ApiKey::ElectLeaders, "ElectLeaders", 0, 2),
    api(ApiKey::IncrementalAlterConfigs, "IncrementalAlterConfigs", 0, 1),
    api(ApiKey::AlterPartitionReassignments, "AlterPartitionReassignments", 0, 1),
    api(ApiKey::ListPartitionReassignments, "ListPartitionReassignments", 0, 0),
    api(ApiKey::OffsetDelete, "OffsetDelete", 0, 0),
    api(ApiKey::DescribeClientQuotas, "DescribeClientQuotas", 0, 1),
    api(ApiKey::AlterClientQuotas, "AlterClientQuotas", 0, 1),
    api(ApiKey::DescribeUserScramCredentials, "DescribeUserScramCredentials", 0, 0),
    api(ApiKey::AlterUserScramCredentials, "AlterUserScramCredentials", 0, 0),
    api(ApiKey::DescribeQuorum, "DescribeQuorum", 0, 2),
    api(ApiKey::UpdateFeatures, "UpdateFeatures", 0, 2),
    api(ApiKey::DescribeCluster, "DescribeCluster", 0, 2),
    api(ApiKey::DescribeProducers, "DescribeProducers", 0, 0),
    api(ApiKey::UnregisterBroker, "UnregisterBroker", 0, 0),
    api(ApiKey::DescribeTransactions, "DescribeTransactions", 0, 0),
    api(ApiKey::ListTransactions, "ListTransactions", 0, 2),
    api(ApiKey::ListConfigResources, "ListConfigResources", 0, 1),
    api(ApiKey::DescribeTopicPartitions, "DescribeTopicPartitions", 0, 0),
    api(ApiKey::AddRaftVoter, "AddRaftVoter", 0, 0),
    api(ApiKey::RemoveRaftVoter, "RemoveRaftVoter", 0, 0),
];

impl Api {
    /// The API with this key, if the broker serves it.
    #[must_use]
    pub fn find(key: ApiKey) -> Option<&'static Self> {
        TABLE.iter().find(|api| api.key == key)
    }

    /// Whether this version is served.
    #[must_use]
    pub fn serves(&self, version: i16) -> bool {
        (0..=self.max).contains(&version)
    }

    /// The request header version for this API version.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn request_header_version(&self, version: i16) -> i16 {
        self.key.request_header_version(version)
    }

    /// The response header version for this API version. ApiVersions always uses header version 0,
    /// so that a client can parse the response before it knows the broker's versions (KIP-511).
    #[must_use]
    #[cfg(test)]
    pub(crate) fn response_header_version(&self, version: i16) -> i16 {
        self.key.response_header_version(version)
    }
}

#[cfg(test)]
#[path = "api_tests.rs"]
mod tests;
