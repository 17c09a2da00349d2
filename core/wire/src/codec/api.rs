//! The supported APIs. Each is served from version 0, as in Kafka 3.9, up to the highest version
//! of Kafka 4.4.

use kafka_protocol::messages::ApiKey as LibraryKey;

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

macro_rules! apis {
    ($($name:ident = $key:literal, $min:literal..=$max:literal;)*) => {
        /// The key of a supported API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "the variants are Kafka's names")]
        pub enum ApiKey {
            $($name = $key,)*
            /// Served only between controllers, and so not in [`TABLE`].
            Envelope = 58,
        }

        impl TryFrom<i16> for ApiKey {
            type Error = ();

            fn try_from(key: i16) -> Result<Self, ()> {
                match key {
                    $($key => Ok(Self::$name),)*
                    58 => Ok(Self::Envelope),
                    _ => Err(()),
                }
            }
        }

        /// Every API of the broker, by key.
        pub const TABLE: &[Api] =
            &[$(Api { key: ApiKey::$name, name: stringify!($name), min: $min, max: $max }),*];
    };
}

apis! {
    Produce = 0, 3..=13;
    Fetch = 1, 4..=18;
    ListOffsets = 2, 1..=11;
    Metadata = 3, 0..=13;
    OffsetCommit = 8, 2..=10;
    OffsetFetch = 9, 1..=10;
    FindCoordinator = 10, 0..=6;
    JoinGroup = 11, 0..=9;
    Heartbeat = 12, 0..=4;
    LeaveGroup = 13, 0..=5;
    SyncGroup = 14, 0..=5;
    DescribeGroups = 15, 0..=6;
    ListGroups = 16, 0..=5;
    SaslHandshake = 17, 0..=1;
    ApiVersions = 18, 0..=5;
    CreateTopics = 19, 2..=7;
    DeleteTopics = 20, 1..=6;
    DeleteRecords = 21, 0..=2;
    InitProducerId = 22, 0..=5;
    OffsetForLeaderEpoch = 23, 2..=4;
    AddPartitionsToTxn = 24, 0..=5;
    AddOffsetsToTxn = 25, 0..=4;
    EndTxn = 26, 0..=5;
    WriteTxnMarkers = 27, 1..=2;
    TxnOffsetCommit = 28, 0..=6;
    DescribeAcls = 29, 1..=3;
    CreateAcls = 30, 1..=3;
    DeleteAcls = 31, 1..=3;
    DescribeConfigs = 32, 1..=4;
    AlterConfigs = 33, 0..=2;
    AlterReplicaLogDirs = 34, 1..=2;
    DescribeLogDirs = 35, 1..=5;
    SaslAuthenticate = 36, 0..=2;
    CreatePartitions = 37, 0..=3;
    DeleteGroups = 42, 0..=3;
    ElectLeaders = 43, 0..=2;
    IncrementalAlterConfigs = 44, 0..=1;
    AlterPartitionReassignments = 45, 0..=1;
    ListPartitionReassignments = 46, 0..=0;
    OffsetDelete = 47, 0..=0;
    DescribeClientQuotas = 48, 0..=1;
    AlterClientQuotas = 49, 0..=1;
    DescribeUserScramCredentials = 50, 0..=0;
    AlterUserScramCredentials = 51, 0..=0;
    DescribeQuorum = 55, 0..=2;
    UpdateFeatures = 57, 0..=2;
    DescribeCluster = 60, 0..=2;
    DescribeProducers = 61, 0..=0;
    UnregisterBroker = 64, 0..=0;
    DescribeTransactions = 65, 0..=0;
    ListTransactions = 66, 0..=2;
    ConsumerGroupHeartbeat = 68, 0..=1;
    ConsumerGroupDescribe = 69, 0..=1;
    ListConfigResources = 74, 0..=1;
    DescribeTopicPartitions = 75, 0..=0;
    ShareGroupHeartbeat = 76, 1..=1;
    ShareGroupDescribe = 77, 1..=1;
    ShareFetch = 78, 1..=2;
    ShareAcknowledge = 79, 1..=2;
    AddRaftVoter = 80, 0..=1;
    RemoveRaftVoter = 81, 0..=0;
    InitializeShareGroupState = 83, 0..=0;
    ReadShareGroupState = 84, 0..=0;
    WriteShareGroupState = 85, 0..=1;
    DeleteShareGroupState = 86, 0..=0;
    ReadShareGroupStateSummary = 87, 0..=1;
    StreamsGroupHeartbeat = 88, 0..=1;
    StreamsGroupDescribe = 89, 0..=1;
    DescribeShareGroupOffsets = 90, 0..=1;
    AlterShareGroupOffsets = 91, 0..=0;
    DeleteShareGroupOffsets = 92, 0..=0;
    StreamsGroupTopologyDescriptionUpdate = 93, 0..=0;
    UnregisterController = 94, 0..=0;
}

impl ApiKey {
    /// The request header version for this API version.
    #[must_use]
    pub fn request_header_version(self, version: i16) -> i16 {
        LibraryKey::try_from(self as i16).map_or(2, |key| key.request_header_version(version))
    }

    /// The response header version for this API version. ApiVersions always uses header version 0,
    /// so that a client can parse the response before it knows the broker's versions (KIP-511).
    #[must_use]
    pub fn response_header_version(self, version: i16) -> i16 {
        LibraryKey::try_from(self as i16).map_or(1, |key| key.response_header_version(version))
    }
}

impl Api {
    /// The API with this key, if the broker serves it.
    #[must_use]
    pub fn find(key: ApiKey) -> Option<&'static Self> {
        TABLE.iter().find(|api| api.key == key)
    }

    /// Whether this version is served.
    #[must_use]
    pub fn serves(&self, version: i16) -> bool {
        (self.oldest()..=self.max).contains(&version)
    }

    /// The lowest version served. Version 0 of the share group APIs was a preview that Kafka
    /// withdrew.
    #[must_use]
    pub fn oldest(&self) -> i16 {
        use ApiKey as K;
        match self.key {
            K::ShareGroupHeartbeat
            | K::ShareGroupDescribe
            | K::ShareFetch
            | K::ShareAcknowledge => self.min,
            _ => 0,
        }
    }
}

#[cfg(test)]
#[path = "api_tests.rs"]
mod tests;
