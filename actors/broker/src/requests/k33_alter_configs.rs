//! AlterConfigs (key 33), versions 0–2: replaces all dynamic settings of resources. Deprecated
//! since KIP-339, but older clients still send it. Version 2 is flexible.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_config::DEAD_LETTER_TOPIC;
use ottla_metadata::acl::{Operation, Resource, ResourceKind};
use ottla_metadata::{
    ApiError, CORDONED_LOG_DIRS, ConfigAlteration, ConfigOperation, ResourceAlteration,
    ResourceType, read_replace,
};

use super::tls_changes::{alter_configs, is_tls};
use super::{Request, denied};
use crate::access::record_dead_letter_owner;
use crate::changes::setting;

/// The settings, besides those of TLS, whose values depend on a node's static settings.
const LOCAL_KEYS: [&str; 3] = ["listeners", "listener.security.protocol.map", CORDONED_LOG_DIRS];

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
    for resource in &mut resources {
        if let Some(reason) = needs_other_node(request, resource) {
            resource.alteration = Err(ApiError::new(ResponseError::InvalidRequest, reason));
        }
        // The broker writes dead letters with its own rights, on behalf of whoever named their
        // topic.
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

/// Why a change of another node's settings must be sent to that node, if it must. A controller
/// listener accepts it, unless it sets a value that can be checked only there.
fn needs_other_node(request: &Request, resource: &ResourceAlteration) -> Option<String> {
    let (own, alteration) = (request.node.broker_id, resource.alteration.as_ref().ok()?);
    let id: i32 = resource.name.parse().ok()?;
    if resource.kind != ResourceType::Broker.code() || id == own.0 {
        return None;
    }
    if !request.is_at_controller_listener() {
        return Some(format!("this is broker {own}, not {id}"));
    }
    let is_local =
        |key: &str| is_tls(key) || LOCAL_KEYS.contains(&key) || key.ends_with(".max.connections");
    let key = match alteration {
        ConfigAlteration::Replace(settings) => settings.keys().find(|key| is_local(key)),
        ConfigAlteration::Incremental(changes) => {
            let set = changes.iter().filter(|(_, it)| *it != ConfigOperation::Delete);
            set.map(|(key, _)| key).find(|key| is_local(key))
        }
    }?;
    Some(format!("only node {id} can check a value of {key}: send the change to that node"))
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
