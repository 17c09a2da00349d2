//! OffsetDelete (key 47), version 0: deletes offsets of topics that no group member subscribes to
//! (KIP-496).

use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_coordinator::group::{self, Response};
use ottla_metadata::acl::Resource;
use uuid::Uuid;

use super::{Request, group_call, unknown_partitions};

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
        let partitions = unknown_partitions::split(
            &image,
            &topic.name,
            denied,
            &mut topic.partitions,
            |it| it.partition_index,
            |index, code| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            },
        );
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
    response.topics =
        unknown_partitions::merge(unknown, response.topics, |it| (&it.name, &mut it.partitions));
    response
}
