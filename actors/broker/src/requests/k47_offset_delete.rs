//! OffsetDelete (key 47), version 0: deletes offsets of topics that no group member subscribes to
//! (KIP-496).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use ottla_wire::base::HashMap;
use uuid::Uuid;

use super::{Request, group_call};

/// Rejects unknown partitions and forwards the rest to the group coordinator.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<OffsetDeleteRequest>() else { return };
    let unknown = split_unknown(&request, &mut body);
    let group_id = body.group_id.clone();
    let (asker, group) = (request.requester(), group_id.clone());
    let what = group::Request::DeleteOffsets(body);
    group_call::forward(request, &group_id, Uuid::nil(), what, move |response, _| {
        let Response::DeleteOffsets(response) = response else { return None };
        asker.deleted_offsets(&group, &response);
        Some(merge(response, unknown))
    });
}

fn split_unknown(
    request: &Request,
    body: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let image = request.node.image.load();
    let mut unknown = Vec::new();
    for topic in &mut body.topics {
        let denied = request.authorize(Resource::topic(&topic.name)).err();
        let code = denied.unwrap_or(ResponseError::UnknownTopicOrPartition).code();
        let mut partitions = Vec::new();
        topic.partitions.retain(|partition| {
            let index = partition.partition_index;
            let exists = denied.is_none() && image.partition(&topic.name, index).is_some();
            if !exists {
                let part = OffsetDeleteResponsePartition::default().with_partition_index(index);
                partitions.push(part.with_error_code(code));
            }
            exists
        });
        if !partitions.is_empty() {
            let name = topic.name.clone();
            let topic = OffsetDeleteResponseTopic::default().with_name(name);
            unknown.push(topic.with_partitions(partitions));
        }
    }
    body.topics.retain(|topic| !topic.partitions.is_empty());
    unknown
}

/// Merges the unknown partitions into the response, unless it has a group-level error.
fn merge(
    mut response: OffsetDeleteResponse,
    unknown: Vec<OffsetDeleteResponseTopic>,
) -> OffsetDeleteResponse {
    if response.error_code != 0 {
        return response;
    }
    let answered = std::mem::replace(&mut response.topics, unknown);
    let names = response.topics.iter().map(|topic| topic.name.clone());
    let mut positions: HashMap<TopicName, usize> = HashMap::default();
    for (position, name) in names.enumerate() {
        // For a duplicated topic, use its first entry.
        positions.entry(name).or_insert(position);
    }
    for topic in answered {
        match positions.get(&topic.name).and_then(|position| response.topics.get_mut(*position)) {
            Some(refused) => refused.partitions.extend(topic.partitions),
            None => {
                positions.insert(topic.name.clone(), response.topics.len());
                response.topics.push(topic);
            }
        }
    }
    response
}
