//! The handler table and the request dispatcher.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{self as wire, ApiKey};
use ottla_wire::codec::api::Api;
use ottla_wire::codec::{self};

use super::memory::{Cost, ResponseMemory};
use super::{
    Handler, Request, k00_produce, k01_fetch, k02_list_offsets, k03_metadata, k08_offset_commit,
    k09_offset_fetch, k10_find_coordinator, k11_join_group, k12_heartbeat, k13_leave_group,
    k14_sync_group, k15_describe_groups, k16_list_groups, k18_api_versions, k19_create_topics,
    k20_delete_topics, k21_delete_records, k22_init_producer_id, k23_offset_for_leader_epoch,
    k24_add_partitions_to_txn, k25_add_offsets_to_txn, k26_end_txn, k27_write_txn_markers,
    k28_txn_offset_commit, k32_describe_configs, k33_alter_configs, k34_alter_replica_log_dirs,
    k35_describe_log_dirs, k37_create_partitions, k42_delete_groups, k43_elect_leaders,
    k44_incremental_alter_configs, k45_alter_reassignments, k46_list_reassignments,
    k47_offset_delete, k55_describe_quorum, k57_update_features, k58_envelope,
    k60_describe_cluster, k61_describe_producers, k64_unregister_broker, k65_describe_transactions,
    k66_list_transactions, k68_consumer_group_heartbeat, k74_list_config_resources,
    k75_describe_topic_partitions, k80_add_raft_voter, k81_remove_raft_voter,
};
use super::{
    k17_sasl_handshake, k36_sasl_authenticate, k50_describe_user_scram_credentials,
    k51_alter_user_scram_credentials,
};
use crate::node::Node;
use crate::protocol::{
    ConnectionInfo, Dispatcher, Dispatchers, Listener, ReplySlot, RequestError, Routed, Stage,
};

/// One row of the table.
pub(crate) struct Entry {
    key: ApiKey,
    /// When the connection's next request may start.
    stage: Stage,
    /// How much to reserve from the memory budget before the handler runs.
    pub(super) cost: Cost,
    pub(super) handler: Handler,
}

/// An API whose response must be complete before the connection's next request starts.
const fn row(key: ApiKey, cost: Cost, handler: Handler) -> Entry {
    Entry { key, stage: Stage::AfterResponse, cost, handler }
}

/// An API of which a connection may have many requests in flight.
const fn pipelined(key: ApiKey, handler: Handler) -> Entry {
    Entry { key, stage: Stage::AfterHandler, cost: Cost::InHandler, handler }
}

/// The supported APIs, sorted by key. A key without a row is not advertised.
static TABLE: &[Entry] = &[
    pipelined(ApiKey::Produce, k00_produce::handle),
    row(ApiKey::Fetch, Cost::InHandler, k01_fetch::handle),
    row(
        ApiKey::ListOffsets,
        Cost::per_field::<wire::ListOffsetsRequest>(128),
        k02_list_offsets::handle,
    ),
    row(ApiKey::Metadata, Cost::per_field::<wire::MetadataRequest>(128), k03_metadata::handle),
    row(
        ApiKey::OffsetCommit,
        Cost::per_field::<wire::OffsetCommitRequest>(96),
        k08_offset_commit::handle,
    ),
    row(
        ApiKey::OffsetFetch,
        Cost::per_field::<wire::OffsetFetchRequest>(96),
        k09_offset_fetch::handle,
    ),
    row(
        ApiKey::FindCoordinator,
        Cost::per_field::<wire::FindCoordinatorRequest>(512),
        k10_find_coordinator::handle,
    ),
    row(ApiKey::JoinGroup, Cost::Flat, k11_join_group::handle),
    row(ApiKey::Heartbeat, Cost::Flat, k12_heartbeat::handle),
    row(
        ApiKey::LeaveGroup,
        Cost::per_field::<wire::LeaveGroupRequest>(128),
        k13_leave_group::handle,
    ),
    row(ApiKey::SyncGroup, Cost::Flat, k14_sync_group::handle),
    row(
        ApiKey::DescribeGroups,
        Cost::per_field::<wire::DescribeGroupsRequest>(96),
        k15_describe_groups::handle,
    ),
    row(ApiKey::ListGroups, Cost::Flat, k16_list_groups::handle),
    row(ApiKey::SaslHandshake, Cost::Flat, k17_sasl_handshake::handle),
    row(ApiKey::ApiVersions, Cost::Flat, k18_api_versions::handle),
    row(
        ApiKey::CreateTopics,
        Cost::per_field::<wire::CreateTopicsRequest>(2048),
        k19_create_topics::handle,
    ),
    row(
        ApiKey::DeleteTopics,
        Cost::per_field::<wire::DeleteTopicsRequest>(512),
        k20_delete_topics::handle,
    ),
    row(
        ApiKey::DeleteRecords,
        Cost::per_field::<wire::DeleteRecordsRequest>(256),
        k21_delete_records::handle,
    ),
    row(ApiKey::InitProducerId, Cost::Flat, k22_init_producer_id::handle),
    row(
        ApiKey::OffsetForLeaderEpoch,
        Cost::per_field::<wire::OffsetForLeaderEpochRequest>(96),
        k23_offset_for_leader_epoch::handle,
    ),
    row(
        ApiKey::AddPartitionsToTxn,
        Cost::per_field::<wire::AddPartitionsToTxnRequest>(128),
        k24_add_partitions_to_txn::handle,
    ),
    row(ApiKey::AddOffsetsToTxn, Cost::Flat, k25_add_offsets_to_txn::handle),
    row(ApiKey::EndTxn, Cost::Flat, k26_end_txn::handle),
    row(
        ApiKey::WriteTxnMarkers,
        Cost::per_field::<wire::WriteTxnMarkersRequest>(256),
        k27_write_txn_markers::handle,
    ),
    row(
        ApiKey::TxnOffsetCommit,
        Cost::per_field::<wire::TxnOffsetCommitRequest>(192),
        k28_txn_offset_commit::handle,
    ),
    row(
        ApiKey::DescribeConfigs,
        Cost::per_field::<wire::DescribeConfigsRequest>(96),
        k32_describe_configs::handle,
    ),
    row(
        ApiKey::AlterConfigs,
        Cost::per_field::<wire::AlterConfigsRequest>(256),
        k33_alter_configs::handle,
    ),
    row(
        ApiKey::AlterReplicaLogDirs,
        Cost::per_field::<wire::AlterReplicaLogDirsRequest>(256),
        k34_alter_replica_log_dirs::handle,
    ),
    row(
        ApiKey::DescribeLogDirs,
        Cost::per_field::<wire::DescribeLogDirsRequest>(96),
        k35_describe_log_dirs::handle,
    ),
    row(ApiKey::SaslAuthenticate, Cost::Flat, k36_sasl_authenticate::handle),
    row(
        ApiKey::CreatePartitions,
        Cost::per_field::<wire::CreatePartitionsRequest>(256),
        k37_create_partitions::handle,
    ),
    row(
        ApiKey::DeleteGroups,
        Cost::per_field::<wire::DeleteGroupsRequest>(256),
        k42_delete_groups::handle,
    ),
    row(
        ApiKey::ElectLeaders,
        Cost::per_field::<wire::ElectLeadersRequest>(512),
        k43_elect_leaders::handle,
    ),
    row(
        ApiKey::IncrementalAlterConfigs,
        Cost::per_field::<wire::IncrementalAlterConfigsRequest>(256),
        k44_incremental_alter_configs::handle,
    ),
    row(
        ApiKey::AlterPartitionReassignments,
        Cost::per_field::<wire::AlterPartitionReassignmentsRequest>(256),
        k45_alter_reassignments::handle,
    ),
    row(
        ApiKey::ListPartitionReassignments,
        Cost::per_field::<wire::ListPartitionReassignmentsRequest>(96),
        k46_list_reassignments::handle,
    ),
    row(
        ApiKey::OffsetDelete,
        Cost::per_field::<wire::OffsetDeleteRequest>(128),
        k47_offset_delete::handle,
    ),
    row(
        ApiKey::DescribeUserScramCredentials,
        Cost::per_field::<wire::DescribeUserScramCredentialsRequest>(256),
        k50_describe_user_scram_credentials::handle,
    ),
    row(
        ApiKey::AlterUserScramCredentials,
        Cost::per_field::<wire::AlterUserScramCredentialsRequest>(256),
        k51_alter_user_scram_credentials::handle,
    ),
    row(
        ApiKey::DescribeQuorum,
        Cost::per_field::<wire::DescribeQuorumRequest>(256),
        k55_describe_quorum::handle,
    ),
    row(
        ApiKey::UpdateFeatures,
        Cost::per_field::<wire::UpdateFeaturesRequest>(256),
        k57_update_features::handle,
    ),
    row(ApiKey::DescribeCluster, Cost::Flat, k60_describe_cluster::handle),
    row(
        ApiKey::DescribeProducers,
        Cost::per_field::<wire::DescribeProducersRequest>(256),
        k61_describe_producers::handle,
    ),
    row(ApiKey::UnregisterBroker, Cost::Flat, k64_unregister_broker::handle),
    row(
        ApiKey::DescribeTransactions,
        Cost::per_field::<wire::DescribeTransactionsRequest>(384),
        k65_describe_transactions::handle,
    ),
    row(
        ApiKey::ListTransactions,
        Cost::per_field::<wire::ListTransactionsRequest>(96),
        k66_list_transactions::handle,
    ),
    row(ApiKey::ConsumerGroupHeartbeat, Cost::Flat, k68_consumer_group_heartbeat::handle),
    row(ApiKey::ListConfigResources, Cost::Flat, k74_list_config_resources::handle),
    row(
        ApiKey::DescribeTopicPartitions,
        Cost::per_field::<wire::DescribeTopicPartitionsRequest>(256),
        k75_describe_topic_partitions::handle,
    ),
    row(ApiKey::AddRaftVoter, Cost::Flat, k80_add_raft_voter::handle),
    row(ApiKey::RemoveRaftVoter, Cost::Flat, k81_remove_raft_voter::handle),
];

/// The APIs served on the controller listener.
static CONTROLLERS: &[Entry] = &[
    row(ApiKey::SaslHandshake, Cost::Flat, k17_sasl_handshake::handle),
    row(ApiKey::ApiVersions, Cost::Flat, k18_api_versions::handle),
    row(ApiKey::SaslAuthenticate, Cost::Flat, k36_sasl_authenticate::handle),
    pipelined(ApiKey::Envelope, k58_envelope::handle),
];

/// Returns the APIs served on a listener.
pub(crate) fn served_at(node: &Node, listener: &Listener) -> &'static [Entry] {
    match node.controller.cluster() {
        Some(cluster) if cluster.is_controller_listener(&listener.name) => CONTROLLERS,
        _ => TABLE,
    }
}

/// The APIs in `served` that are advertised to this client, with their versions.
pub(crate) fn advertised(
    served: &'static [Entry],
    client: &ConnectionInfo,
) -> impl Iterator<Item = &'static Api> {
    let find = if client.is_librdkafka() { handled_versions } else { Api::find };
    served.iter().filter_map(move |row| find(row.key))
}

/// The versions of an API that get a response. Unlike `Api::find`, this includes
/// ConsumerGroupHeartbeat, whose response is always an error.
fn handled_versions(key: ApiKey) -> Option<&'static Api> {
    let refused = &k68_consumer_group_heartbeat::API;
    if key == refused.key { Some(refused) } else { Api::find(key) }
}

/// The dispatchers for the connections of `node`.
#[must_use]
pub(crate) fn dispatchers(node: &Arc<Node>) -> Dispatchers {
    let node = Arc::clone(node);
    Arc::new(move |listener| {
        Box::new(TableDispatcher { served: served_at(&node, listener), node: Arc::clone(&node) })
    })
}

struct TableDispatcher {
    served: &'static [Entry],
    node: Arc<Node>,
}

impl Dispatcher for TableDispatcher {
    /// Rejects unsupported versions, except for ApiVersions: its handler responds to an unknown
    /// version in version 0, so that client and broker can agree on one (KIP-511).
    fn route(&self, mut frame: Bytes) -> Result<Routed, RequestError> {
        let header = codec::decode_header(&mut frame).map_err(RequestError::Header)?;
        let (key, version) = (header.api_key, header.version);
        let found = self.served.binary_search_by_key(&(key as i16), |row| row.key as i16);
        let handler = found.map_err(|_| RequestError::NotServed(key))?;
        // APIs that only controllers use have a single version.
        let serves = handled_versions(key).map_or(version == 0, |api| api.serves(version));
        if !serves && key != ApiKey::ApiVersions {
            return Err(RequestError::UnsupportedVersion(key, version));
        }
        Ok(Routed { header, body: frame, stage: self.served[handler].stage, handler })
    }

    fn handle(&self, request: Routed, connection: &Arc<ConnectionInfo>, reply: ReplySlot) {
        let request = Request {
            header: request.header,
            body: request.body,
            peer: connection.peer,
            listener: Arc::clone(&connection.listener),
            node: Arc::clone(&self.node),
            session: Arc::clone(connection),
            reply,
            entry: &self.served[request.handler],
            memory: ResponseMemory::default(),
        };
        request.start();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_and_every_row_has_its_versions() {
        assert!(TABLE.windows(2).all(|two| (two[0].key as i16) < two[1].key as i16));
        assert!(TABLE.iter().all(|row| handled_versions(row.key).is_some()));
    }
}
