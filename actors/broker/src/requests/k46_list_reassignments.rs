//! ListPartitionReassignments (key 46), version 0: the reassignments in progress.

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_wire::base::{BrokerId, HashMap, HashSet};

use super::Request;
use super::admin::name;

/// Responds from the metadata image, for the listed partitions or for all.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ListPartitionReassignmentsRequest>() else { return };
    let wanted = body.topics.map(|topics| {
        let mut wanted: HashMap<String, HashSet<i32>> = HashMap::default();
        for topic in topics {
            wanted.entry(topic.name.to_string()).or_default().extend(topic.partition_indexes);
        }
        wanted
    });
    let wire = |ids: &[BrokerId]| ids.iter().map(|id| WireBroker(id.0)).collect::<Vec<_>>();
    let image = request.node.image.load_full();
    let topics = image.topics().filter_map(|topic| {
        let indexes = wanted.as_ref().map(|wanted| wanted.get(&*topic.name));
        if indexes == Some(None) {
            return None;
        }
        let is_wanted = |index: &i32| indexes.flatten().is_none_or(|all| all.contains(index));
        let moving = (0..).zip(&topic.partitions).filter(|(index, partition)| {
            let moves = partition.adding_replicas.len() + partition.removing_replicas.len() > 0;
            moves && is_wanted(index)
        });
        let moving = moving.map(|(index, partition)| {
            OngoingPartitionReassignment::default()
                .with_partition_index(index)
                .with_replicas(wire(&partition.replicas))
                .with_adding_replicas(wire(&partition.adding_replicas))
                .with_removing_replicas(wire(&partition.removing_replicas))
        });
        let moving: Vec<_> = moving.collect();
        (!moving.is_empty()).then(|| {
            OngoingTopicReassignment::default().with_name(name(&topic.name)).with_partitions(moving)
        })
    });
    let topics = topics.collect();
    request.respond(&ListPartitionReassignmentsResponse::default().with_topics(topics));
}
