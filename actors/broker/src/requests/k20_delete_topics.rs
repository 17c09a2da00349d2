//! DeleteTopics (key 20), versions 0–6.
//!
//! | version | added |
//! |---|---|
//! | 3 | a dedicated error code when deletion is disabled (KIP-322) |
//! | 4 | flexible |
//! | 5 | error messages |
//! | 6 | deletion by id (KIP-516) |

use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::deletion_disabled;

use super::Request;
use crate::controller::ControllerError;

/// Forwards the request to the controller, unless `delete.topic.enable` is false.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DeleteTopicsRequest>() else { return };
    if !request.node.dynamic.load().delete_topic_enable {
        let response = deletion_disabled(&body, request.header.version);
        return request.respond(&response);
    }
    let requested = body.clone();
    actix::spawn(async move {
        let response = match request.node.controller.delete_topics(body).await {
            Ok(response) => {
                request.requester().deleted(&response);
                response
            }
            Err(error) => failed(&requested, error),
        };
        request.respond(&response);
    });
}

fn failed(requested: &DeleteTopicsRequest, error: ControllerError) -> DeleteTopicsResponse {
    let failed = DeletableTopicResult::default()
        .with_error_code(error.code().code())
        .with_error_message(Some(StrBytes::from_string(error.to_string())));
    let by_name =
        requested.topic_names.iter().map(|name| failed.clone().with_name(Some(name.clone())));
    let by_state = requested
        .topics
        .iter()
        .map(|topic| failed.clone().with_name(topic.name.clone()).with_topic_id(topic.topic_id));
    DeleteTopicsResponse::default().with_responses(by_name.chain(by_state).collect())
}
