//! AlterShareGroupOffsets (key 91), version 0: sets the start offsets of an empty share group, and
//! discards its acknowledgements and delivery counts. A missing group is created. A mirror sends
//! those of its source in a tagged field.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as PartitionResult,
    AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use ottla_coordinator::group::ShareRequest;
use ottla_coordinator::share_state::{Progress, RANGES_TAG};
use ottla_metadata::mirror::MirrorRequest;
use ottla_wire::base::{Offset, TopicId};

use super::{Request, share_call, targets};

/// Responds once the share coordinators have stored the offsets.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterShareGroupOffsetsRequest>() else { return };
    ottla_runtime::spawn(async move {
        let response = match reset(&request, &body).await {
            Ok(topics) => AlterShareGroupOffsetsResponse::default().with_responses(topics),
            Err(error) => AlterShareGroupOffsetsResponse::default().with_error_code(error.code()),
        };
        request.respond(&response);
    });
}

async fn reset(
    request: &Request,
    body: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<TopicResult>, ResponseError> {
    share_call::admit(request, &body.group_id)?;
    let image = request.node.image.load_full();
    let (mut states, mut results, mut changes) = (BTreeMap::new(), Vec::new(), Vec::new());
    for topic in &body.topics {
        let found = request.topic_by_name(&image, &topic.topic_name);
        let id = found.map_or(TopicId::nil(), |it| it.id);
        let partitions = topic.partitions.iter().map(|partition| {
            let (index, start) = (partition.partition_index, Offset(partition.start_offset));
            let result = PartitionResult::default().with_partition_index(index);
            let state = match partition.unknown_tagged_fields.get(&RANGES_TAG) {
                _ if start < Offset::NONE => None,
                Some(ranges) => Progress::decode(start, ranges),
                None => Some(Progress::new(start, [])),
            };
            match (found.and_then(|it| targets::target(it, index)), state) {
                (Err(refusal), _) => result.with_error_code(refusal.code().code()),
                (Ok(_), None) => result.with_error_code(ResponseError::InvalidRequest.code()),
                (Ok(target), Some(state)) => {
                    states.insert((id, index), Arc::new(state));
                    changes.push(format!("{}={start}", target.partition));
                    result
                }
            }
        });
        let result = TopicResult::default().with_topic_name(topic.topic_name.clone());
        results.push(result.with_topic_id(id).with_partitions(partitions.collect()));
    }
    if !states.is_empty() {
        let is_copy = body.unknown_tagged_fields.contains_key(&MirrorRequest::TAG);
        let mut partitions = body.topics.iter().flat_map(|topic| &topic.partitions);
        let has_ranges = partitions.any(|it| it.unknown_tagged_fields.contains_key(&RANGES_TAG));
        let change = if is_copy || has_ranges {
            ShareRequest::Import { states, is_copy }
        } else {
            ShareRequest::Reset(states.iter().map(|(at, it)| (*at, it.start_offset())).collect())
        };
        share_call::ask(request, &body.group_id, change).await?;
        request.requester().changed_share_offsets(&body.group_id, "set", changes);
    }
    Ok(results)
}
