//! DescribeClientQuotas (key 48), versions 0–1: the quotas of the entities that a filter selects
//! (KIP-546). Version 1 is flexible.

use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use ottla_metadata::ApiError;
use ottla_metadata::quota::describe_quotas;

use super::Request;
use super::admin::{message, text};

/// The approximate memory in bytes for one entity in the response.
const ENTITY_BYTES: usize = 512;

/// Responds from the metadata image.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<DescribeClientQuotasRequest>() else { return };
    let image = request.node.image.load_full();
    let steps = image.quotas().size();
    let Some(request) = request.reserve(ENTITY_BYTES * steps) else { return };
    request.offload_if_long(steps, move |request| {
        let found = match describe_quotas(&image, &body) {
            Ok(found) => found,
            Err(error) => return reject(request, error),
        };
        let entries = found.into_iter().map(|(entity, values)| {
            let parts = entity.iter().map(|(kind, name)| {
                let part = EntityData::default().with_entity_type(text(kind));
                part.with_entity_name(name.as_deref().map(text))
            });
            let values = values.iter();
            let values =
                values.map(|(key, it)| ValueData::default().with_key(text(key)).with_value(*it));
            EntryData::default().with_entity(parts.collect()).with_values(values.collect())
        });
        let response = DescribeClientQuotasResponse::default().with_error_message(None);
        request.respond(&response.with_entries(Some(entries.collect())));
    });
}

pub(super) fn reject(request: Request, error: ApiError) {
    let response = DescribeClientQuotasResponse::default().with_error_code(error.code.code());
    request.respond(&response.with_error_message(message(Some(error))).with_entries(None));
}
