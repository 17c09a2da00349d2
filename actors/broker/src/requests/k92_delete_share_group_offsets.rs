//! DeleteShareGroupOffsets (key 92), version 0: deletes an empty share group's state in some
//! topics.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response as response;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::ShareRequest;

use super::{Request, share_call};

type TopicResult = response::DeleteShareGroupOffsetsResponseTopic;

const NO_OFFSETS: &str = "The group has no offsets in this topic.";

/// Responds once the share coordinators have deleted the state.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DeleteShareGroupOffsetsRequest>() else { return };
    ottla_runtime::spawn(async move {
        let response = match delete(&request, &body).await {
            Ok(topics) => DeleteShareGroupOffsetsResponse::default().with_responses(topics),
            Err(error) => DeleteShareGroupOffsetsResponse::default().with_error_code(error.code()),
        };
        request.respond(&response);
    });
}

async fn delete(
    request: &Request,
    body: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<TopicResult>, ResponseError> {
    share_call::admit(request, &body.group_id)?;
    let (image, names) =
        (request.node.image.load_full(), body.topics.iter().map(|it| &it.topic_name));
    let found = names.clone().map(|name| request.topic_by_name(&image, name).map(|it| it.id));
    let found: Vec<_> = found.collect();
    let what = ShareRequest::DeleteTopics(found.iter().flatten().copied().collect());
    let deleted = share_call::ask(request, &body.group_id, what).await?;
    let changes = deleted.iter().filter_map(|id| Some(image.topic_by_id(*id)?.name.to_string()));
    request.requester().changed_share_offsets(&body.group_id, "deleted", changes.collect());
    let results = names.zip(found).map(|(name, found)| {
        let result = TopicResult::default().with_topic_name(name.clone());
        match found {
            Ok(id) if deleted.contains(&id) => result.with_topic_id(id),
            Ok(_) => result
                .with_error_code(ResponseError::UnknownTopicOrPartition.code())
                .with_error_message(Some(StrBytes::from_static_str(NO_OFFSETS))),
            Err(refusal) => result.with_error_code(refusal.code().code()),
        }
    });
    Ok(results.collect())
}
