//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0: a readable form of a streams group's
//! topology (KIP-1331).
//!
//! Kafka keeps descriptions only with a Java plug-in, which it lacks by default. Like Kafka without
//! one, this broker never asks for a description, and rejects one that it gets.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_metadata::ApiError;
use ottla_metadata::acl::Resource;

use super::admin::message;
use super::{Request, denied};

/// Rejects the description.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<StreamsGroupTopologyDescriptionUpdateRequest>() else { return };
    let error = match request.authorize(Resource::group(&body.group_id)) {
        Ok(()) => ApiError::new(ResponseError::UnsupportedVersion, "descriptions are not stored"),
        Err(code) => denied::error(code),
    };
    let response = StreamsGroupTopologyDescriptionUpdateResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(message(Some(error)));
    request.respond(&response);
}
