//! DescribeConfigs (key 32), versions 0–4: a resource's effective settings and their sources.
//!
//! | version | added |
//! |---|---|
//! | 1 | the source of each value, and the layers below it (synonyms) |
//! | 3 | types and documentation (KIP-569) |
//! | 4 | flexible |

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_config::Scope;
use ottla_metadata::acl::Resource;
use ottla_metadata::{ApiError, ConfigResource, MetadataImage, ResourceType, validate_topic_name};
use ottla_wire::base::{HashMap, HashSet};

use super::{Request, denied};
use crate::controller::config_entries::{
    Entry, broker_entries, default_broker_entries, logger_entries, resource_entries,
    some_topic_entries, source,
};
use crate::controller::{REPLICATION_FACTOR, default_replicas};
use crate::node::Node;

/// The approximate number of settings per resource.
const SETTINGS: usize = 100;
/// The approximate size in bytes of a setting with its documentation.
const SETTING_BYTES: usize = 300;

/// A requested resource and the setting names requested for it; `None` means all.
struct RequestedResource {
    kind: i8,
    name: StrBytes,
    keys: Option<HashSet<StrBytes>>,
}

impl RequestedResource {
    /// About how many settings are looked up for it. Only a topic's are looked up one by one.
    fn steps(&self) -> usize {
        let is_topic = self.kind == ResourceType::Topic.code();
        self.keys.as_ref().filter(|_| is_topic).map_or(SETTINGS, |keys| keys.len().min(SETTINGS))
    }

    fn wants(&self, key: &'static str) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(&StrBytes::from_static_str(key)))
    }
}

/// Responds from the metadata image and the effective settings.
pub(crate) fn handle(mut request: Request) {
    let Ok(mut body) = request.decode::<DescribeConfigsRequest>() else { return };
    let requested = dedup(std::mem::take(&mut body.resources));
    let steps: usize = requested.iter().map(RequestedResource::steps).sum();
    let Some(request) = request.reserve(steps.saturating_mul(SETTING_BYTES)) else { return };
    request.offload_if_long(steps, move |request| {
        let image = request.node.image.load_full();
        let results = requested.iter().map(|resource| describe(&request, &image, resource, &body));
        let response = DescribeConfigsResponse::default().with_results(results.collect());
        request.respond(&response);
    });
}

/// Deduplicates resources in order of first appearance, merging their requested keys. Otherwise
/// each few-byte duplicate would describe all settings again.
fn dedup(resources: Vec<DescribeConfigsResource>) -> Vec<RequestedResource> {
    let mut positions: HashMap<(i8, StrBytes), usize> = HashMap::default();
    let mut all: Vec<RequestedResource> = Vec::new();
    for resource in resources {
        let DescribeConfigsResource { resource_type: kind, resource_name: name, .. } = resource;
        let keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
        let at = *positions.entry((kind, name.clone())).or_insert(all.len());
        match (all.get_mut(at), keys) {
            (None, keys) => {
                let keys = keys.map(|keys| keys.into_iter().collect());
                all.push(RequestedResource { kind, name, keys });
            }
            (Some(requested), None) => requested.keys = None,
            (Some(requested), Some(more)) => requested.keys.iter_mut().for_each(|keys| {
                keys.extend(more.iter().cloned());
            }),
        }
    }
    all
}

fn describe(
    request: &Request,
    image: &MetadataImage,
    requested: &RequestedResource,
    body: &DescribeConfigsRequest,
) -> DescribeConfigsResult {
    let result = DescribeConfigsResult::default()
        .with_resource_type(requested.kind)
        .with_resource_name(requested.name.clone())
        .with_error_message(Some(StrBytes::default()));
    let allowed = request.authorize(Resource::of_settings(requested.kind, &requested.name));
    match allowed.map_err(denied::error).and_then(|()| entries(&request.node, image, requested)) {
        Ok(entries) => result.with_configs(shown(entries, requested, body)),
        Err(refusal) => result
            .with_error_code(refusal.code.code())
            .with_error_message(Some(text(refusal.message.unwrap_or_default()))),
    }
}

fn text(text: String) -> StrBytes {
    StrBytes::from_string(text)
}

fn invalid<T>(text: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(ResponseError::InvalidRequest, text))
}

fn entries(
    node: &Node,
    image: &MetadataImage,
    requested: &RequestedResource,
) -> Result<Vec<Entry>, ApiError> {
    let name = requested.name.to_string();
    let Some(kind) = ResourceType::from_code(requested.kind) else {
        return invalid(format!("unknown resource type {}", requested.kind));
    };
    let settings = node.dynamic.load();
    let own = |kind| -> Arc<BTreeMap<String, String>> {
        image.config(&ConfigResource { kind, name: name.clone() }).cloned().unwrap_or_default()
    };
    match kind {
        ResourceType::Topic => {
            validate_topic_name(&name)?;
            if image.topic(&name).is_none() {
                return Err(ApiError::bare(ResponseError::UnknownTopicOrPartition));
            }
            Ok(some_topic_entries(&settings, &own(kind), |key| requested.wants(key)))
        }
        ResourceType::Broker if name.is_empty() => {
            Ok(default_broker_entries(&settings, &own(kind)))
        }
        ResourceType::Broker => {
            this_broker(node, &name)?;
            let resolve = |entry: Entry| match (entry.name.as_str(), entry.source) {
                (REPLICATION_FACTOR, source::DEFAULT) => {
                    let value = Some(default_replicas(&settings, image).to_string());
                    Entry { value, ..entry }.with_only_source(source::DEFAULT)
                }
                _ => entry,
            };
            Ok(broker_entries(&settings).into_iter().map(resolve).collect())
        }
        ResourceType::BrokerLogger if name.is_empty() => invalid("missing broker id"),
        ResourceType::BrokerLogger => this_broker(node, &name).map(|()| logger_entries()),
        ResourceType::ClientMetrics if name.is_empty() => invalid("missing subscription name"),
        ResourceType::ClientMetrics => {
            Ok(resource_entries(&settings, Scope::ClientMetrics, &own(kind)))
        }
        ResourceType::Group if name.is_empty() => invalid("missing group id"),
        ResourceType::Group => Ok(resource_entries(&settings, Scope::Group, &own(kind))),
    }
}

fn this_broker(node: &Node, name: &str) -> Result<(), ApiError> {
    match name.parse::<i32>() {
        Ok(id) if id == node.broker_id.0 => Ok(()),
        Ok(id) => invalid(format!("this is broker {}, not {id}", node.broker_id)),
        Err(_) => invalid(format!("'{name}' is not a broker id")),
    }
}

/// Returns the requested entries at the requested level of detail.
fn shown(
    entries: Vec<Entry>,
    requested: &RequestedResource,
    request: &DescribeConfigsRequest,
) -> Vec<DescribeConfigsResourceResult> {
    let key = |entry: &Entry| StrBytes::from_string(entry.name.clone());
    let wanted =
        |entry: &Entry| requested.keys.as_ref().is_none_or(|keys| keys.contains(&key(entry)));
    entries
        .into_iter()
        .filter(wanted)
        .map(|entry| {
            let layers = if request.include_synonyms { entry.layers } else { Vec::new() };
            let synonyms = layers.into_iter().map(|layer| {
                DescribeConfigsSynonym::default()
                    .with_name(text(layer.name))
                    .with_value(layer.value.map(text))
                    .with_source(layer.source)
            });
            let doc = request.include_documentation.then(|| text(entry.doc.to_owned()));
            DescribeConfigsResourceResult::default()
                .with_name(text(entry.name))
                .with_value(entry.value.map(text))
                .with_read_only(entry.read_only)
                .with_config_source(entry.source)
                .with_is_sensitive(entry.sensitive)
                .with_synonyms(synonyms.collect())
                .with_config_type(entry.kind)
                .with_documentation(doc)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_resources_are_merged() {
        let resource = |kind, name: &'static str, keys: Option<&[&'static str]>| {
            let keys = keys.map(|keys| keys.iter().copied().map(StrBytes::from_static_str));
            DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(StrBytes::from_static_str(name))
                .with_configuration_keys(keys.map(Iterator::collect))
        };
        let requested = dedup(vec![
            resource(2, "b", Some(&["x"])),
            resource(4, "b", Some(&["x"])),
            resource(2, "a", None),
            resource(2, "b", Some(&["y", "x"])),
            resource(2, "a", Some(&["x"])),
            resource(4, "b", Some(&[])),
        ]);
        let seen: Vec<_> = requested
            .iter()
            .map(|it| (it.kind, &*it.name, it.keys.as_ref().map(HashSet::len)))
            .collect();
        assert_eq!(seen, [(2, "b", Some(2)), (4, "b", None), (2, "a", None)]);
    }
}
