//! The handler table and the request dispatcher.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ottla_wire::codec::api::Api;
use ottla_wire::codec::{self};

use super::{
    Handler, Request, k00_produce, k01_fetch, k02_list_offsets, k03_metadata, k08_offset_commit,
    k09_offset_fetch, k10_find_coordinator, k11_join_group, k12_heartbeat, k13_leave_group,
    k14_sync_group, k15_describe_groups, k16_list_groups, k18_api_versions, k19_create_topics,
    k20_delete_topics, k21_delete_records, k22_init_producer_id, k23_offset_for_leader_epoch,
    k32_describe_configs, k33_alter_configs, k34_alter_replica_log_dirs, k35_describe_log_dirs,
    k37_create_partitions, k42_delete_groups, k43_elect_leaders, k44_incremental_alter_configs,
    k45_alter_reassignments, k46_list_reassignments, k47_offset_delete, k55_describe_quorum,
    k58_envelope, k60_describe_cluster, k61_describe_producers, k64_unregister_broker,
    k68_consumer_group_heartbeat, k74_list_config_resources, k75_describe_topic_partitions,
    k80_add_raft_voter, k81_remove_raft_voter,
};
use crate::node::Node;
use crate::protocol::{
    ConnectionInfo, Dispatcher, Dispatchers, Listener, ReplySlot, RequestError, Routed, Stage,
};

/// One row: an API key, when the next request may start, and its handler.
pub(crate) struct Entry(ApiKey, Stage, Handler);

/// The supported APIs, sorted by key. A key without a row is not advertised.
static TABLE: &[Entry] = &[
    Entry(ApiKey::Produce, Stage::AfterHandler, k00_produce::handle),
    Entry(ApiKey::Fetch, Stage::AfterResponse, k01_fetch::handle),
    Entry(ApiKey::ListOffsets, Stage::AfterResponse, k02_list_offsets::handle),
    Entry(ApiKey::Metadata, Stage::AfterResponse, k03_metadata::handle),
    Entry(ApiKey::OffsetCommit, Stage::AfterResponse, k08_offset_commit::handle),
    Entry(ApiKey::OffsetFetch, Stage::AfterResponse, k09_offset_fetch::handle),
    Entry(ApiKey::FindCoordinator, Stage::AfterResponse, k10_find_coordinator::handle),
    Entry(ApiKey::JoinGroup, Stage::AfterResponse, k11_join_group::handle),
    Entry(ApiKey::Heartbeat, Stage::AfterResponse, k12_heartbeat::handle),
    Entry(ApiKey::LeaveGroup, Stage::AfterResponse, k13_leave_group::handle),
    Entry(ApiKey::SyncGroup, Stage::AfterResponse, k14_sync_group::handle),
    Entry(ApiKey::DescribeGroups, Stage::AfterResponse, k15_describe_groups::handle),
    Entry(ApiKey::ListGroups, Stage::AfterResponse, k16_list_groups::handle),
    Entry(ApiKey::ApiVersions, Stage::AfterResponse, k18_api_versions::handle),
    Entry(ApiKey::CreateTopics, Stage::AfterResponse, k19_create_topics::handle),
    Entry(ApiKey::DeleteTopics, Stage::AfterResponse, k20_delete_topics::handle),
    Entry(ApiKey::DeleteRecords, Stage::AfterResponse, k21_delete_records::handle),
    Entry(ApiKey::InitProducerId, Stage::AfterResponse, k22_init_producer_id::handle),
    Entry(ApiKey::OffsetForLeaderEpoch, Stage::AfterResponse, k23_offset_for_leader_epoch::handle),
    Entry(ApiKey::DescribeConfigs, Stage::AfterResponse, k32_describe_configs::handle),
    Entry(ApiKey::AlterConfigs, Stage::AfterResponse, k33_alter_configs::handle),
    Entry(ApiKey::AlterReplicaLogDirs, Stage::AfterResponse, k34_alter_replica_log_dirs::handle),
    Entry(ApiKey::DescribeLogDirs, Stage::AfterResponse, k35_describe_log_dirs::handle),
    Entry(ApiKey::CreatePartitions, Stage::AfterResponse, k37_create_partitions::handle),
    Entry(ApiKey::DeleteGroups, Stage::AfterResponse, k42_delete_groups::handle),
    Entry(ApiKey::ElectLeaders, Stage::AfterResponse, k43_elect_leaders::handle),
    Entry(
        ApiKey::IncrementalAlterConfigs,
        Stage::AfterResponse,
        k44_incremental_alter_configs::handle,
    ),
    Entry(
        ApiKey::AlterPartitionReassignments,
        Stage::AfterResponse,
        k45_alter_reassignments::handle,
    ),
    Entry(ApiKey::ListPartitionReassignments, Stage::AfterResponse, k46_list_reassignments::handle),
    Entry(ApiKey::OffsetDelete, Stage::AfterResponse, k47_offset_delete::handle),
    Entry(ApiKey::DescribeQuorum, Stage::AfterResponse, k55_describe_quorum::handle),
    Entry(ApiKey::DescribeCluster, Stage::AfterResponse, k60_describe_cluster::handle),
    Entry(ApiKey::DescribeProducers, Stage::AfterResponse, k61_describe_producers::handle),
    Entry(ApiKey::UnregisterBroker, Stage::AfterResponse, k64_unregister_broker::handle),
    Entry(
        ApiKey::ConsumerGroupHeartbeat,
        Stage::AfterResponse,
        k68_consumer_group_heartbeat::handle,
    ),
    Entry(ApiKey::ListConfigResources, Stage::AfterResponse, k74_list_config_resources::handle),
    Entry(
        ApiKey::DescribeTopicPartitions,
        Stage::AfterResponse,
        k75_describe_topic_partitions::handle,
    ),
    Entry(ApiKey::AddRaftVoter, Stage::AfterResponse, k80_add_raft_voter::handle),
    Entry(ApiKey::RemoveRaftVoter, Stage::AfterResponse, k81_remove_raft_voter::handle),
];

/// The APIs served on the controller listener.
static CONTROLLERS: &[Entry] = &[
    Entry(ApiKey::ApiVersions, Stage::AfterResponse, k18_api_versions::handle),
    Entry(ApiKey::Envelope, Stage::AfterHandler, k58_envelope::handle),
];

/// Returns the APIs served on a listener.
pub(crate) fn served_at(node: &Node, listener: &Listener) -> &'static [Entry] {
    match node.controller.cluster() {
        Some(cluster) if cluster.speaks_at(&listener.name) => CONTROLLERS,
        _ => TABLE,
    }
}

/// The APIs in `served` that are advertised to this client, with their versions.
pub(crate) fn advertised(
    served: &'static [Entry],
    client: &ConnectionInfo,
) -> impl Iterator<Item = &'static Api> {
    let find = if client.is_librdkafka() { handled_versions } else { Api::find };
    served.iter().filter_map(move |row| find(row.0))
}

/// The versions of an API that get a response, even if it is always an error.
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
    /// Only ApiVersions passes with any version: its handler responds to an unknown version in
    /// version 0, so that client and broker can agree on one (KIP-511).
    fn route(&self, mut frame: Bytes) -> Result<Routed, RequestError> {
        let header = codec::decode_header(&mut frame).map_err(RequestError::Header)?;
        let (key, version) = (header.api_key, header.version);
        let found = self.served.binary_search_by_key(&(key as i16), |row| row.0 as i16);
        let handler = found.map_err(|_| RequestError::NotServed(key))?;
        // APIs that only controllers use have a single version.
        let serves = handled_versions(key).map_or(version == 0, |api| api.serves(version));
        if !serves && key != ApiKey::ApiVersions {
            return Err(RequestError::UnsupportedVersion(key, version));
        }
        Ok(Routed { header, body: frame, stage: self.served[handler].1, handler })
    }

    fn handle(&self, request: Routed, connection: &Arc<ConnectionInfo>, reply: ReplySlot) {
        (self.served[request.handler].2)(Request {
            header: request.header,
            body: request.body,
            peer: connection.peer,
            listener: Arc::clone(&connection.listener),
            node: Arc::clone(&self.node),
            session: Arc::clone(connection),
            reply,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_and_every_row_has_its_versions() {
        assert!(TABLE.windows(2).all(|two| (two[0].0 as i16) < two[1].0 as i16));
        assert!(TABLE.iter().all(|row| handled_versions(row.0).is_some()));
    }
}
