//! AlterConfigs (key 33), versions 0–2: replaces all dynamic settings of resources. Deprecated
//! since KIP-339, but older clients still send it. Version 2 is flexible.

use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::{
    ConfigResource, MetadataImage, ResourceAlteration, ResourceType, read_replace,
};

use super::Request;
use super::settings_changes::{alter, authorize};
use crate::changes::setting;

/// Forwards the request to the controller.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterConfigsRequest>() else { return };
    let resources = body.resources.iter().map(|resource| {
        let configs = resource.configs.iter().map(|c| (&*c.name, c.value.as_deref()));
        ResourceAlteration {
            kind: resource.resource_type,
            name: resource.resource_name.to_string(),
            alteration: authorize(&request, resource.resource_type, &resource.resource_name)
                .and_then(|()| read_replace(configs)),
        }
    });
    let resources: Vec<_> = resources.collect();
    ottla_runtime::spawn(async move {
        let before = request.node.image.load_full();
        let results = alter(&request, resources, body.validate_only).await;
        let asker = request.requester();
        let responses = body.resources.into_iter().zip(results).map(|(resource, result)| {
            if result.is_ok() && !body.validate_only {
                let kind = resource.resource_type;
                let settings = resource.configs.iter();
                let settings = settings.map(|it| setting(kind, &it.name, 0, it.value.as_deref()));
                let removed = removed_keys(&before, &request.node.image.load(), &resource);
                let removed = removed.iter().map(|key| setting(kind, key, 1, None));
                asker.altered(kind, &resource.resource_name, removed.chain(settings));
            }
            let response = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name);
            match result {
                Ok(()) => response.with_error_message(None),
                Err(refusal) => response
                    .with_error_code(refusal.code.code())
                    .with_error_message(refusal.message.map(StrBytes::from_string)),
            }
        });
        let response = AlterConfigsResponse::default().with_responses(responses.collect());
        request.respond(&response);
    });
}

/// The keys that the request has removed by leaving them out.
fn removed_keys(
    before: &MetadataImage,
    after: &MetadataImage,
    altered: &AlterConfigsResource,
) -> Vec<String> {
    let Some(kind) = ResourceType::from_code(altered.resource_type) else { return Vec::new() };
    let resource = ConfigResource { kind, name: altered.resource_name.to_string() };
    let keys = before.config(&resource).into_iter().flat_map(|it| it.keys());
    keys.filter(|key| after.config(&resource).is_none_or(|it| !it.contains_key(*key)))
        .cloned()
        .collect()
}
