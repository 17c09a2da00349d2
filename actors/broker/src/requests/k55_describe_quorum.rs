//! DescribeQuorum (key 55), versions 0–2: the members of the metadata quorum and their replication
//! progress.
//!
//! | version | added |
//! |---|---|
//! | 1 | last fetch and caught-up timestamps (KIP-836) |
//! | 2 | directories and addresses of voters (KIP-853) |

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node as Voter, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, DescribeQuorumRequest, DescribeQuorumResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::CLUSTER_METADATA;
use ottla_quorum::{QuorumStatus, ReplicaProgress};
use ottla_runtime::now;
use ottla_wire::base::{BrokerId, HashSet};
use uuid::Uuid;

use super::Request;
use super::admin::name;
use crate::node::Node;

/// The first version whose response has each voter's timestamps.
const TIMESTAMPS: i16 = 1;
/// The first version whose response has the voters' endpoints.
const ADDRESSES: i16 = 2;

/// The quorum status of a standalone node, which is its own only voter.
fn standalone_status(node: &Node) -> QuorumStatus {
    let (image, me) = (node.image.load(), node.broker_id.0);
    let committed = image.offset().0 + 1;
    let voters =
        vec![ReplicaProgress { id: node.broker_id, log_end_offset: committed, silent_ms: 0 }];
    let (epoch, observers) = (image.epoch().0, Vec::new());
    QuorumStatus { leader: me, epoch, committed, voters, observers }
}

/// The id of a node's log directory if it has exactly one, which then holds the metadata log.
fn directory_of(node: &Node, id: i32) -> Option<Uuid> {
    let image = node.image.load();
    let dirs = &image.broker(BrokerId(id))?.log_dirs;
    dirs.first().copied().filter(|_| dirs.len() == 1)
}

/// Queries the quorum leader for the progress of voters and observers.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeQuorumRequest>() else { return };
    // Drop repeated mentions of the metadata partition: each would list every node in the response
    // again.
    let mut seen = HashSet::default();
    for topic in body.topics.iter_mut().filter(|it| it.topic_name.as_str() == CLUSTER_METADATA) {
        topic.partitions.retain(|partition| seen.insert(partition.partition_index));
    }
    ottla_runtime::spawn(async move {
        let version = request.header.version;
        let found = match request.node.controller.cluster() {
            Some(cluster) => cluster.quorum_status().await,
            None => Some(standalone_status(&request.node)),
        };
        let partition = |index: i32| {
            let partition = PartitionData::default().with_partition_index(index);
            if index != 0 {
                let code = ResponseError::UnknownTopicOrPartition.code();
                return partition.with_error_code(code);
            }
            let Some(found) = &found else {
                let code = ResponseError::NotLeaderOrFollower.code();
                return partition.with_error_code(code).with_leader_id(WireBroker(-1));
            };
            let wall_ms = now().wall_ms;
            let state = |replica: &ReplicaProgress| {
                let ReplicaProgress { id: BrokerId(id), log_end_offset: end, silent_ms } = replica;
                let state = ReplicaState::default()
                    .with_replica_id(WireBroker(*id))
                    .with_log_end_offset(*end);
                let state = match directory_of(&request.node, *id).filter(|_| version >= ADDRESSES)
                {
                    Some(directory) => state.with_replica_directory_id(directory),
                    None => state,
                };
                let heard_ms = if *silent_ms < 0 { -1 } else { wall_ms - silent_ms };
                match version >= TIMESTAMPS {
                    true => {
                        state.with_last_fetch_timestamp(heard_ms).with_last_caught_up_timestamp(
                            if *end < found.committed { -1 } else { heard_ms },
                        )
                    }
                    false => state,
                }
            };
            partition
                .with_leader_id(WireBroker(found.leader))
                .with_leader_epoch(found.epoch)
                .with_high_watermark(found.committed)
                .with_current_voters(found.voters.iter().map(state).collect())
                .with_observers(found.observers.iter().map(state).collect())
        };
        let topics = body.topics.iter().map(|topic| {
            let is_metadata = topic.topic_name.as_str() == CLUSTER_METADATA;
            let partitions = topic.partitions.iter().map(|it| match is_metadata {
                true => partition(it.partition_index),
                false => partition(-1).with_partition_index(it.partition_index),
            });
            TopicData::default()
                .with_topic_name(name(&topic.topic_name))
                .with_partitions(partitions.collect())
        });
        let mut response = DescribeQuorumResponse::default().with_topics(topics.collect());
        if version >= ADDRESSES {
            let cluster = request.node.controller.cluster();
            let voters = found.iter().flat_map(|found| &found.voters);
            let addresses = voters.filter_map(|ReplicaProgress { id: BrokerId(id), .. }| {
                let cluster = cluster?;
                let address = cluster.address_of(BrokerId(*id))?;
                let listener = Listener::default()
                    .with_name(StrBytes::from_string(cluster.controller_listener_name().to_owned()))
                    .with_host(StrBytes::from_string(address.host))
                    .with_port(address.port);
                let voter = Voter::default().with_node_id(WireBroker(*id));
                Some(voter.with_listeners(vec![listener]))
            });
            response.nodes = addresses.collect();
        }
        request.respond(&response);
    });
}
