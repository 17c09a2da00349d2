//! Settings of topics, brokers, groups and other resources.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};
use ottla_wire::base::BrokerId;

use super::{Admin, Refusal, owned, text};
use crate::cluster::EndpointType;
use crate::{ClientError, Route};

/// The most resources in one DescribeConfigs request, which bounds the broker's memory for it.
const RESOURCES_PER_REQUEST: usize = 250;

/// The type of a configurable resource (`ConfigResource.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResourceKind {
    /// A topic, by name.
    Topic,
    /// A broker, by id. The empty name selects the cluster-wide broker defaults.
    Broker,
    /// The log levels of a broker, by id.
    BrokerLogger,
    /// A subscription to client metrics (KIP-714), by name.
    ClientMetrics,
    /// A group, by id.
    Group,
}

impl ResourceKind {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }
}

/// Where the value of a setting comes from (`ConfigEntry.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigSource(pub(crate) i8);

impl ConfigSource {
    /// A topic-level override.
    pub const TOPIC: Self = Self(1);
    /// A dynamic setting of one broker.
    pub const BROKER: Self = Self(2);
    /// A dynamic cluster-wide default for all brokers.
    pub const DEFAULT_BROKER: Self = Self(3);
    /// A static setting that the broker was started with.
    pub const STATIC_BROKER: Self = Self(4);
    /// Kafka's default.
    pub const DEFAULT: Self = Self(5);
    /// A setting of a client metrics subscription.
    pub const CLIENT_METRICS: Self = Self(7);
    /// A group-level override.
    pub const GROUP: Self = Self(8);

    /// The name that Kafka's tools print.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self.0 {
            1 => "DYNAMIC_TOPIC_CONFIG",
            2 => "DYNAMIC_BROKER_CONFIG",
            3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            4 => "STATIC_BROKER_CONFIG",
            5 => "DEFAULT_CONFIG",
            6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
            7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
            8 => "DYNAMIC_GROUP_CONFIG",
            _ => "UNKNOWN",
        }
    }
}

/// The value of a setting at one of its sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The setting's name at this source.
    pub name: String,
    /// The value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// One setting of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The setting's name.
    pub name: String,
    /// The value; `None` if it is sensitive or unset.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether the value is sensitive.
    pub sensitive: bool,
    /// Whether the setting cannot be changed at runtime.
    pub read_only: bool,
    /// The values from all sources, the effective one first. Empty unless synonyms were requested.
    pub synonyms: Vec<ConfigSynonym>,
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the named setting to a value.
    Set(String, String),
    /// Resets the named setting to its default.
    Delete(String),
}

impl ConfigChange {
    fn alterable(&self) -> AlterableConfig {
        let (name, operation, value) = match self {
            Self::Set(name, value) => (name, 0, value.as_str()),
            Self::Delete(name) => (name, 1, ""),
        };
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(operation)
            .with_value(Some(text(value)))
    }
}

/// The settings of a resource, or the error that the broker returned for it.
type Settings = Result<Vec<ConfigEntry>, Refusal>;

impl Admin {
    /// Returns the settings of each resource, in the order of `names`.
    ///
    /// # Errors
    /// No response was received.
    pub async fn describe_configs(
        &self,
        kind: ResourceKind,
        names: &[String],
        synonyms: bool,
    ) -> Result<Vec<Settings>, ClientError> {
        self.describe_config_keys(kind, names, &[], synonyms).await
    }

    /// Like [`describe_configs`](Self::describe_configs), for only these `keys` unless there are
    /// none.
    ///
    /// # Errors
    /// No response was received.
    #[doc(hidden)]
    pub async fn describe_config_keys(
        &self,
        kind: ResourceKind,
        names: &[String],
        keys: &[&str],
        synonyms: bool,
    ) -> Result<Vec<Settings>, ClientError> {
        let keys = (!keys.is_empty()).then(|| Vec::from_iter(keys.iter().map(|key| text(key))));
        let mut all = Vec::with_capacity(names.len());
        // Only a broker itself knows its own settings, so each broker gets a separate request. Any
        // broker can describe cluster-wide resources, so those share requests.
        let step = if route(kind, names.first()) == Route::Any { RESOURCES_PER_REQUEST } else { 1 };
        for some in names.chunks(step) {
            let resources = some.iter().map(|name| {
                DescribeConfigsResource::default()
                    .with_resource_type(kind.code())
                    .with_resource_name(text(name))
                    .with_configuration_keys(keys.clone())
            });
            let resources: Vec<_> = resources.collect();
            let build = move |version: i16| {
                let request = DescribeConfigsRequest::default().with_resources(resources.clone());
                if version >= 1 { request.with_include_synonyms(synonyms) } else { request }
            };
            let response =
                self.request_with(route(kind, some.first()), i16::MAX, build, |_| 0).await?;
            let results: BTreeMap<_, _> = response
                .results
                .iter()
                .map(|found| (found.resource_name.as_str(), found))
                .collect();
            for name in some {
                all.push(match results.get(name.as_str()) {
                    Some(found) => Refusal::check(found.error_code, found.error_message.as_ref())
                        .map(|()| found.configs.iter().map(entry).collect()),
                    None => Ok(Vec::new()),
                });
            }
        }
        Ok(all)
    }

    /// Changes settings of one resource (KIP-339).
    ///
    /// # Errors
    /// No response was received. The inner error is the broker's rejection.
    pub async fn alter_configs(
        &self,
        kind: ResourceKind,
        name: &str,
        changes: &[ConfigChange],
    ) -> Result<Result<(), Refusal>, ClientError> {
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind.code())
            .with_resource_name(text(name))
            .with_configs(changes.iter().map(ConfigChange::alterable).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let to = match route(kind, Some(&name.to_owned())) {
            Route::Any => Route::Controller,
            _ if kind == ResourceKind::Broker && self.endpoint_type == EndpointType::Controller => {
                Route::Controller
            }
            broker => broker,
        };
        let response = self.ask(to, request).await?;
        Ok(response
            .responses
            .iter()
            .try_for_each(|one| Refusal::check(one.error_code, one.error_message.as_ref())))
    }

    /// Lists the resources of this kind that have their own settings (KIP-1142).
    ///
    /// # Errors
    /// No response was received, or the response carries an error.
    pub async fn list_config_resources(
        &self,
        kind: ResourceKind,
    ) -> Result<Vec<String>, ClientError> {
        // Version 0 lists only client metrics and has no resource type field.
        let build = move |version: i16| {
            let request = ListConfigResourcesRequest::default();
            if version == 0 { request } else { request.with_resource_types(vec![kind.code()]) }
        };
        let response =
            self.request_with(Route::Any, i16::MAX, build, |response| response.error_code).await?;
        ClientError::check(response.error_code)?;
        let named = response.config_resources.iter().filter(|one| one.resource_type == kind.code());
        Ok(named.map(|one| owned(&one.resource_name)).collect())
    }
}

/// Routes a request about one broker's settings to that broker.
fn route(kind: ResourceKind, name: Option<&String>) -> Route {
    let id = name.and_then(|name| name.parse().ok());
    match (kind, id) {
        (ResourceKind::Broker | ResourceKind::BrokerLogger, Some(id)) => {
            Route::Broker(BrokerId(id))
        }
        _ => Route::Any,
    }
}

fn entry(found: &DescribeConfigsResourceResult) -> ConfigEntry {
    ConfigEntry {
        name: owned(&found.name),
        value: found.value.as_ref().map(owned),
        source: ConfigSource(found.config_source),
        sensitive: found.is_sensitive,
        read_only: found.read_only,
        synonyms: found
            .synonyms
            .iter()
            .map(|synonym| ConfigSynonym {
                name: owned(&synonym.name),
                value: synonym.value.as_ref().map(owned),
                source: ConfigSource(synonym.source),
            })
            .collect(),
    }
}
