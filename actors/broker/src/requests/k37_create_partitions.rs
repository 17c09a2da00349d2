//! CreatePartitions (key 37), versions 0–3; version 2 is flexible.

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use ottla_metadata::ApiError;
use ottla_metadata::acl::Resource;

use super::admin::message;
use super::throttling::Mutations;
use super::{Request, denied};

/// The first version with THROTTLING_QUOTA_EXCEEDED.
const THROTTLED: i16 = 3;

/// Forwards the topics that the client may alter to the controller.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<CreatePartitionsRequest>() else { return };
    let (mut rejected, mut mutations) = (Vec::new(), Mutations::new(&request, THROTTLED));
    let (image, is_real) = (request.node.image.load_full(), !body.validate_only);
    body.topics.retain(|topic| {
        let before = image.topic(&topic.name).filter(|_| is_real).map(|it| it.partitions.len());
        let total = usize::try_from(topic.count).unwrap_or(0);
        let added = before.map_or(0, |before| total.saturating_sub(before));
        let allowed = request.authorize(Resource::topic(&topic.name));
        let error = allowed.and_then(|()| mutations.charge(&request, &topic.name, added)).err();
        rejected.extend(error.map(|code| failed(topic.name.clone(), denied::error(code))));
        error.is_none()
    });
    let mut response = CreatePartitionsResponse::default().with_throttle_time_ms(mutations.time_ms);
    if body.topics.is_empty() && !rejected.is_empty() {
        return request.respond(&response.with_results(rejected));
    }
    let requested = body.clone();
    ottla_runtime::spawn(async move {
        response.results = match request.node.controller.create_partitions(body).await {
            Ok(added) => {
                if is_real {
                    request.requester().added_partitions(&requested, &added);
                }
                let failed = added.results.iter().filter(|it| it.error_code != 0);
                mutations.refund(&request, failed.map(|it| it.name.as_str()));
                added.results
            }
            Err(error) => {
                let error = ApiError::new(error.code(), error.to_string());
                requested.topics.into_iter().map(|it| failed(it.name, error.clone())).collect()
            }
        };
        response.results.extend(rejected);
        request.respond(&response);
    });
}

fn failed(name: TopicName, error: ApiError) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::default()
        .with_name(name)
        .with_error_code(error.code.code())
        .with_error_message(message(Some(error)))
}
