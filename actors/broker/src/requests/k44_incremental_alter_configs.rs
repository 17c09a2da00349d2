//! IncrementalAlterConfigs (key 44), versions 0–1: sets, deletes, appends to and subtracts from
//! single settings (KIP-339); version 1 is flexible.
//!
//! This broker's log levels (KIP-412) are not metadata: they are changed locally and immediately.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_config::log_level;
use ottla_metadata::{ApiError, ResourceAlteration, ResourceType, read_incremental};
use ottla_runtime::{LOGGERS, LogLevels, ROOT_LOGGER, log_levels};

use super::Request;
use super::settings_changes::{alter, authorize};
use crate::changes::setting;

/// Kafka's codes for operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Forwards everything but log level changes to the controller.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<IncrementalAlterConfigsRequest>() else { return };
    let (loggers, others): (Vec<_>, Vec<_>) = body.resources.iter().partition(is_logger);
    let loggers: Vec<_> =
        loggers.into_iter().map(|it| alter_logger(&request, it, body.validate_only)).collect();
    let others: Vec<_> = others.into_iter().map(|it| alteration(&request, it)).collect();
    ottla_runtime::spawn(async move {
        let others = alter(&request, others, body.validate_only).await;
        let (mut loggers, mut others) = (loggers.into_iter(), others.into_iter());
        let asker = request.requester();
        let responses = body.resources.into_iter().filter_map(|resource| {
            let result = if is_logger(&&resource) { loggers.next() } else { others.next() }?;
            if result.is_ok() && !body.validate_only {
                let kind = resource.resource_type;
                let settings = resource.configs.iter();
                let settings = settings
                    .map(|it| setting(kind, &it.name, it.config_operation, it.value.as_deref()));
                asker.altered(kind, &resource.resource_name, settings);
            }
            let response = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name);
            Some(match result {
                Ok(()) => response.with_error_message(None),
                Err(refusal) => response
                    .with_error_code(refusal.code.code())
                    .with_error_message(refusal.message.map(StrBytes::from_string)),
            })
        });
        let response =
            IncrementalAlterConfigsResponse::default().with_responses(responses.collect());
        request.respond(&response);
    });
}

fn is_logger(resource: &&AlterConfigsResource) -> bool {
    resource.resource_type == ResourceType::BrokerLogger.code()
}

fn alteration(request: &Request, resource: &AlterConfigsResource) -> ResourceAlteration {
    let configs =
        resource.configs.iter().map(|c| (&*c.name, c.config_operation, c.value.as_deref()));
    ResourceAlteration {
        kind: resource.resource_type,
        name: resource.resource_name.to_string(),
        alteration: authorize(request, resource.resource_type, &resource.resource_name)
            .and_then(|()| read_incremental(configs)),
    }
}

/// Changes this broker's log levels, either all of those requested or none.
fn alter_logger(
    request: &Request,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    authorize(request, resource.resource_type, &resource.resource_name)?;
    let invalid = |text: String| ApiError::new(ResponseError::InvalidRequest, text);
    let expected = request.node.broker_id;
    match resource.resource_name.parse::<i32>() {
        Ok(id) if id == expected.0 => {}
        Ok(id) => {
            return Err(invalid(format!("this is broker {expected}, not {id}")));
        }
        Err(_) => {
            let name = &resource.resource_name;
            return Err(invalid(format!("'{name}' is not a broker id")));
        }
    }
    let levels = log_levels();
    let changes = resource.configs.iter().map(|config| {
        let (name, value) = (&*config.name, config.value.as_deref());
        level_of(levels, name, config.config_operation, value)
    });
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    let Some(levels) = levels.filter(|_| !changes.is_empty()) else {
        return Err(invalid("no log level was given".to_owned()));
    };
    if !validate_only {
        changes.into_iter().for_each(|(logger, level)| levels.set(logger, level));
    }
    Ok(())
}

/// Resolves a change to a logger and a level. Without a level, the logger inherits the root
/// logger's.
fn level_of(
    levels: Option<&'static dyn LogLevels>,
    name: &str,
    operation: i8,
    value: Option<&str>,
) -> Result<(&'static str, Option<&'static str>), ApiError> {
    let reject = |code, text| Err(ApiError::new(code, text));
    if name == ROOT_LOGGER && operation == DELETE {
        let text = "cannot delete the root logger's level: set another level instead".to_owned();
        return reject(ResponseError::InvalidRequest, text);
    }
    let known = std::iter::once(ROOT_LOGGER).chain(LOGGERS).find(|logger| *logger == name);
    let Some(logger) = known.filter(|_| levels.is_some()) else {
        return reject(ResponseError::InvalidConfig, format!("unknown logger {name}"));
    };
    match (operation, value.and_then(log_level)) {
        (DELETE, _) => Ok((logger, None)),
        (SET, Some(level)) => Ok((logger, Some(level))),
        (SET, None) => {
            let value = value.unwrap_or_default();
            let text = format!(
                "invalid log level {value} for {name}: expected ERROR, WARN, INFO, DEBUG, TRACE \
                 or OFF"
            );
            reject(ResponseError::InvalidConfig, text)
        }
        _ => {
            let text = "log levels support only the set and delete operations".to_owned();
            reject(ResponseError::InvalidRequest, text)
        }
    }
}
