//! ListPartitionReassignments (key 46), version 0: the reassignments in progress.

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_metadata::PartitionImage;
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
    let bytes = image.topics().map(|topic| {
        let moving = topic.partitions.iter().filter(|partition| is_reassigning(partition));
        moving.map(|partition| 32 + topic.name.len() + 8 * partition.replicas.len()).sum::<usize>()
    });
    let Some(request) = request.reserve(bytes.sum()) else { return };
    let topics = image.topics().filter_map(|topic| {
        let indexes = wanted.as_ref().map(|wanted| wanted.get(&*topic.name));
        if indexes == Some(None) {
            return None;
        }
        let is_wanted = |index: &i32| indexes.flatten().is_none_or(|all| all.contains(index));
        let moving = (0..)
            .zip(&topic.partitions)
            .filter(|(index, partition)| is_reassigning(partition) && is_wanted(index));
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

fn is_reassigning(partition: &PartitionImage) -> bool {
    !partition.adding_replicas.is_empty() || !partition.removing_replicas.is_empty()
}
