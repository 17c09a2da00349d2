//! The handler table and the request dispatcher.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{self as wire};
use ottla_metadata::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use ottla_wire::codec::api::Api;
use ottla_wire::codec::{ApiKey, HeaderDecoder};

use super::memory::{Cost, ResponseMemory, select_budget};
use super::rights::Rights::{self, Each};
use super::rights::{admin, cluster, group, topic, transaction};
use super::throttling::QuotaCache;
use super::{
    Handler, NodeRef, Request, denied, k00_produce, k01_fetch, k02_list_offsets, k03_metadata,
    k08_offset_commit, k09_offset_fetch, k10_find_coordinator, k11_join_group, k12_heartbeat,
    k13_leave_group, k14_sync_group, k15_describe_groups, k16_list_groups, k18_api_versions,
    k19_create_topics, k20_delete_topics, k21_delete_records, k22_init_producer_id,
    k23_offset_for_leader_epoch, k24_add_partitions_to_txn, k25_add_offsets_to_txn, k26_end_txn,
    k27_write_txn_markers, k28_txn_offset_commit, k29_describe_acls, k30_create_acls,
    k31_delete_acls, k32_describe_configs, k33_alter_configs, k34_alter_replica_log_dirs,
    k35_describe_log_dirs, k37_create_partitions, k42_delete_groups, k43_elect_leaders,
    k44_incremental_alter_configs, k45_alter_reassignments, k46_list_reassignments,
    k47_offset_delete, k48_describe_client_quotas, k49_alter_client_quotas, k55_describe_quorum,
    k57_update_features, k58_envelope, k60_describe_cluster, k61_describe_producers,
    k64_unregister_broker, k65_describe_transactions, k66_list_transactions,
    k68_consumer_group_heartbeat, k69_consumer_group_describe, k74_list_config_resources,
    k75_describe_topic_partitions, k80_add_raft_voter, k81_remove_raft_voter,
    k88_streams_group_heartbeat, k89_streams_group_describe,
};
use super::{
    k17_sasl_handshake, k36_sasl_authenticate, k50_describe_user_scram_credentials,
    k51_alter_user_scram_credentials,
};
use super::{
    k76_share_group_heartbeat, k77_share_group_describe, k78_share_fetch, k79_share_acknowledge,
    k90_describe_share_group_offsets, k91_alter_share_group_offsets,
    k92_delete_share_group_offsets, k93_streams_group_topology_description_update,
    k94_unregister_controller,
};
use crate::node::Node;
use crate::protocol::{
    ConnectionInfo, Dispatcher, Dispatchers, Listener, ReplySlot, RequestError, Routed, Stage,
};

/// One row of the table.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    key: ApiKey,
    /// What the client must be allowed to do.
    pub(super) rights: Rights,
    /// When the connection's next request may start.
    stage: Stage,
    /// How much to reserve from the memory budget before the handler runs.
    pub(super) cost: Cost,
    pub(super) handler: Handler,
}

/// An API whose response must be complete before the connection's next request starts.
const fn row(key: ApiKey, rights: Rights, cost: Cost, handler: Handler) -> Entry {
    Entry { key, rights, stage: Stage::AfterResponse, cost, handler }
}

/// An API of which a connection may have many requests in flight.
const fn pipelined(key: ApiKey, rights: Rights, handler: Handler) -> Entry {
    Entry { key, rights, stage: Stage::AfterHandler, cost: Cost::InHandler, handler }
}

/// An API of the share coordinator.
const fn share_state(key: ApiKey) -> Entry {
    const RIGHTS: Rights = Each(&[cluster(ClusterAction)]);
    row(key, RIGHTS, Cost::Flat, super::k83_share_group_state::handle)
}

/// The supported APIs, sorted by key. A key without a row is not advertised.
static TABLE: &[Entry] = &[
    pipelined(ApiKey::Produce, Each(&[transaction(Write), topic(Write)]), k00_produce::handle),
    row(
        ApiKey::Fetch,
        Each(&[topic(Read), cluster(ClusterAction)]),
        Cost::InHandler,
        k01_fetch::handle,
    ),
    row(
        ApiKey::ListOffsets,
        Each(&[topic(Describe)]),
        Cost::per_field::<wire::ListOffsetsRequest>(128),
        k02_list_offsets::handle,
    ),
    row(
        ApiKey::Metadata,
        Each(&[topic(Describe)]),
        Cost::per_field::<wire::MetadataRequest>(128),
        k03_metadata::handle,
    ),
    row(
        ApiKey::OffsetCommit,
        Each(&[group(Read), topic(Read)]),
        Cost::per_field::<wire::OffsetCommitRequest>(96),
        k08_offset_commit::handle,
    ),
    row(
        ApiKey::OffsetFetch,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::OffsetFetchRequest>(96),
        k09_offset_fetch::handle,
    ),
    row(
        ApiKey::FindCoordinator,
        Each(&[group(Describe), transaction(Describe), cluster(ClusterAction)]),
        Cost::per_field::<wire::FindCoordinatorRequest>(512),
        k10_find_coordinator::handle,
    ),
    row(ApiKey::JoinGroup, Each(&[group(Read)]), Cost::Flat, k11_join_group::handle),
    row(ApiKey::Heartbeat, Each(&[group(Read)]), Cost::Flat, k12_heartbeat::handle),
    row(
        ApiKey::LeaveGroup,
        Each(&[group(Read)]),
        Cost::per_field::<wire::LeaveGroupRequest>(128),
        k13_leave_group::handle,
    ),
    row(ApiKey::SyncGroup, Each(&[group(Read)]), Cost::Flat, k14_sync_group::handle),
    row(
        ApiKey::DescribeGroups,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::DescribeGroupsRequest>(96),
        k15_describe_groups::handle,
    ),
    row(
        ApiKey::ListGroups,
        Each(&[cluster(Describe), group(Describe)]),
        Cost::Flat,
        k16_list_groups::handle,
    ),
    row(ApiKey::SaslHandshake, Rights::None, Cost::Flat, k17_sasl_handshake::handle),
    row(ApiKey::ApiVersions, Rights::None, Cost::Flat, k18_api_versions::handle),
    row(
        ApiKey::CreateTopics,
        Each(&[cluster(Create), topic(Create)]),
        Cost::per_field::<wire::CreateTopicsRequest>(2048),
        k19_create_topics::handle,
    ),
    row(
        ApiKey::DeleteTopics,
        Each(&[cluster(Delete), topic(Delete)]),
        Cost::per_field::<wire::DeleteTopicsRequest>(512),
        k20_delete_topics::handle,
    ),
    row(
        ApiKey::DeleteRecords,
        Each(&[topic(Delete)]),
        Cost::per_field::<wire::DeleteRecordsRequest>(256),
        k21_delete_records::handle,
    ),
    row(
        ApiKey::InitProducerId,
        Each(&[transaction(Write), cluster(IdempotentWrite)]),
        Cost::Flat,
        k22_init_producer_id::handle,
    ),
    row(
        ApiKey::OffsetForLeaderEpoch,
        Each(&[cluster(ClusterAction), topic(Describe)]),
        Cost::per_field::<wire::OffsetForLeaderEpochRequest>(96),
        k23_offset_for_leader_epoch::handle,
    ),
    row(
        ApiKey::AddPartitionsToTxn,
        Each(&[transaction(Write), topic(Write), cluster(ClusterAction)]),
        Cost::per_field::<wire::AddPartitionsToTxnRequest>(128),
        k24_add_partitions_to_txn::handle,
    ),
    row(
        ApiKey::AddOffsetsToTxn,
        Each(&[transaction(Write), group(Read)]),
        Cost::Flat,
        k25_add_offsets_to_txn::handle,
    ),
    row(ApiKey::EndTxn, Each(&[transaction(Write)]), Cost::Flat, k26_end_txn::handle),
    row(
        ApiKey::WriteTxnMarkers,
        Each(&[cluster(Alter)]),
        Cost::per_field::<wire::WriteTxnMarkersRequest>(256),
        k27_write_txn_markers::handle,
    ),
    row(
        ApiKey::TxnOffsetCommit,
        Each(&[transaction(Write), group(Read), topic(Read)]),
        Cost::per_field::<wire::TxnOffsetCommitRequest>(192),
        k28_txn_offset_commit::handle,
    ),
    row(
        ApiKey::DescribeAcls,
        admin(Describe, denied::describe_acls),
        Cost::Flat,
        k29_describe_acls::handle,
    ),
    row(
        ApiKey::CreateAcls,
        admin(Alter, denied::create_acls),
        Cost::per_field::<wire::CreateAclsRequest>(256),
        k30_create_acls::handle,
    ),
    row(
        ApiKey::DeleteAcls,
        admin(Alter, denied::delete_acls),
        Cost::per_field::<wire::DeleteAclsRequest>(256),
        k31_delete_acls::handle,
    ),
    row(
        ApiKey::DescribeConfigs,
        Each(&[topic(DescribeConfigs), group(DescribeConfigs), cluster(DescribeConfigs)]),
        Cost::per_field::<wire::DescribeConfigsRequest>(96),
        k32_describe_configs::handle,
    ),
    row(
        ApiKey::AlterConfigs,
        Each(&[topic(AlterConfigs), group(AlterConfigs), cluster(AlterConfigs)]),
        Cost::per_field::<wire::AlterConfigsRequest>(256),
        k33_alter_configs::handle,
    ),
    row(
        ApiKey::AlterReplicaLogDirs,
        admin(Alter, denied::alter_replica_log_dirs),
        Cost::per_field::<wire::AlterReplicaLogDirsRequest>(256),
        k34_alter_replica_log_dirs::handle,
    ),
    row(
        ApiKey::DescribeLogDirs,
        admin(Describe, denied::describe_log_dirs),
        Cost::per_field::<wire::DescribeLogDirsRequest>(96),
        k35_describe_log_dirs::handle,
    ),
    row(ApiKey::SaslAuthenticate, Rights::None, Cost::Flat, k36_sasl_authenticate::handle),
    row(
        ApiKey::CreatePartitions,
        Each(&[topic(Alter)]),
        Cost::per_field::<wire::CreatePartitionsRequest>(256),
        k37_create_partitions::handle,
    ),
    row(
        ApiKey::DeleteGroups,
        Each(&[group(Delete)]),
        Cost::per_field::<wire::DeleteGroupsRequest>(256),
        k42_delete_groups::handle,
    ),
    row(
        ApiKey::ElectLeaders,
        admin(Alter, denied::elect_leaders),
        Cost::per_field::<wire::ElectLeadersRequest>(512),
        k43_elect_leaders::handle,
    ),
    row(
        ApiKey::IncrementalAlterConfigs,
        Each(&[topic(AlterConfigs), group(AlterConfigs), cluster(AlterConfigs)]),
        Cost::per_field::<wire::IncrementalAlterConfigsRequest>(256),
        k44_incremental_alter_configs::handle,
    ),
    row(
        ApiKey::AlterPartitionReassignments,
        admin(Alter, denied::alter_reassignments),
        Cost::per_field::<wire::AlterPartitionReassignmentsRequest>(256),
        k45_alter_reassignments::handle,
    ),
    row(
        ApiKey::ListPartitionReassignments,
        admin(Describe, denied::list_reassignments),
        Cost::per_field::<wire::ListPartitionReassignmentsRequest>(96),
        k46_list_reassignments::handle,
    ),
    row(
        ApiKey::OffsetDelete,
        Each(&[group(Delete), topic(Read)]),
        Cost::per_field::<wire::OffsetDeleteRequest>(128),
        k47_offset_delete::handle,
    ),
    row(
        ApiKey::DescribeClientQuotas,
        admin(DescribeConfigs, denied::describe_client_quotas),
        Cost::Flat,
        k48_describe_client_quotas::handle,
    ),
    row(
        ApiKey::AlterClientQuotas,
        admin(AlterConfigs, denied::alter_client_quotas),
        Cost::per_field::<wire::AlterClientQuotasRequest>(256),
        k49_alter_client_quotas::handle,
    ),
    row(
        ApiKey::DescribeUserScramCredentials,
        admin(Describe, denied::describe_scram_credentials),
        Cost::per_field::<wire::DescribeUserScramCredentialsRequest>(256),
        k50_describe_user_scram_credentials::handle,
    ),
    row(
        ApiKey::AlterUserScramCredentials,
        admin(Alter, denied::alter_scram_credentials),
        Cost::per_field::<wire::AlterUserScramCredentialsRequest>(256),
        k51_alter_user_scram_credentials::handle,
    ),
    row(
        ApiKey::DescribeQuorum,
        admin(Describe, denied::describe_quorum),
        Cost::per_field::<wire::DescribeQuorumRequest>(256),
        k55_describe_quorum::handle,
    ),
    row(
        ApiKey::UpdateFeatures,
        admin(Alter, denied::update_features),
        Cost::per_field::<wire::UpdateFeaturesRequest>(256),
        k57_update_features::handle,
    ),
    row(ApiKey::DescribeCluster, Rights::None, Cost::Flat, k60_describe_cluster::handle),
    row(
        ApiKey::DescribeProducers,
        Each(&[topic(Read)]),
        Cost::per_field::<wire::DescribeProducersRequest>(256),
        k61_describe_producers::handle,
    ),
    row(
        ApiKey::UnregisterBroker,
        admin(Alter, denied::unregister_broker),
        Cost::Flat,
        k64_unregister_broker::handle,
    ),
    row(
        ApiKey::DescribeTransactions,
        Each(&[transaction(Describe), topic(Describe)]),
        Cost::per_field::<wire::DescribeTransactionsRequest>(384),
        k65_describe_transactions::handle,
    ),
    row(
        ApiKey::ListTransactions,
        Each(&[transaction(Describe), cluster(ClusterAction)]),
        Cost::per_field::<wire::ListTransactionsRequest>(96),
        k66_list_transactions::handle,
    ),
    row(
        ApiKey::ConsumerGroupHeartbeat,
        Each(&[group(Read), topic(Describe)]),
        Cost::Flat,
        k68_consumer_group_heartbeat::handle,
    ),
    row(
        ApiKey::ConsumerGroupDescribe,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::ConsumerGroupDescribeRequest>(256),
        k69_consumer_group_describe::handle,
    ),
    row(
        ApiKey::ListConfigResources,
        admin(DescribeConfigs, denied::list_config_resources),
        Cost::Flat,
        k74_list_config_resources::handle,
    ),
    row(
        ApiKey::DescribeTopicPartitions,
        Each(&[topic(Describe)]),
        Cost::per_field::<wire::DescribeTopicPartitionsRequest>(256),
        k75_describe_topic_partitions::handle,
    ),
    row(
        ApiKey::ShareGroupHeartbeat,
        Each(&[group(Read), topic(Describe)]),
        Cost::Flat,
        k76_share_group_heartbeat::handle,
    ),
    row(
        ApiKey::ShareGroupDescribe,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::ShareGroupDescribeRequest>(256),
        k77_share_group_describe::handle,
    ),
    row(
        ApiKey::ShareFetch,
        Each(&[group(Read), topic(Read)]),
        Cost::per_field::<wire::ShareFetchRequest>(96),
        k78_share_fetch::handle,
    ),
    row(
        ApiKey::ShareAcknowledge,
        Each(&[group(Read), topic(Read)]),
        Cost::per_field::<wire::ShareAcknowledgeRequest>(96),
        k79_share_acknowledge::handle,
    ),
    row(
        ApiKey::AddRaftVoter,
        admin(Alter, denied::add_raft_voter),
        Cost::Flat,
        k80_add_raft_voter::handle,
    ),
    row(
        ApiKey::RemoveRaftVoter,
        admin(Alter, denied::remove_raft_voter),
        Cost::Flat,
        k81_remove_raft_voter::handle,
    ),
    share_state(ApiKey::InitializeShareGroupState),
    share_state(ApiKey::ReadShareGroupState),
    share_state(ApiKey::WriteShareGroupState),
    share_state(ApiKey::DeleteShareGroupState),
    share_state(ApiKey::ReadShareGroupStateSummary),
    row(
        ApiKey::StreamsGroupHeartbeat,
        Each(&[group(Read), topic(Describe)]),
        Cost::Flat,
        k88_streams_group_heartbeat::handle,
    ),
    row(
        ApiKey::StreamsGroupDescribe,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::StreamsGroupDescribeRequest>(256),
        k89_streams_group_describe::handle,
    ),
    row(
        ApiKey::DescribeShareGroupOffsets,
        Each(&[group(Describe), topic(Describe)]),
        Cost::per_field::<wire::DescribeShareGroupOffsetsRequest>(256),
        k90_describe_share_group_offsets::handle,
    ),
    row(
        ApiKey::AlterShareGroupOffsets,
        Each(&[group(Read), topic(Read)]),
        Cost::per_field::<wire::AlterShareGroupOffsetsRequest>(256),
        k91_alter_share_group_offsets::handle,
    ),
    row(
        ApiKey::DeleteShareGroupOffsets,
        Each(&[group(Delete), topic(Read)]),
        Cost::per_field::<wire::DeleteShareGroupOffsetsRequest>(256),
        k92_delete_share_group_offsets::handle,
    ),
    row(
        ApiKey::StreamsGroupTopologyDescriptionUpdate,
        Each(&[group(Read)]),
        Cost::Flat,
        k93_streams_group_topology_description_update::handle,
    ),
    row(
        ApiKey::UnregisterController,
        admin(Alter, denied::unregister_controller),
        Cost::Flat,
        k94_unregister_controller::handle,
    ),
];

/// The row of [`TABLE`] for `key`.
const fn as_for_clients(key: ApiKey) -> Entry {
    let mut at = 0;
    while TABLE[at].key as i16 != key as i16 {
        at += 1;
    }
    TABLE[at]
}

/// The APIs served on the controller listener: those between nodes, then those that an admin
/// client sends to controllers (KIP-919).
static CONTROLLERS: &[Entry] = &[
    pipelined(ApiKey::Envelope, admin(ClusterAction, denied::envelope), k58_envelope::handle),
    as_for_clients(ApiKey::SaslHandshake),
    as_for_clients(ApiKey::ApiVersions),
    as_for_clients(ApiKey::SaslAuthenticate),
    as_for_clients(ApiKey::DescribeAcls),
    as_for_clients(ApiKey::CreateAcls),
    as_for_clients(ApiKey::DeleteAcls),
    as_for_clients(ApiKey::DescribeConfigs),
    as_for_clients(ApiKey::AlterConfigs),
    as_for_clients(ApiKey::IncrementalAlterConfigs),
    as_for_clients(ApiKey::AlterPartitionReassignments),
    as_for_clients(ApiKey::ListPartitionReassignments),
    as_for_clients(ApiKey::DescribeQuorum),
    as_for_clients(ApiKey::UpdateFeatures),
    row(
        ApiKey::DescribeCluster,
        admin(Alter, denied::describe_cluster),
        Cost::Flat,
        k60_describe_cluster::handle_at_controller,
    ),
    as_for_clients(ApiKey::UnregisterBroker),
    as_for_clients(ApiKey::AddRaftVoter),
    as_for_clients(ApiKey::RemoveRaftVoter),
    as_for_clients(ApiKey::UnregisterController),
];

/// Whether `key` is served on the controller listener while the node starts. Other nodes may need
/// it for their quorum, but its metadata, and so its ACLs, may still be incomplete.
fn is_served_during_start(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::Envelope | ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate
    )
}

/// Returns the APIs served on a listener.
pub(crate) fn served_at(node: &Node, listener: &Listener) -> &'static [Entry] {
    if is_controller_listener(node, listener) { CONTROLLERS } else { TABLE }
}

pub(super) fn is_controller_listener(node: &Node, listener: &Listener) -> bool {
    node.controller.cluster().is_some_and(|it| it.is_controller_listener(&listener.name))
}

/// The APIs in `served`, with their versions.
pub(crate) fn advertised(served: &'static [Entry]) -> impl Iterator<Item = &'static Api> {
    served.iter().filter_map(|row| Api::find(row.key))
}

/// The dispatchers for the connections of `node`.
#[must_use]
pub(crate) fn dispatchers(node: &Arc<Node>) -> Dispatchers {
    let node = Arc::clone(node);
    Arc::new(move |listener| {
        Box::new(TableDispatcher {
            served: served_at(&node, listener),
            is_at_controller_listener: is_controller_listener(&node, listener),
            node: Arc::new(NodeRef(Arc::clone(&node))),
            quotas: QuotaCache::default(),
            headers: HeaderDecoder::default(),
        })
    })
}

struct TableDispatcher {
    served: &'static [Entry],
    is_at_controller_listener: bool,
    node: Arc<NodeRef>,
    quotas: QuotaCache,
    headers: HeaderDecoder,
}

impl Dispatcher for TableDispatcher {
    /// Rejects unsupported versions, except for ApiVersions: its handler responds to an unknown
    /// version in version 0, so that client and broker can agree on one (KIP-511).
    fn route(&mut self, mut frame: Bytes) -> Result<Routed, RequestError> {
        let header = self.headers.decode(&mut frame).map_err(RequestError::Header)?;
        let (key, version) = (header.api_key, header.version);
        // A linear search, because the frequent requests have the lowest keys.
        let found = self.served.iter().position(|row| row.key == key);
        let handler = found.ok_or(RequestError::NotServed(key))?;
        if self.is_at_controller_listener
            && !is_served_during_start(key)
            && self.node.server.get().is_none()
        {
            return Err(RequestError::Starting(key));
        }
        // APIs that only controllers use have a single version.
        let serves = Api::find(key).map_or(version == 0, |api| api.serves(version));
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
            node: Arc::clone(&self.node),
            session: Arc::clone(connection),
            reply,
            entry: &self.served[request.handler],
            memory: ResponseMemory::default(),
            quotas: None,
            is_metered: !self.node.image.load().quotas().is_empty(),
        };
        if !request.is_metered {
            return request.start();
        }
        let quotas = self.quotas.of(&request);
        request.start_metered(&self.node, quotas);
    }

    fn on_login(&self, connection: &ConnectionInfo, client_id: Option<&str>) {
        select_budget(&self.node, connection, client_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_and_every_row_has_its_versions() {
        assert!(TABLE.windows(2).all(|two| (two[0].key as i16) < two[1].key as i16));
        assert!(TABLE.iter().all(|row| Api::find(row.key).is_some()));
    }
}
