//! AlterConfigs (key 33), versions 0–2: replaces all dynamic settings of resources. Deprecated
//! since KIP-339, but older clients still send it. Version 2 is flexible.

use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_config::DEAD_LETTER_TOPIC;
use ottla_metadata::acl::{Operation, Resource, ResourceKind};
use ottla_metadata::{
    ApiError, ConfigAlteration, ConfigOperation, ResourceAlteration, ResourceType, read_replace,
};

use super::tls_changes::alter_configs;
use super::{Request, denied};
use crate::access::record_dead_letter_owner;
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
        let results = alter(&request, resources, body.validate_only).await;
        let asker = request.requester();
        let responses = body.resources.into_iter().zip(results).map(|(resource, result)| {
            if result.is_ok() && !body.validate_only {
                let kind = resource.resource_type;
                let settings = resource.configs.iter();
                let settings = settings.map(|it| setting(kind, &it.name, 0, it.value.as_deref()));
                asker.altered(kind, &resource.resource_name, settings);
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

/// Checks the right to change the settings of the resource with this type code and name.
pub(super) fn authorize(request: &Request, kind: i8, name: &str) -> Result<(), ApiError> {
    request.authorize(Resource::of_settings(kind, name)).map_err(denied::error)
}

/// Returns the result for each resource. The controller is not asked if all are denied.
pub(super) async fn alter(
    request: &Request,
    mut resources: Vec<ResourceAlteration>,
    validate_only: bool,
) -> Vec<Result<(), ApiError>> {
    // The broker writes dead letters with its own rights, on behalf of whoever named their topic.
    for resource in &mut resources {
        if let Some(topic) = dead_letter_topic(resource)
            && let Err(code) = request.check(Operation::Write, Resource::topic(topic))
        {
            let text = format!("setting {DEAD_LETTER_TOPIC} needs the right to write to {topic}");
            resource.alteration = Err(ApiError::new(code, text));
        }
        if resource.kind == ResourceType::Group.code()
            && let Ok(change) = &mut resource.alteration
        {
            let by = request.node.access.as_ref().map(|_| request.subject());
            record_dead_letter_owner(change, by);
        }
    }
    let known: Vec<_> = resources.iter().map(|it| it.alteration.as_ref().err().cloned()).collect();
    let is_denied =
        |error: &ApiError| ResourceKind::VALUES.iter().any(|it| it.denied() == error.code);
    if known.iter().all(|error| error.as_ref().is_some_and(is_denied)) {
        return known.into_iter().flatten().map(Err).collect();
    }
    let outcome = alter_configs(&request.node, resources, validate_only).await;
    outcome.unwrap_or_else(|error| {
        vec![Err(ApiError::new(error.code(), error.to_string())); known.len()]
    })
}

/// The dead-letter topic that the change sets, if any.
fn dead_letter_topic(resource: &ResourceAlteration) -> Option<&str> {
    let name = match resource.alteration.as_ref().ok()? {
        ConfigAlteration::Replace(settings) => settings.get(DEAD_LETTER_TOPIC),
        ConfigAlteration::Incremental(changes) => changes.iter().find_map(|change| match change {
            (key, ConfigOperation::Set(name)) if key == DEAD_LETTER_TOPIC => Some(name),
            _ => None,
        }),
    };
    Some(name?.trim()).filter(|name| !name.is_empty())
}
