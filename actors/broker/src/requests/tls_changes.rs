//! The part of both AlterConfigs requests that concerns this broker's TLS stores. As in Kafka, a
//! change is refused if the stores could not be loaded with it, and is in force when the response
//! leaves. Setting a store's location to its current value reloads the store.
//!
//! The host names in connection limits are checked here too, because that also needs I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_config::Settings;
use ottla_metadata::{
    ApiError, ConfigAlteration, ConfigOperation, ConfigResource, ResourceAlteration, ResourceType,
};
use ottla_runtime::blocking;

use crate::controller::ControllerError;
use crate::node::Node;
use crate::protocol::{OVERRIDES, resolve_overrides};

/// Has the controller alter configs, with the checks and the reload that TLS needs.
pub(super) async fn alter_configs(
    node: &Node,
    mut resources: Vec<ResourceAlteration>,
    validate_only: bool,
) -> Result<Vec<Result<(), ApiError>>, ControllerError> {
    for resource in resources.iter_mut().filter(|it| it.kind == ResourceType::Broker.code()) {
        if let Some(settings) = resource.alteration.as_ref().ok().and_then(new_overrides)
            && let Err(error) = resolve_overrides(&settings).await
        {
            resource.alteration =
                Err(ApiError::new(ResponseError::InvalidRequest, error.to_string()));
        }
    }
    let is_own = |it: &&mut ResourceAlteration| {
        it.kind == ResourceType::Broker.code() && it.name.parse() == Ok(node.broker_id.0)
    };
    // The controller refuses a resource that is named twice, so checking the first is enough.
    let own = resources.iter_mut().find(is_own).filter(|_| !node.tls.is_empty());
    let mut reloads = false;
    if let Some(own) = own
        && let Ok(alteration) = &own.alteration
    {
        match check(node, alteration).await {
            Ok(()) => reloads = !validate_only,
            Err(error) => own.alteration = Err(error),
        }
    }
    let results = node.controller.alter_configs(resources, validate_only).await;
    if reloads {
        node.tls.reload().await;
    }
    results
}

/// Settings with the per-address limits that `alteration` sets, if they are well-formed.
fn new_overrides(alteration: &ConfigAlteration) -> Option<Settings> {
    let text = match alteration {
        ConfigAlteration::Replace(all) => all.get(OVERRIDES),
        ConfigAlteration::Incremental(changes) => {
            changes.iter().find_map(|(key, operation)| match operation {
                ConfigOperation::Set(text) if key == OVERRIDES => Some(text),
                _ => None,
            })
        }
    };
    Settings::with([(OVERRIDES, text?.as_str())]).ok()
}

/// Whether `key` is a TLS setting, of all listeners or of one.
pub(super) fn is_tls(key: &str) -> bool {
    key.starts_with("ssl.") || key.contains(".ssl.")
}

async fn check(node: &Node, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let image = node.image.load_full();
    let of = |resource| image.config(&resource).cloned().unwrap_or_default();
    let before = of(ConfigResource::broker(node.broker_id));
    let (after, concerns_tls) = match alteration {
        ConfigAlteration::Replace(all) => {
            (all.clone(), all.keys().chain(before.keys()).any(|key| is_tls(key)))
        }
        ConfigAlteration::Incremental(changes) => {
            let mut after = BTreeMap::clone(&before);
            changes.iter().for_each(|(key, operation)| apply(&mut after, key, operation));
            (after, changes.iter().any(|(key, _)| is_tls(key)))
        }
    };
    // The controller reports invalid values.
    let settings = node.settings.with_dynamic(&of(ConfigResource::all_brokers()), &after);
    let Some(settings) = settings.ok().filter(|_| concerns_tls) else { return Ok(()) };
    let tls = Arc::clone(&node.tls);
    match blocking(move || tls.check(&settings)).await {
        Ok(checked) => {
            checked.map_err(|it| ApiError::new(ResponseError::InvalidRequest, it.to_string()))
        }
        Err(error) => Err(ApiError::new(ResponseError::UnknownServerError, error.to_string())),
    }
}

/// Applies one operation as the controller will.
fn apply(settings: &mut BTreeMap<String, String>, key: &str, operation: &ConfigOperation) {
    let default = || ottla_config::definition_of(key)?.1.default.map(str::to_owned);
    let list = settings.remove(key).or_else(default).unwrap_or_default();
    let items = list.split(',').filter(|item| !item.is_empty());
    let value = match operation {
        ConfigOperation::Delete => return,
        ConfigOperation::Set(value) => value.clone(),
        ConfigOperation::Append(more) => Vec::from_iter(items.chain([more.as_str()])).join(","),
        ConfigOperation::Subtract(less) => {
            Vec::from_iter(items.filter(|item| !less.split(',').any(|it| it == *item))).join(",")
        }
    };
    settings.insert(key.to_owned(), value);
}
