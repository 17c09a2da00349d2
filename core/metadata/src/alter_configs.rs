//! Handles AlterConfigs and IncrementalAlterConfigs: dynamic settings of topics, brokers, groups
//! and client metrics subscriptions. Broker loggers are not metadata and are handled elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_config::{Holder, Kind, Remark};
use ottla_wire::base::Bug;
use ottla_wire::codec::LONGEST_TEXT;
use serde::{Deserialize, Serialize};

use super::ApiError;
use super::decision::{Decision, DecisionContext, Draft};
use super::elr::{MIN_ISR, follow_min_isr};
use super::image::{ConfigResource, ResourceType};
use super::min_isr::default_changes;
use super::names::{SCHEMAS, is_own_registry, validate_topic_name};
use super::record::{ConfigRecord, MetadataRecord};

/// The requested operation on one setting (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOperation {
    /// Sets the value (0).
    Set(String),
    /// Removes the override, so that the default applies (1).
    Delete,
    /// Appends to a list (2).
    Append(String),
    /// Removes from a list (3).
    Subtract(String),
}

/// The requested change to a resource's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigAlteration {
    /// Changes the listed settings and keeps the rest.
    Incremental(Vec<(String, ConfigOperation)>),
    /// Replaces all settings with these.
    Replace(BTreeMap<String, String>),
}

/// One resource of a request: its type code, its name, and either the requested change or the error
/// found while parsing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceAlteration {
    /// Kafka's code for the resource type.
    pub kind: i8,
    /// The resource's name.
    pub name: String,
    /// The requested change, or the parse error.
    pub alteration: Result<ConfigAlteration, ApiError>,
}

/// The key that encrypts the passwords of connectors.
const CONNECT_SECRET: &str = "ottla.connect.secret";
/// The key that signs the sessions of single sign-on.
pub const SESSION_SECRET: &str = "ottla.http.session.secret";

/// Handles a whole request; the results are in the order of `resources`.
pub fn alter_configs(
    context: &DecisionContext<'_>,
    resources: &[ResourceAlteration],
    validate_only: bool,
) -> Decision<Vec<Result<(), ApiError>>> {
    let mut count: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    for resource in resources {
        *count.entry((resource.kind, &resource.name)).or_default() += 1;
    }
    let mut draft = Draft::new(context.image);
    let mut response = Vec::new();
    for resource in resources {
        let duplicated =
            count.get(&(resource.kind, resource.name.as_str())).is_some_and(|n| *n > 1);
        let outcome = if duplicated {
            invalid("the resource appears twice in the request")
        } else {
            alter_one(context, resource).map(|new| new.into_iter().for_each(|it| draft.push(it)))
        };
        response.push(outcome);
    }
    // A deleted minimum gives way to the default first, which may leave the ELR as it is.
    let defaults = default_changes(context.image, &draft.image, &draft.records);
    defaults.into_iter().for_each(|it| draft.push(it));
    let Draft { image, mut records } = draft;
    let sets_min_isr = |record: &MetadataRecord| match record {
        MetadataRecord::Config(config) => config.name == MIN_ISR,
        _ => false,
    };
    if validate_only {
        records.clear();
    } else if records.iter().any(sets_min_isr) {
        records.extend(follow_min_isr(context.image, &image));
    }
    Decision { records, response }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(ResponseError::InvalidRequest, text))
}

fn alter_one(
    context: &DecisionContext<'_>,
    request: &ResourceAlteration,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let alteration = request.alteration.as_ref().map_err(Clone::clone)?;
    let kind = ResourceType::from_code(request.kind).filter(|k| *k != ResourceType::BrokerLogger);
    let Some(kind) = kind else {
        return invalid(format!("Unknown resource type {}", request.kind));
    };
    let named = ConfigResource { kind, name: request.name.clone() };
    check_name(context, &named)?;
    let resource = named.respelled().unwrap_or(named);
    let holder = resource.holder().expect("the name is valid");
    let existing = context.image.config(&resource).cloned().unwrap_or_default();
    let mut wanted = changes_of(holder, &existing, alteration)?;
    check_values(wanted.iter().filter_map(|(_, value)| value.as_deref()))?;
    let after = with_changes(&existing, &wanted);
    context.rules.validate(&resource, &after, &existing)?;
    let check_supported = |it| context.rules.check_supported(context.image, &resource, it);
    // What is stored already blocks no change of another key.
    if matches!(kind, ResourceType::Topic | ResourceType::Group)
        && let Err(error) = check_supported(&after)
        && check_supported(&existing).err().as_ref() != Some(&error)
    {
        return Err(error);
    }
    let is_incremental = matches!(alteration, ConfigAlteration::Incremental(_));
    check_min_isr(&resource, &after, &existing, is_incremental)?;
    if existing.get(CONNECT_SECRET).zip(after.get(CONNECT_SECRET)).is_some_and(|(a, b)| a != b) {
        return invalid(format!("{CONNECT_SECRET} protects stored passwords: delete it first"));
    }
    let is_registry = kind == ResourceType::Topic && resource.name == SCHEMAS;
    let has_acls = context.image.acls().count() > 0;
    if is_registry && has_acls && is_own_registry(&existing) && !is_own_registry(&after) {
        let text = "changing flush.messages or max.message.bytes would let wildcard ACLs write \
                    _schemas: keep both";
        return Err(ApiError::new(ResponseError::PolicyViolation, text));
    }
    if kind == ResourceType::Topic && context.image.topic(&resource.name).is_none() {
        let text = format!("The topic '{}' does not exist.", resource.name);
        return Err(ApiError::new(ResponseError::UnknownTopicOrPartition, text));
    }
    // Broker settings are written even when unchanged: that is how clients request a reload of, for
    // example, a key store (KAFKA-14136). Deleting a minimum asks for the default, which a topic of
    // an earlier release may lack.
    let changed = |(key, value): &(String, Option<String>)| {
        kind == ResourceType::Broker
            || existing.get(key) != value.as_ref()
            || key == MIN_ISR && value.is_none()
    };
    let record = |(name, value)| {
        let (resource_type, resource_name) = (kind.code(), resource.name.clone());
        MetadataRecord::Config(ConfigRecord { resource_type, resource_name, name, value })
    };
    // A tool that replaces all settings repeats the minimum that it has read, and does not set it.
    let sets_min_isr = |(key, value): &mut (String, Option<String>)| {
        holder == Holder::Cluster
            && key == MIN_ISR
            && (is_incremental || existing.get(key) != value.as_ref())
    };
    let minimum = wanted.extract_if(.., sets_min_isr);
    let mut records: Vec<_> =
        minimum.flat_map(|(_, value)| context.image.request_min_isr(value)).collect();
    records.extend(wanted.into_iter().filter(changed).map(record));
    Ok(records)
}

/// The new text of each key that is set, or `None` for one that is deleted.
type Changes = Vec<(String, Option<String>)>;

/// The settings that `alteration` makes of the `existing` ones. They are not validated.
pub fn altered_settings(
    holder: Holder,
    existing: &BTreeMap<String, String>,
    alteration: &ConfigAlteration,
) -> Result<BTreeMap<String, String>, ApiError> {
    Ok(with_changes(existing, &changes_of(holder, existing, alteration)?))
}

fn changes_of(
    holder: Holder,
    existing: &BTreeMap<String, String>,
    alteration: &ConfigAlteration,
) -> Result<Changes, ApiError> {
    match alteration {
        ConfigAlteration::Incremental(operations) => incremental(holder, existing, operations),
        ConfigAlteration::Replace(settings) => {
            // No client can read a generated key, so none could repeat it here.
            let is_generated = |key: &str| [CONNECT_SECRET, SESSION_SECRET].contains(&key);
            let gone =
                existing.keys().filter(|key| !settings.contains_key(*key) && !is_generated(key));
            let set = settings
                .iter()
                .map(|(key, text)| (key.clone(), Some(text_to_store(holder, key, text))));
            Ok(set.chain(gone.map(|key| (key.clone(), None))).collect())
        }
    }
}

fn with_changes(
    existing: &BTreeMap<String, String>,
    changes: &Changes,
) -> BTreeMap<String, String> {
    let mut after = existing.clone();
    for (key, value) in changes {
        match value {
            Some(value) => after.insert(key.clone(), value.clone()),
            None => after.remove(key),
        };
    }
    after
}

pub(super) fn text_to_store(holder: Holder, key: &str, text: &str) -> String {
    if Bug::SettingParsedTwice.is_planted() {
        return text.to_owned();
    }
    holder.text_to_store(key, text)
}

/// Rejects config changes after which partition leaders and the controller could use different
/// values of `min.insync.replicas`; the eligible leader replicas (ELR) are only valid if they
/// agree. So the setting cannot be set for one broker. Nor is the cluster-wide value deleted by a
/// request that merely omits it.
fn check_min_isr(
    resource: &ConfigResource,
    after: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
    is_incremental: bool,
) -> Result<(), ApiError> {
    let value = after.get(MIN_ISR);
    if resource.kind != ResourceType::Broker || value == existing.get(MIN_ISR) {
        return Ok(());
    }
    let text = match (resource.name.is_empty(), value) {
        (true, None) if !is_incremental => {
            format!("the cluster-wide settings must include {MIN_ISR}")
        }
        (false, Some(_)) => {
            format!("{MIN_ISR} cannot be set for one broker: set it cluster-wide or for a topic")
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(ResponseError::InvalidConfig, text))
}

/// Checks that the values are short enough for every client to read back.
pub(super) fn check_values<'a>(mut values: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    if values.all(|value| value.len() <= LONGEST_TEXT) {
        return Ok(());
    }
    let text = format!("A config value must not be longer than {LONGEST_TEXT} bytes.");
    Err(ApiError::new(ResponseError::InvalidConfig, text))
}

fn check_name(context: &DecisionContext<'_>, resource: &ConfigResource) -> Result<(), ApiError> {
    let name = resource.name.as_str();
    match resource.kind {
        _ if name.len() > LONGEST_TEXT => {
            invalid(format!("A resource name must not be longer than {LONGEST_TEXT} bytes."))
        }
        ResourceType::Topic if name.is_empty() => {
            invalid("topics have no default resource: specify a topic name")
        }
        ResourceType::Topic => Ok(validate_topic_name(name)?),
        ResourceType::Group if name.is_empty() => {
            invalid("groups have no default resource: specify a group id")
        }
        ResourceType::ClientMetrics if name.is_empty() => invalid("a subscription needs a name"),
        ResourceType::Broker if !name.is_empty() => match name.parse::<i32>() {
            Ok(id) if id == context.broker.0 => Ok(()),
            Ok(id) if context.image.broker(ottla_wire::base::BrokerId(id)).is_some() => Ok(()),
            Ok(id) => invalid(format!("broker {id} is not registered")),
            Err(_) => invalid(format!("'{name}' is not a broker id")),
        },
        _ => Ok(()),
    }
}

fn incremental(
    holder: Holder,
    existing: &BTreeMap<String, String>,
    operations: &[(String, ConfigOperation)],
) -> Result<Changes, ApiError> {
    operations
        .iter()
        .map(|(key, operation)| {
            let list = |verb: &str| {
                if let Some(definition) = holder.definition(key).filter(|it| it.kind == Kind::List)
                {
                    let text = existing.get(key).map(String::as_str).or(definition.default);
                    return Ok(split_list(text.unwrap_or_default()));
                }
                let text = format!("cannot {verb}: {key} is not a list");
                Err(ApiError::new(ResponseError::InvalidConfig, text))
            };
            let value = match operation {
                ConfigOperation::Set(text) => match holder.remark(key, text) {
                    // Validation passes over a value that is stored already.
                    Some(Remark::Unreadable(error)) if existing.get(key) == Some(text) => {
                        return Err(ApiError::new(ResponseError::InvalidConfig, error.to_string()));
                    }
                    _ => Some(text_to_store(holder, key, text)),
                },
                ConfigOperation::Delete => None,
                ConfigOperation::Append(more) => Some(list_append(list("APPEND")?, more)),
                ConfigOperation::Subtract(less) => Some(list_subtract(list("SUBTRACT")?, less)),
            };
            Ok((key.clone(), value))
        })
        .collect()
}

/// Appends the comma-separated items of `more` that the list does not contain yet.
fn list_append(list: Vec<String>, more: &str) -> String {
    let mut known: BTreeSet<&str> = list.iter().map(String::as_str).collect();
    let new = more.split(',').map(str::trim).filter(|member| known.insert(member));
    let new: Vec<&str> = new.collect();
    list.iter().map(String::as_str).chain(new).collect::<Vec<_>>().join(",")
}

/// Removes the comma-separated items of `less` from the list. Each mention in `less` removes one
/// occurrence, earliest first.
fn list_subtract(mut list: Vec<String>, less: &str) -> String {
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    for member in less.split(',').map(str::trim) {
        *named.entry(member).or_default() += 1;
    }
    list.retain(|member| match named.get_mut(member.as_str()) {
        Some(left) if *left > 0 => {
            *left -= 1;
            false
        }
        _ => true,
    });
    list.join(",")
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Parses the requested changes for one resource. Rejects duplicate keys, missing values and
/// unknown operations, as Kafka's `ConfigAdminManager` does before validating the settings.
pub fn read_incremental<'a>(
    configs: impl Iterator<Item = (&'a str, i8, Option<&'a str>)>,
) -> Result<ConfigAlteration, ApiError> {
    let configs: Vec<_> = configs.collect();
    check_keys(configs.iter().map(|(key, op, value)| (*key, value.is_none() && *op != 1)))?;
    let operations = configs.into_iter().map(|(key, op, value)| {
        let value = value.unwrap_or_default().to_owned();
        let operation = match op {
            0 => ConfigOperation::Set(value),
            1 => ConfigOperation::Delete,
            2 => ConfigOperation::Append(value),
            3 => ConfigOperation::Subtract(value),
            _ => return Err(ApiError::bare(ResponseError::UnknownServerError)),
        };
        Ok((key.to_owned(), operation))
    });
    Ok(ConfigAlteration::Incremental(operations.collect::<Result<_, _>>()?))
}

/// As [`read_incremental`], for the older request that replaces all settings.
pub fn read_replace<'a>(
    configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<ConfigAlteration, ApiError> {
    let configs: Vec<_> = configs.collect();
    check_keys(configs.iter().map(|(key, value)| (*key, value.is_none())))?;
    let settings =
        configs.into_iter().map(|(key, v)| (key.to_owned(), v.unwrap_or_default().to_owned()));
    Ok(ConfigAlteration::Replace(settings.collect()))
}

fn check_keys<'a>(keys: impl Iterator<Item = (&'a str, bool)>) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    let mut nulls = Vec::new();
    let mut duplicated = false;
    for (key, missing) in keys {
        duplicated |= !seen.insert(key);
        if missing {
            nulls.push(key);
        }
    }
    if duplicated {
        return invalid("duplicate config key");
    }
    if !nulls.is_empty() {
        return invalid(format!("configs without a value: {}", nulls.join(", ")));
    }
    Ok(())
}

#[cfg(test)]
#[path = "alter_configs_tests.rs"]
mod tests;
